//! A cluster that has the image of the real Helm.

use std::{path::Path, process::Command, time::Duration};

use chaos_tests::{
    Cluster,
    cluster::Kubectl,
    command::{run, succeed},
    offline::close_network,
};
use testing::eventually_blocking;

use crate::program;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
pub(crate) const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools/helm-image/helm.tar");

/// A cluster in a closed network that is ready for HelmCharts.
pub(crate) fn start() -> (Cluster, Kubectl) {
    let image = Path::new(IMAGE);
    assert!(image.exists(), "the image is missing: run `tools/bootstrap test`");
    let program = program();
    close_network();
    let cluster = Cluster::up(program, &["--masters", "1", "--workers", "1", "--server-arg=--helm-job-image=helm:1"]);
    succeed(Command::new(program).args(["image", "import", "--dir"]).arg(cluster.dir()).arg(image));
    let kubectl = cluster.kubectl("kubectl");
    shows(&kubectl, "api-resources --api-group=helm.cattle.io -o name", "helmcharts.helm.cattle.io");
    (cluster, kubectl)
}

pub(crate) fn shows(kubectl: &Kubectl, words: &str, text: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = kubectl.poll(words);
        if said.out.contains(text) {
            return Ok(());
        }
        let charts = run(&mut kubectl.command("get helmcharts --all-namespaces -o jsonpath={..status}"));
        Err(format!("{words}: no {text:?} in {}\n{}", said.all(), charts.all()))
    });
}

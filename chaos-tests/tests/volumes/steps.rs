//! Runs the shell functions of `steps.sh` on a machine.

use std::{path::Path, process::Command};

use chaos_tests::{Cluster, command::succeed, offline::close_network};

use crate::{hosts::Host, program};

/// Runs a script that may call the steps, and returns its output.
#[track_caller]
pub(crate) fn steps(host: &Host, script: &str) -> String {
    host.ok(&format!(". {}/tests/volumes/steps.sh\n{script}", env!("CARGO_MANIFEST_DIR")))
}

/// Puts test images where the machine's agent will find them.
pub(crate) fn add_images(host: &Host, names: &[&str]) {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/images");
    for name in names {
        host.ok(&format!("install -D {}/{name}.tar /var/lib/kontiki/agent/images/{name}.tar", images.display()));
    }
}

/// Creates a cluster on the first machine, with these flags, and joins the others as workers.
///
/// With `--backup-to`, the built-in classes get no default backups, which would begin in the middle of a long test.
pub(crate) fn install(hosts: &[&Host], flags: &str, images: &[&str]) {
    hosts.iter().for_each(|host| add_images(host, images));
    let unset = if flags.contains("--disable-agent") { "unset KONTIKI_CGROUP_ROOT;" } else { "" };
    let has_location = flags.contains("--backup-to");
    let export = if has_location { "--export-key /root/exported.key" } else { "" };
    let printed = hosts[0].ok(&format!("{unset} kontiki install server --init {export} {flags}"));
    let join = printed.lines().find(|line| line.contains("install agent --join")).expect("a join line");
    hosts[1..].iter().for_each(|host| drop(host.ok(join)));
    steps(hosts[0], "eventually kubectl get serviceaccount/default storageclass/local");
    if has_location {
        steps(
            hosts[0],
            "eventually kubectl annotate --overwrite storageclass local local-path backup.kontiki.io/every=off",
        );
    }
}

/// Runs a script that may call the steps of `power.sh`, beside a new cluster whose hosts have disks of their own.
pub(crate) fn with_power_cuts(script: &str) {
    close_network();
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "2"]);
    let mut bash = Command::new("bash");
    bash.current_dir(env!("CARGO_MANIFEST_DIR")).env("KONTIKI", program()).env("CLUSTER", cluster.dir());
    succeed(bash.arg("-c").arg(format!(
        r#". tests/volumes/steps.sh; . tests/volumes/power.sh
        cp ../target/tools/images/busybox.tar "$CLUSTER/images"; own_disks; {script}"#
    )));
}

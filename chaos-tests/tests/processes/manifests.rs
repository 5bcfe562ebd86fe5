//! The masters' manifests directory, and a node's static pods.

use std::fs;

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
};
use nix::sys::signal::Signal;
use testing::eventually_blocking;

use crate::{
    program,
    without_masters::{process, started},
};

const KIOSK: &str = "\u{feff}apiVersion: v1\r\nkind: ConfigMap\r\nmetadata: {name: settings, namespace: kiosk}\r\n---\r\n---\r\n\
                    apiVersion: v1\r\nkind: Namespace\r\nmetadata: {name: kiosk}\r\n";

/// Its process is found by `who`.
fn pod(name: &str, who: &str, more: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  {more}\n  \
         containers: [{{name: a, image: 'kontiki.io/demo:1', env: [{{name: WHO, value: {who}}}]}}]\n"
    )
}

fn write_pod(cluster: &Cluster, file: &str, text: &str) {
    let directory = cluster.host_dir("w1", "agent").join("pod-manifests");
    fs::write(directory.join(file), text).expect("the agent has made its directory");
}

/// Waits until kubectl prints this text, and returns all that it printed.
#[track_caller]
fn prints(kubectl: &Kubectl, words: &str, text: &str) -> String {
    eventually_blocking(TIMEOUT, || {
        let said = kubectl.poll(words);
        if said.out.contains(text) { Ok(said.out) } else { Err(said.all()) }
    })
}

/// The UID of the mirror pod, once it is ready.
#[track_caller]
fn ready_mirror(kubectl: &Kubectl, name: &str) -> String {
    prints(
        kubectl,
        &format!("get pod {name} -o jsonpath={{.metadata.uid}}/{{.status.containerStatuses[0].ready}}"),
        "/true",
    )
}

pub(crate) fn files_become_objects_and_static_pods(cluster: &Cluster) {
    let (kubectl, manifests) = (cluster.kubectl("kubectl"), cluster.dir().join("manifests"));
    fs::create_dir_all(manifests.join("apps")).expect("the cluster's directory is writable");
    fs::write(manifests.join("a-bad.yaml"), "# first\n---\nkind: a: b\n").expect("a file");
    fs::write(manifests.join("apps/kiosk.yaml"), KIOSK).expect("a file");
    write_pod(cluster, "web.yaml", &pod("web", "first", ""));
    write_pod(cluster, "robot.yaml", &pod("robot", "robot", "serviceAccountName: default"));

    let first = started(cluster, "first", None);
    let mirror = ready_mirror(&kubectl, "web-w1");
    prints(&kubectl, "logs web-w1", "listens on port");
    assert!(kubectl.ok("exec web-w1 -- /demo env").contains("WHO=first"));
    kubectl.ok("delete pod web-w1 --wait=false");
    eventually_blocking(TIMEOUT, || (ready_mirror(&kubectl, "web-w1") != mirror).then_some(()).ok_or("the old mirror"));
    assert_eq!(process(cluster, "first"), Some(first));
    let refusal = prints(&kubectl, "get events --field-selector reason=StaticPodFailed", "robot.yaml:1: ");
    assert!(refusal.contains("spec.serviceAccountName") && process(cluster, "robot").is_none(), "{refusal}");

    prints(&kubectl, "-n kiosk get configmaps", "settings");
    prints(&kubectl, "-n kube-system get events --field-selector involvedObject.kind=Manifests", "a-bad.yaml:3: ");

    let pod_manifests = cluster.host_dir("w1", "agent").join("pod-manifests");
    for file in [manifests.join("a-bad.yaml"), pod_manifests.join("web.yaml"), pod_manifests.join("robot.yaml")] {
        fs::remove_file(file).expect("the file is there");
    }
}

#[test]
fn static_pods_start_and_change_without_a_master() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let (kubectl, agent) = (cluster.kubectl("kubectl"), cluster.host_dir("w1", "agent"));
    let reboot = |keeps_checkpoint: bool| {
        cluster.signal("w1", "agent", Signal::SIGTERM);
        eventually_blocking(TIMEOUT, || if cluster.runs("w1", "agent") { Err("the agent runs") } else { Ok(()) });
        cluster.power_off("w1");
        if !keeps_checkpoint {
            fs::remove_dir_all(agent.join("state/checkpoint")).expect("the checkpoint");
        }
        cluster.power_on("w1");
    };
    write_pod(&cluster, "web.yaml", &pod("web", "first", ""));
    ready_mirror(&kubectl, "web-w1");
    cluster.power_off("m1");

    write_pod(&cluster, "web.yaml", &pod("web", "second", ""));
    let second = started(&cluster, "second", None);
    assert_eq!(process(&cluster, "first"), None);
    write_pod(&cluster, "web.yaml", "kind: [");
    reboot(true);
    started(&cluster, "second", Some(second));

    write_pod(&cluster, "host.yaml", &pod("host", "host", "hostNetwork: true"));
    reboot(false);
    let host = started(&cluster, "host", None);

    cluster.power_on("m1");
    ready_mirror(&kubectl, "host-w1");
    assert_eq!(process(&cluster, "host"), Some(host));
    fs::remove_file(agent.join("pod-manifests/host.yaml")).expect("the file");
    eventually_blocking(TIMEOUT, || match kubectl.read("get pods -o name") {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    });
    assert_eq!(process(&cluster, "host"), None);
}

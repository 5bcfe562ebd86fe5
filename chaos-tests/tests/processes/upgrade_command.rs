//! `kontiki upgrade` takes a small cluster forward and back. Load, bad packages and power cuts are in `tests/slow`.

use chaos_tests::{Cluster, offline::close_network};

use crate::{
    packages::{Packages, VERSION, assert_run, newer_version, restarts},
    program,
    traffic::await_output,
};

const HOSTS: [&str; 2] = ["m1", "w1"];
const CONTAINER: &str = "get pod web -o jsonpath={..containerID}/{..restartCount}";
/// As 0.4.0 accepted it.
const INVALID_WORKLOAD: &str = concat!(
    r#"{"kind":"DaemonSet","apiVersion":"apps/v1","metadata":{"name":"old","namespace":"default","uid":"1"},"#,
    r#""spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},"#,
    r#""spec":{"containers":[{"name":"c","image":"c"}],"runtimeClassName":""}}}}"#
);

#[test]
fn an_upgrade_and_its_rollback_keep_pods_and_writes() {
    close_network();
    let (cluster, packages) = (Cluster::up(program(), &["--masters", "1", "--workers", "1"]), Packages::new());
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("run web --image=kontiki.io/demo:1");
    kubectl.ok("wait pod/web --for=condition=Ready --timeout=60s");
    let container = kubectl.ok(CONTAINER);
    let serves_with = |version: &str| {
        assert_run(&cluster, &HOSTS, version);
        await_output(&kubectl, "get node w1 -o jsonpath={..kubeletVersion}", &format!("kontiki.{version}"));
        await_output(&kubectl, "get --raw /api/v1/namespaces/default/pods/web:8080/proxy/", "pod: web");
        assert_eq!(kubectl.ok(CONTAINER), container);
    };

    let newer = packages.newer();
    cluster.etcdctl(&["put", "/registry/apps/daemonsets/default/old", &format!("J{INVALID_WORKLOAD}")]);
    let said = packages.upgrade(&cluster, &newer, &[]);
    let names_it = said.all().contains("DaemonSet default/old has an invalid spec.template.spec.runtimeClassName");
    assert!(!said.success && names_it, "{}", said.all());
    serves_with(VERSION);
    kubectl.ok("delete daemonset old");

    let said = packages.upgrade(&cluster, &newer, &[]);
    assert!(said.success && said.out.contains("the trial ends at"), "{}", said.all());
    assert_eq!(restarts(&said.out), HOSTS);
    serves_with(&newer_version());
    kubectl.ok("create secret generic during-the-trial --from-literal=a=b");

    cluster.kontiki("upgrade", &["--rollback"]);
    serves_with(VERSION);
    assert_eq!(kubectl.ok("get secret during-the-trial -o jsonpath={.data.a}"), "Yg==");
    assert!(cluster.kontiki("upgrade", &["--status"]).contains("The upgrade is rolled back"));
}

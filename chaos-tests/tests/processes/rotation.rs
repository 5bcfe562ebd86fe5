//! `kontiki rotate` replaces the keys of a small cluster. Load, absent masters and interruptions are in `tests/slow`.

use std::fs;

use chaos_tests::{Cluster, cluster::TIMEOUT};
use testing::eventually_blocking;

use crate::{program, traffic::await_output};

#[test]
fn the_cas_and_keys_are_replaced_and_the_old_ones_stop_working() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create secret generic kept --from-literal=a=b");
    replace_the_secrets_key(&cluster);
    replace_the_service_account_key(&cluster);
    replace_the_cas(&cluster);

    // Every connection is made again, with the keys on the disks.
    cluster.reboot("m1");
    cluster.reboot("w1");
    await_output(&kubectl, "get secret kept -o jsonpath={.data.a}", "Yg==");
    kubectl.ok("run late --image=kontiki.io/demo:1");
    await_output(&kubectl, "logs late", "listens on port");
}

fn replace_the_secrets_key(cluster: &Cluster) {
    cluster.kontiki("rotate", &["secrets-key"]);
    assert_eq!(cluster.etcdctl(&["get", "--prefix", "--keys-only", "/kontiki/keys/"]).trim(), "/kontiki/keys/00000002");
}

fn replace_the_service_account_key(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let is_valid = |token: &str| {
        let review = serde_json::json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.trim()},
        });
        kubectl.with_input("create --validate=false -f - -o jsonpath={.status.authenticated}", &review.to_string())
            == "true"
    };
    kubectl.ok("create serviceaccount robot");
    let old = kubectl.ok("create token robot");
    cluster.kontiki("rotate", &["service-account-key"]);
    let new = kubectl.ok("create token robot");
    assert!(is_valid(&old));
    cluster.kontiki("rotate", &["service-account-key", "--retire", "--force"]);
    assert!(!is_valid(&old) && is_valid(&new));
}

fn replace_the_cas(cluster: &Cluster) {
    let kubectl = cluster.kubectl("kubectl");
    let trusted =
        |host, role| fs::read_to_string(cluster.host_dir(host, role).join("pki/cluster-ca.crt")).expect("a CA");
    let old = trusted("m1", "server");
    let copy = kubectl.with_config("copy", &cluster.kontiki("kubeconfig", &["--plain"]));

    cluster.kontiki("rotate", &["ca"]);
    copy.ok("get nodes");
    assert!(cluster.kontiki("rotate", &["ca", "--retire"]).contains("are retired"));

    assert!(copy.fails("get nodes").contains("unknown authority"));
    let new = trusted("m1", "server");
    assert!(!new.contains(&old));
    eventually_blocking(TIMEOUT, || {
        let copies =
            [kubectl.ok(r"get configmap kube-root-ca.crt -o jsonpath={.data.ca\.crt}"), trusted("w1", "agent")];
        if copies.iter().all(|copy| *copy == new) { Ok(()) } else { Err(format!("{copies:?}")) }
    });
}

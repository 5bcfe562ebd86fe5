//! Certificate renewal and rotation of the service account key.

use std::fs;

use chaos_tests::{Cluster, cluster::TIMEOUT};
use jiff::{SignedDuration, Timestamp};
use kontiki_pki::Pair;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testing::eventually_blocking;

use crate::{chaos_command::is_whole, program};

const fn days(days: i64) -> SignedDuration {
    SignedDuration::from_hours(24 * days)
}

fn move_clock(cluster: &Cluster, host: &str, ahead: SignedDuration) {
    let file = cluster.dir().join("hosts").join(host).join("clock");
    fs::write(file, ahead.as_millis().to_string()).expect("the clock's file");
}

/// Waits for a certificate that is good when those of the first day have ended.
fn until_renewed(cluster: &Cluster, host: &str, role: &str, certificate: &str, authority: &str) {
    let pki = cluster.host_dir(host, role).join("pki");
    let authority = fs::read_to_string(pki.join(authority)).expect("the authority");
    eventually_blocking(TIMEOUT, || {
        let pair = Pair::load(&pki, certificate).map_err(|error| format!("{error:#}"))?;
        let until = pair.validity(&authority).map_err(|error| format!("{error:#}"))?.until;
        if until > Timestamp::now() + days(600) { Ok(()) } else { Err(format!("{host}: {until}")) }
    });
}

#[test]
fn a_cluster_outlives_its_certificates() {
    let cluster = Cluster::up(program(), &["--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok("create deployment web --image=kontiki.io/demo:1");
    kubectl.ok("rollout status deployment web --timeout=60s");

    // One master is off from here on, until its certificates have ended.
    cluster.signal("m3", "server", Signal::SIGTERM);
    for master in ["m1", "m2"] {
        move_clock(&cluster, master, days(300));
    }
    for master in ["m1", "m2"] {
        until_renewed(&cluster, master, "server", "etcd-client", "store-ca.crt");
    }
    move_clock(&cluster, "w1", days(300));
    until_renewed(&cluster, "w1", "agent", "serving", "cluster-ca.crt");

    for host in ["m1", "m2", "m3", "w1"] {
        move_clock(&cluster, host, days(400));
    }
    eventually_blocking(TIMEOUT, || if cluster.runs("m3", "server") { Err("m3 runs") } else { Ok(()) });
    // An agent that begins again makes every connection again.
    cluster.signal("w1", "agent", Signal::SIGKILL);
    cluster.kontiki("up", &[]);
    is_whole(&cluster);
    cluster.etcdctl(&["put", "after", "a year"]);
    for (master, _) in cluster.masters() {
        kubectl.against(&master).ok("logs deployment/web");
    }
    eventually_blocking(TIMEOUT, || {
        let said = kubectl.ok("get lease -n kube-node-lease w1 -o jsonpath={.spec.renewTime}");
        let renewed: Timestamp = said.parse().map_err(|error| format!("{said:?}: {error}"))?;
        if renewed > Timestamp::now() + days(399) { Ok(()) } else { Err(said) }
    });
}

/// Sets the clock of m1 to 1970, then far ahead, then right. The master signs its certificates again at both wrong times.
fn renew_by_wrong_clocks(cluster: &Cluster) {
    let read = || fs::read(cluster.host_dir("m1", "server").join("pki/etcd-client.crt")).expect("a certificate");
    let first = read();
    move_clock(cluster, "m1", SignedDuration::from_secs(30) - Timestamp::now().as_duration());
    eventually_blocking(TIMEOUT, || if read() == first { Err("m1 has not renewed it") } else { Ok(()) });
    move_clock(cluster, "m1", days(400));
    until_renewed(cluster, "m1", "server", "etcd-client", "store-ca.crt");
    move_clock(cluster, "m1", SignedDuration::ZERO);
}

/// The steps of docs/how-to/masters.md, on a master whose clock has been wrong.
#[test]
fn tokens_of_an_old_key_are_good_until_it_is_taken_away() {
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl").against("m1");
    let file = cluster.host_dir("m1", "server").join("pki/service-account.key");
    let restart_with = |keys: &str| {
        fs::write(&file, keys).expect("the file of the keys");
        cluster.signal("m1", "server", Signal::SIGKILL);
        eventually_blocking(TIMEOUT, || if cluster.runs("m1", "server") { Err("m1 runs") } else { Ok(()) });
        cluster.kontiki("up", &[]);
    };
    let ask = |path: &str, kind: &str, spec: Value| -> Value {
        let body = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": kind, "spec": spec }).to_string();
        serde_json::from_str(&kubectl.with_input(&format!("create --raw {path} -f -"), &body)).expect("an answer")
    };
    let token = || {
        ask("/api/v1/namespaces/default/serviceaccounts/robot/token", "TokenRequest", json!({}))["status"]["token"]
            .take()
    };
    let is_good = |token: &Value| {
        let review = ask("/apis/authentication.k8s.io/v1/tokenreviews", "TokenReview", json!({ "token": token }));
        review["status"]["authenticated"] == true
    };
    kubectl.ok("create serviceaccount robot");
    let (old_key, old) = (fs::read_to_string(&file).expect("the first key"), token());
    let new_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem();

    renew_by_wrong_clocks(&cluster);
    restart_with(&format!("{new_key}{old_key}"));
    let new = token();
    assert!(is_good(&old) && is_good(&new));
    assert_eq!(kubectl.ok("get --raw /openid/v1/jwks").matches("\"kid\"").count(), 2);

    restart_with(&new_key);
    assert!(!is_good(&old) && is_good(&new));
}

//! CertificateSigningRequests made with openssl give users and new nodes a certificate, and nobody another's identity.

use std::{fs, process::Command};

use chaos_tests::{Cluster, cluster::TIMEOUT, command::succeed};
use kontiki_pki::Pair;
use serde_json::{Value, json};
use testing::eventually_blocking;

use super::{Client, passes_for};

const CLIENT: &str = "kube-apiserver-client";
const KUBELET: &str = "kube-apiserver-client-kubelet";
const SERVING: &str = "kubelet-serving";
const CURVE: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// Makes a key and a request, which is pending then. `names` are subjectAltNames.
fn request(cluster: &Cluster, name: &str, signer: &str, subject: &str, names: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let key = if name == "carol" { "rsa:2048" } else { CURVE };
    let names = if names.is_empty() { String::new() } else { format!("-addext subjectAltName={names}") };
    let words = format!("req -new -nodes -keyout key -out request -newkey {key} -subj {subject} {names}");
    succeed(Command::new("openssl").current_dir(dir.path()).args(words.split_whitespace()));
    let encoded = succeed(Command::new("base64").arg("-w0").arg(dir.path().join("request")));
    let usages = ["digital signature", if signer == SERVING { "server auth" } else { "client auth" }];
    let spec = json!({
        "request": encoded.trim(), "signerName": format!("kubernetes.io/{signer}"), "usages": usages, "expirationSeconds": 3600,
    });
    let csr = json!({ "metadata": { "name": name }, "spec": spec }).to_string();
    cluster
        .kubectl("kubectl")
        .with_input("create --raw /apis/certificates.k8s.io/v1/certificatesigningrequests -f -", &csr);
    fs::read_to_string(dir.path().join("key")).expect("the key")
}

/// The certificate, or the message of the condition `Failed`.
fn outcome(cluster: &Cluster, name: &str) -> Result<String, String> {
    eventually_blocking(TIMEOUT, || {
        let csr = cluster.kubectl("kubectl").ok(&format!("get csr {name} -o json"));
        let csr: Value = serde_json::from_str(&csr).expect("JSON");
        let certificate = serde_json::from_value::<k8s_openapi::ByteString>(csr["status"]["certificate"].clone());
        match (certificate, csr["status"]["conditions"][1]["message"].as_str()) {
            (Ok(pem), _) if !pem.0.is_empty() => Ok(Ok(String::from_utf8(pem.0).expect("PEM"))),
            (_, Some(message)) => Ok(Err(message.to_owned())),
            _ => Err(csr["status"].to_string()),
        }
    })
}

fn approve(cluster: &Cluster, name: &str) -> Result<String, String> {
    cluster.kubectl("kubectl").ok(&format!("certificate approve {name}"));
    outcome(cluster, name)
}

fn until_accepted(cluster: &Cluster, pair: &Pair) -> String {
    let (client, master) = (Client::new(cluster, Some(pair)), cluster.masters().remove(0).1);
    eventually_blocking(TIMEOUT, || {
        match client.ask(&master, "/apis/authentication.k8s.io/v1/selfsubjectreviews", Some(&json!({}))) {
            (201, body) => Ok(body),
            other => Err(format!("{other:?}")),
        }
    })
}

pub(super) fn a_user_gets_a_certificate_that_can_be_revoked(cluster: &Cluster) {
    let key = request(cluster, "carol", CLIENT, "/CN=carol/O=dev/O=ops", "");
    let first = Pair { cert: approve(cluster, "carol").expect("a certificate"), key };
    assert!(until_accepted(cluster, &first).contains(r#""groups":["dev","ops","system:authenticated"]"#));
    let authority = fs::read_to_string(cluster.host_dir("m1", "server").join("pki/cluster-ca.crt")).expect("the CA");
    let validity = first.validity(&authority).expect("the cluster's CA has signed it");
    assert_eq!(validity.until.duration_since(validity.from).as_mins(), 65);

    request(cluster, "pending", CLIENT, "/CN=carol", "");
    cluster.kontiki("revoke", &["user", "carol"]);
    assert!(approve(cluster, "pending").expect_err("a failure").contains("revoked after this request"));
    let key = request(cluster, "again", CLIENT, "/CN=carol", "");
    until_accepted(cluster, &Pair { cert: approve(cluster, "again").expect("a certificate"), key });
    Client::new(cluster, Some(&first)).until_refused(cluster, "was revoked");
}

pub(super) fn a_request_gives_no_identity_of_a_master_or_of_another_node(cluster: &Cluster) {
    const W1: &str = "/CN=system:node:w1/O=system:nodes";
    const W8: &str = "/CN=system:node:w8/O=system:nodes";
    let master = format!("IP:{}", cluster.masters()[1].1);
    let refused = [
        (CLIENT, W1, "", "needs the signer"),
        (KUBELET, W1, "", "has other keys"),
        (SERVING, W1, "DNS:w1", "has other keys"),
        (SERVING, W8, "DNS:w1", "would pass for node w1"),
        (SERVING, W8, "DNS:w8,DNS:*.default.svc", "would pass for a master"),
        (SERVING, W8, master.as_str(), "would pass for a master"),
    ];
    for (number, (signer, subject, names, expected)) in refused.into_iter().enumerate() {
        request(cluster, &format!("refused-{number}"), signer, subject, names);
        let message = approve(cluster, &format!("refused-{number}")).expect_err(expected);
        assert!(message.contains(expected), "{subject} {names}: {message}");
    }
    request(cluster, "serving", SERVING, W8, "DNS:*.vault.svc,IP:192.0.2.8");
    let serving = approve(cluster, "serving").expect("a certificate");
    assert!(passes_for(&serving, "a.vault.svc") && passes_for(&serving, "192.0.2.8"));

    // An administrator's request for a node is approved automatically.
    let key = request(cluster, "w8", KUBELET, W8, "");
    let node = Pair { cert: outcome(cluster, "w8").expect("a certificate"), key };
    assert!(until_accepted(cluster, &node).contains("system:node:w8"));
    request(cluster, "w8-again", KUBELET, W8, "");
    assert!(outcome(cluster, "w8-again").expect_err("a failure").contains("has other keys"));
}

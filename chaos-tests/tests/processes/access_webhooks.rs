//! kube-apiserver is a master's webhook for tokens and access, and the master's backup holds what it needs to call it.

use std::{fs, path::Path};

use chaos_tests::{
    bench::kube_apiserver::KubeApiserver,
    command::{run, succeed},
};
use serde_json::json;
use testing::kubernetes;

use crate::encrypted_backups::{ADDRESS, Site};

const AUDIENCE: &str = "https://kubernetes.default.svc.cluster.local";

/// The site's network namespace is that of this thread, so the runtime has no other.
#[tokio::test]
async fn kube_apiserver_reviews_tokens_and_access_for_a_master() {
    let mut site = Site::new();
    let dir = site.dir.path().to_owned();
    let (_etcd, url) = kubernetes::etcd(&dir).expect("etcd starts");
    let flags = [format!("--etcd-servers={url}"), format!("--advertise-address={ADDRESS}")];
    let stock = KubeApiserver::over(&flags, &dir).await.expect("kube-apiserver starts");
    let origin = format!("https://{}", stock.endpoints()[0].address);
    for (name, path) in [
        ("stock.yaml", ""),
        ("tokens.yaml", "/apis/authentication.k8s.io/v1/tokenreviews"),
        ("access.yaml", "/apis/authorization.k8s.io/v1/subjectaccessreviews"),
    ] {
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{ "name": "c", "cluster": {
                "server": format!("{origin}{path}"), "tls-server-name": "kubernetes", "certificate-authority": "ca.crt",
            } }],
            "users": [{ "name": "c", "user": { "client-certificate": "client.crt", "client-key": "client.key" } }],
            "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
        });
        fs::write(dir.join(name), config.to_string()).expect("a file");
    }
    let there =
        |words: &str| succeed(&mut site.command(Path::new("kubectl"), &format!("--kubeconfig=stock.yaml {words}")));
    site.until(
        || run(&mut site.command(Path::new("kubectl"), "--kubeconfig=stock.yaml get namespace default")),
        "Active",
    );
    there("create serviceaccount robot");
    there("create clusterrole reader --verb=list --resource=namespaces");
    there("create clusterrolebinding reader --clusterrole=reader --serviceaccount=default:robot");
    let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": { "audiences": [AUDIENCE] } });
    fs::write(dir.join("request.json"), request.to_string()).expect("a file");
    let issued = there("create --raw /api/v1/namespaces/default/serviceaccounts/robot/token -f request.json");
    let issued: serde_json::Value = serde_json::from_str(&issued).expect("JSON");
    let token = issued["status"]["token"].as_str().expect("a token");

    let webhooks = "--authentication-token-webhook-config-file tokens.yaml --authentication-token-webhook-version v1 \
                    --authorization-webhook-config-file access.yaml --authorization-webhook-version v1 \
                    --authorization-webhook-cache-unauthorized-ttl 0 --authorization-mode Node,Webhook,RBAC";
    site.start("old", &format!("--init --name m1 --advertise-address {ADDRESS} {webhooks}"));
    let get = |token: &str, path: &str| {
        let server = format!("--server=https://{ADDRESS}:6443 --certificate-authority=old/pki/cluster-ca.crt");
        run(&mut site.command(Path::new("kubectl"), &format!("{server} --token={token} get --raw {path}")))
    };
    site.until(|| get(token, "/api/v1/namespaces"), "kube-system");
    let refused = get(token, "/api/v1/secrets").all();
    assert!(refused.contains(r#"User "system:serviceaccount:default:robot" cannot list"#), "{refused}");
    assert!(get("made-up-token", "/api").all().contains("Unauthorized"));

    // Without the webhook, the controllers and the administrator go on, and nobody new gets in.
    drop(stock);
    assert!(get("another-made-up-token", "/api").all().contains("Unauthorized"));
    assert!(site.kubectl("create namespace later").success);
    site.until(|| site.kubectl("get serviceaccounts --namespace later"), "default");
    let log = fs::read_to_string(dir.join("log")).expect("the log");
    assert!(log.contains("the authentication webhook failed"), "{log}");
    assert!(!log.contains(token) && !log.contains("made-up-token"), "{log}");

    fs::write(dir.join("key"), site.ok("backup key --dir old")).expect("a file");
    site.ok("backup save --dir old");
    site.stop();
    let restored = site.restore("old/backups", "key");
    assert!(restored.success && restored.out.contains("authorization-mode"), "{}", restored.all());
    let kept = fs::read_to_string(dir.join("new/restored/authorization-webhook-config-file")).expect("the kubeconfig");
    assert!(kept.contains("client-key-data") && kept.contains("certificate-authority-data"));
}

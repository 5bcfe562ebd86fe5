//! kube-apiserver uses the store as its etcd.

use chaos_tests::{
    Cluster,
    bench::kube_apiserver::KubeApiserver,
    cluster::{Kubectl, TIMEOUT},
};
use nix::sys::signal::Signal;
use serde_json::json;
use testing::eventually_blocking;

use crate::program;

#[tokio::test(flavor = "multi_thread")]
async fn kube_apiserver_runs_on_the_store_and_outlives_its_leader() {
    let cluster = Cluster::up(program(), &["--workers", "0"]);
    let folder = tempfile::tempdir().unwrap();
    let server = KubeApiserver::over(&store(&cluster), folder.path()).await.unwrap();
    let kubectl = kubectl(&cluster, &server, folder.path());

    kubectl.ok("create configmap before --from-literal=a=1");
    kubectl.ok("create deployment web --image=nginx");
    let leader = cluster.leader();
    cluster.signal(&leader, "server", Signal::SIGKILL);
    // It may say once that its store has just lost a connection.
    eventually_blocking(TIMEOUT, || {
        let created = kubectl.command("create configmap after --from-literal=a=1").output().unwrap();
        let complaint = String::from_utf8_lossy(&created.stderr).into_owned();
        if created.status.success() || complaint.contains("AlreadyExists") { Ok(()) } else { Err(complaint) }
    });
    let there = kubectl.ok("get configmaps,deployments -o name");
    assert_eq!(there, "configmap/after\nconfigmap/before\ndeployment.apps/web\n");
    // Its objects lie beside ours, as etcdctl sees them.
    let keys = cluster.etcdctl(&["get", "--prefix", "--keys-only", "/kube-apiserver/deployments"]);
    assert_eq!(keys.trim(), "/kube-apiserver/deployments/default/web");
}

/// The flags that lead to the store as to any etcd.
fn store(cluster: &Cluster) -> Vec<String> {
    let urls: Vec<String> = cluster.masters().iter().map(|(_, address)| format!("https://{address}:2379")).collect();
    let file = |name: &str| cluster.dir().join("etcd").join(name).display().to_string();
    vec![
        format!("--etcd-servers={}", urls.join(",")),
        "--etcd-prefix=/kube-apiserver".into(),
        // It would take the address of the default route, which a test has none of.
        "--advertise-address=192.0.2.1".into(),
        format!("--etcd-cafile={}", file("ca.crt")),
        format!("--etcd-certfile={}", file("client.crt")),
        format!("--etcd-keyfile={}", file("client.key")),
    ]
}

/// kubectl against this server as its administrator.
fn kubectl(cluster: &Cluster, server: &KubeApiserver, folder: &std::path::Path) -> Kubectl {
    let file = |name: &str| folder.join(name).display().to_string();
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": {
            "server": format!("https://{}", server.endpoints()[0].address), "tls-server-name": "kubernetes",
            "certificate-authority": file("ca.crt"),
        } }],
        "users": [{ "name": "c", "user": { "client-certificate": file("client.crt"), "client-key": file("client.key") } }],
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
    });
    cluster.kubectl("kubectl").with_config("stock.kubeconfig", &config.to_string())
}

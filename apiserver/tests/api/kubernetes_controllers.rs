//! Kubernetes' own controller manager and scheduler run a cluster on this API server, under their own identities.

use std::{path::Path, process::Command};

use serde_json::{Value, json};
use testing::{
    eventually,
    kubernetes::{self, Process},
};

use crate::{beside_kubernetes::TIMEOUT, harness::Fixture, kubectl::Cluster};

/// One of everything that controllers look after.
const WORKLOADS: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: nginx}]}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: old}
spec: {replicas: 1, selector: {app: old}, template: {metadata: {labels: {app: old}}, spec: {containers: [{name: c, image: nginx}]}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteOnce], storageClassName: '', hostPath: {path: /disk}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: '', accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

#[tokio::test(flavor = "multi_thread")]
async fn kubernetes_own_controllers_run_a_cluster_here() {
    let cluster = Cluster::start().await;
    let _processes = [controller_manager(&cluster), scheduler(&cluster)];
    let api = &cluster.api;
    ready_node(api).await;
    // Pods are refused until the controller manager has made it.
    eventually(TIMEOUT, async || exists(api, "/api/v1/namespaces/default/serviceaccounts/default").await).await;
    cluster.run(WORKLOADS, "create -f -").await.unwrap();

    eventually(TIMEOUT, async || {
        let pods = api.get("/api/v1/namespaces/default/pods").await.json();
        let pods = pods["items"].as_array().unwrap();
        let placed = pods.iter().filter(|pod| pod["spec"]["nodeName"] == "n1").count();
        if placed == 3 { Ok(()) } else { Err(format!("{placed} of {} pods have a node", pods.len())) }
    })
    .await;
    eventually(TIMEOUT, async || exists(api, "/api/v1/namespaces/default/endpoints/web").await).await;
    eventually(TIMEOUT, async || {
        let claim = api.get("/api/v1/namespaces/default/persistentvolumeclaims/data").await.json();
        if claim["status"]["phase"] == "Bound" { Ok(()) } else { Err(claim.to_string()) }
    })
    .await;

    // The garbage collector takes what belonged to it along.
    cluster.run("", "delete deployment web").await.unwrap();
    eventually(TIMEOUT, async || {
        let sets = api.get("/apis/apps/v1/namespaces/default/replicasets").await.json();
        if sets["items"] == json!([]) { Ok(()) } else { Err(sets.to_string()) }
    })
    .await;
    cluster.run("", "create namespace brief").await.unwrap();
    cluster.run("", "create configmap note -n brief").await.unwrap();
    cluster.run("", "delete namespace brief --timeout=90s").await.unwrap();
}

async fn exists(api: &Fixture, path: &str) -> Result<(), String> {
    let answer = api.get(path).await;
    if answer.code.is_success() { Ok(()) } else { Err(answer.text()) }
}

/// A node as its agent would keep it.
async fn ready_node(api: &Fixture) {
    api.post("/api/v1/nodes", &json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n1" } })).await;
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let room = json!({ "cpu": "8", "memory": "16Gi", "pods": "110" });
    let ready = json!({ "type": "Ready", "status": "True", "lastHeartbeatTime": now, "lastTransitionTime": now });
    let status = json!({ "status": { "capacity": room, "allocatable": room, "conditions": [ready] } });
    api.merge("/api/v1/nodes/n1/status", &status).await.expect(200);
}

fn controller_manager(cluster: &Cluster) -> Process {
    let key = cluster.api.dir.path().join("key.pem");
    let mut command = component(cluster, "kube-controller-manager");
    // Each controller acts as its own service account, so that the role of each is tried.
    command.arg("--use-service-account-credentials").arg("--concurrent-gc-syncs=5");
    command.arg(format!("--service-account-private-key-file={}", key.display()));
    spawn(command, cluster.api.dir.path())
}

fn scheduler(cluster: &Cluster) -> Process {
    spawn(component(cluster, "kube-scheduler"), cluster.api.dir.path())
}

/// The command for a component that may do what its user may: its kubeconfig acts as that user.
fn component(cluster: &Cluster, name: &str) -> Command {
    let mut config: Value = serde_json::from_slice(&std::fs::read(&cluster.kubeconfig).unwrap()).unwrap();
    config["users"][0]["user"]["as"] = format!("system:{name}").into();
    let path = cluster.api.dir.path().join(format!("{name}.kubeconfig"));
    std::fs::write(&path, config.to_string()).unwrap();
    let mut command = Command::new(kubernetes::program(name));
    for flag in ["kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig"] {
        command.arg(format!("--{flag}={}", path.display()));
    }
    command.arg(format!("--secure-port={}", testing::free_address().port())).arg("--bind-address=127.0.0.1");
    command
}

fn spawn(mut command: Command, folder: &Path) -> Process {
    let name = Path::new(command.get_program()).file_name().unwrap().to_owned();
    Process::spawn(&mut command, &folder.join(name).with_extension("log")).unwrap()
}

//! The in-process cluster of these tests.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::env::Env;
use apiserver::{ApiServer, Connection, MASTERS, NodeDialer, UserInfo};
use async_trait::async_trait;
use clap::{Args, Command, FromArgMatches};
use client::Source;
use http::{Method, Request, header};
use kontiki_master::components::{Assembly, Components, in_process_as};
use kontiki_master::envtest::kube_apiserver::start_store;
use kontiki_master::{CLUSTER_CIDR, ServerArgs};
use kontiki_pki::Authorities;
use kontiki_pki::identity::{Master, Ports, Settings};
use kontiki_pki::keys::Keys;
use parking_lot::Mutex;
use rcgen::KeyPair;
use serde_json::{Value, json};
use store::Store;
use store::restore::{self, SeedMember};
use tempfile::TempDir;
use testing::eventually;
use testing::fixtures::Release;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Longer than any test: no node is ever given up.
pub(crate) const NODE_GRACE_LONG: Duration = Duration::from_secs(3600);
pub(crate) const SOON: Duration = Duration::from_secs(60);
/// Nodes have the long grace period, and pods leave a lost node after one second.
const FLAGS: [&str; 4] = [
    "server",
    "--node-monitor-grace-period=1h",
    "--default-not-ready-toleration-seconds=1",
    "--default-unreachable-toleration-seconds=1",
];
const PODS: &str = "/api/v1/namespaces/default/pods";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

pub(crate) struct Fixture {
    pub(crate) client: kube::Client,
    pub(crate) server: ApiServer,
    /// What feeds the caches of controllers and scheduler.
    pub(crate) source: Arc<dyn Source>,
    /// The cluster's CA, as PEM.
    pub(crate) ca: String,
    pub(crate) store: Store,
    silent: Arc<Mutex<Vec<String>>>,
    _stop: DropGuard,
    _dir: TempDir,
}

struct NoNodes;

#[async_trait]
impl NodeDialer for NoNodes {
    async fn connect(&self, name: &str, _: IpAddr, _: u16) -> io::Result<Box<dyn Connection>> {
        Err(io::Error::other(format!("no node {name} in this test")))
    }
}

fn identity() -> Master {
    let settings = Settings {
        service_cidr: "10.96.0.0/24".into(),
        cluster_cidr: CLUSTER_CIDR.into(),
        cluster_domain: "cluster.local".into(),
        ..Settings::default()
    };
    let ports = Ports { api: 6443, client: 2379, peer: 2380 };
    Master::new(settings, 1, "one".into(), Ipv4Addr::LOCALHOST.into(), ports, true)
}

/// Parses flags of `kontiki server`. The environment has no part in them.
fn parse(flags: &[&str]) -> ServerArgs {
    let command = ServerArgs::augment_args(Command::new("server")).mut_args(|flag| flag.env(None::<&str>));
    ServerArgs::from_arg_matches(&command.get_matches_from(FLAGS.iter().chain(flags))).unwrap()
}

impl Fixture {
    pub(crate) async fn start(node_grace: Duration, nodes: &[&str]) -> Self {
        // The flag allows no grace period as short as those of these tests.
        let set_grace = |components: &mut Components| {
            components.controllers.options.node_grace = node_grace;
            components.controllers.options.unobserved_node_grace = None;
        };
        Self::start_with(&[], set_grace, nodes).await
    }

    /// Starts a master with these flags. `adjust` changes what no flag can. By default, no node is ever given up.
    pub(crate) async fn start_with(flags: &[&str], adjust: impl FnOnce(&mut Components), nodes: &[&str]) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), identity(), [42; 32], flags, adjust, nodes).await
    }

    /// Starts a master on the snapshot that a release has saved.
    pub(crate) async fn restore(release: Release) -> Self {
        let dir = tempfile::tempdir().unwrap();
        release.unpack_master(dir.path());
        let mut master = identity();
        master.settings = Master::load(&dir.path().join("master")).unwrap().unwrap().settings;
        let master_key = std::fs::read(dir.path().join("master/master.key")).unwrap().try_into().unwrap();

        // These are the IDs, the name and the address with which `start_store` starts its member.
        let url = "https://127.0.0.1:0".to_owned();
        let member =
            SeedMember { cluster_id: 1, member_id: 1, name: "envtest".into(), peer_url: url.clone(), client_url: url };
        let (view, _) = restore::inspect(&dir.path().join("backup")).unwrap();
        restore::plant(&dir.path().join("store"), &view, &member, 0).unwrap();

        Self::start_in(dir, master, master_key, &[], |_| (), &[]).await
    }

    async fn start_in(
        dir: TempDir,
        master: Master,
        master_key: [u8; 32],
        flags: &[&str],
        adjust: impl FnOnce(&mut Components),
        nodes: &[&str],
    ) -> Self {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init().ok();

        let authorities = Authorities::generate(1).unwrap();
        let store = start_store(dir.path().join("store"), &authorities).await.unwrap();
        let keys = Arc::new(Keys::new(
            authorities.pairs(),
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem(),
        ));
        let ca = keys.cluster_bundle();

        let args = parse(flags);
        let env = Env::real();
        let assembly = Assembly { store: &store, master: &master, args: &args, env, resolvers: Vec::new() };
        let server = assembly.api_server(&keys, master_key, Arc::new(NoNodes)).unwrap();
        let mut components = assembly.components(&server).unwrap();
        adjust(&mut components);
        let source = components.controllers.source.clone();
        let renew = components.controllers.options.node_grace < NODE_GRACE_LONG;
        let stop = CancellationToken::new();
        tokio::spawn(components.run(watch::channel(keys).1, stop.clone()));

        let client = in_process_as(&server, UserInfo::new("admin", [MASTERS]), "test", None);
        let silent = Arc::default();
        let _stop = stop.clone().drop_guard();
        let fixture = Self { client, server: server.clone(), source, ca, store, silent, _stop, _dir: dir };
        eventually(SOON, async || if server.is_ready() { Ok(()) } else { Err("the API server is not ready") }).await;
        // No pod is admitted before the controller has created it.
        fixture.exists("/api/v1/namespaces/default/serviceaccounts/default").await;
        for name in nodes {
            fixture.add_node(name).await;
        }
        let kubelet = kubelet(fixture.client.clone(), fixture.silent.clone(), renew);
        tokio::spawn(async move {
            tokio::select! { () = kubelet => {}, () = stop.cancelled() => {} }
        });
        fixture
    }

    /// A client with only the rights that are bound to `user`.
    pub(crate) fn client_of(&self, user: &'static str) -> kube::Client {
        in_process_as(&self.server, UserInfo::new(user, Vec::<String>::new()), "test", None)
    }

    pub(crate) async fn add_node(&self, name: &str) {
        let node = json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}});
        self.post("/api/v1/nodes", &node).await;
        let status = json!({
            "allocatable": {"cpu": "8", "memory": "8Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}],
        });
        self.patch(&format!("/api/v1/nodes/{name}/status"), &json!({"status": status})).await;
        self.post(LEASES, &json!({"metadata": {"name": name}, "spec": {"renewTime": now()}})).await;
        // A new Node is tainted as not ready, and gets no pod until the controller has seen its condition.
        eventually(SOON, async || match &self.get(&format!("/api/v1/nodes/{name}")).await["spec"]["taints"] {
            Value::Array(taints) if !taints.is_empty() => Err(format!("{name} has the taints {taints:?}")),
            _ => Ok(()),
        })
        .await;
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Value {
        send(&self.client, Method::POST, path, Some(body)).await.unwrap()
    }

    /// Asks for a pod to go as `kubectl drain` does; or the reason why it may not.
    pub(crate) async fn evict(&self, pod: &str) -> Result<(), String> {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        match send(&self.client, Method::POST, &format!("{PODS}/{pod}/eviction"), Some(&eviction)).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 429 => Err(format!("{:?}", status.details)),
            Err(error) => panic!("{error}"),
        }
    }

    pub(crate) async fn patch(&self, path: &str, body: &Value) {
        send(&self.client, Method::PATCH, path, Some(body)).await.unwrap();
    }

    pub(crate) async fn delete(&self, path: &str) {
        send(&self.client, Method::DELETE, path, Some(&json!({"propagationPolicy": "Background"}))).await.unwrap();
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        send(&self.client, Method::GET, path, None).await.unwrap_or_default()
    }

    pub(crate) async fn deploy(&self, name: &str, replicas: u32, image: &str) {
        let labels = json!({"app": name});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": image}]}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        self.post("/apis/apps/v1/namespaces/default/deployments", &json!({"metadata": {"name": name}, "spec": spec}))
            .await;
    }

    pub(crate) async fn set_image(&self, name: &str, image: &str) {
        let containers = json!([{"name": "c", "image": image}]);
        let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
        self.patch(&format!("/apis/apps/v1/namespaces/default/deployments/{name}"), &patch).await;
    }

    pub(crate) async fn scale(&self, name: &str, replicas: u32) {
        let patch = json!({"spec": {"replicas": replicas}});
        self.patch(&format!("/apis/apps/v1/namespaces/default/deployments/{name}"), &patch).await;
    }

    /// What `kubectl rollout status` waits for, and that no other pod is left.
    pub(crate) async fn rolled_out(&self, name: &str, replicas: usize, image: &str) {
        let path = format!("/apis/apps/v1/namespaces/default/deployments/{name}");
        eventually(SOON, async || {
            let deployment = self.get(&path).await;
            let (status, generation) = (&deployment["status"], &deployment["metadata"]["generation"]);
            let counts = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"];
            let complete =
                counts.iter().all(|count| status[*count] == replicas) && status["observedGeneration"] == *generation;
            let pods = self.get(&format!("{PODS}?labelSelector=app%3D{name}")).await;
            let pods = pods["items"].as_array().cloned().unwrap_or_default();
            let new = pods.iter().filter(|pod| pod["spec"]["containers"][0]["image"] == image).count();
            if complete && new == replicas && pods.len() == replicas {
                return Ok(());
            }
            let events = self.get("/api/v1/namespaces/default/events").await;
            let events = events["items"].as_array().cloned().unwrap_or_default();
            let told: Vec<_> = events.iter().map(|event| event["message"].to_string()).collect();
            Err(format!("{status:#}\n{} pods, {new} new\n{}", pods.len(), told.join("\n")))
        })
        .await;
    }

    pub(crate) async fn pods_where(&self, node: &str) -> Vec<Value> {
        let pods = self.get(PODS).await["items"].as_array().cloned().unwrap_or_default();
        pods.into_iter().filter(|pod| pod["spec"]["nodeName"] == node).collect()
    }

    pub(crate) async fn pods_on(&self, node: &str) -> usize {
        self.pods_where(node).await.len()
    }

    pub(crate) async fn on_a_node(&self, pod: &str) {
        eventually(SOON, async || {
            let pod = self.get(&format!("{PODS}/{pod}")).await;
            if pod["spec"]["nodeName"].is_null() { Err(format!("{:#}", pod["status"])) } else { Ok(()) }
        })
        .await;
    }

    pub(crate) async fn emptied(&self, node: &str) {
        eventually(SOON, async || match self.pods_where(node).await.as_slice() {
            [] => Ok(()),
            pods => Err(format!("{node} still has {}, such as {:#}", pods.len(), pods[0]["metadata"])),
        })
        .await;
    }

    pub(crate) async fn none_left(&self, path: &str) {
        eventually(SOON, async || {
            let items = self.get(path).await["items"].as_array().map_or(usize::MAX, Vec::len);
            if items == 0 { Ok(()) } else { Err(format!("{items} left at {path}")) }
        })
        .await;
    }

    pub(crate) async fn exists(&self, path: &str) {
        eventually(SOON, async || if self.get(path).await.is_null() { Err("not there") } else { Ok(()) }).await;
    }

    pub(crate) async fn gone(&self, path: &str) {
        eventually(SOON, async || match self.get(path).await {
            Value::Null => Ok(()),
            object => Err(format!("still there: {object:#}")),
        })
        .await;
    }

    pub(crate) async fn tainted(&self, node: &str, taint: &str) {
        eventually(SOON, async || {
            let taints = self.get(&format!("/api/v1/nodes/{node}")).await["spec"]["taints"].to_string();
            if taints.contains(taint) { Ok(()) } else { Err(taints) }
        })
        .await;
    }

    pub(crate) async fn pod_cidr(&self, node: &str) -> String {
        eventually(SOON, async || {
            let node = self.get(&format!("/api/v1/nodes/{node}")).await;
            node["spec"]["podCIDR"].as_str().map(str::to_owned).ok_or("no addresses yet")
        })
        .await
    }

    /// The node's agent is heard of no more.
    pub(crate) async fn silence(&self, node: &str) {
        self.silent.lock().push(node.to_owned());
    }

    /// All agents are heard of again.
    pub(crate) async fn hear_all(&self) {
        self.silent.lock().clear();
    }

    /// Comes to rest, and then no revision passes for this long.
    pub(crate) async fn quiet_for(&self, time: Duration) {
        eventually(SOON, async || {
            let before = self.store.view().revision();
            tokio::time::sleep(time).await;
            let after = self.store.view().revision();
            if before == after { Ok(()) } else { Err(format!("{} writes in {time:?}", after - before)) }
        })
        .await;
    }
}

/// Starts and ends pods as told, and renews leases.
async fn kubelet(client: kube::Client, silent: Arc<Mutex<Vec<String>>>, renew: bool) {
    let mut rounds = 0_u32;
    loop {
        tokio::time::sleep(Duration::from_millis(50)).await;
        rounds += 1;
        let silent = silent.lock().clone();
        let is_silent = |node: &Value| silent.iter().any(|silent| node == silent.as_str());
        if renew && rounds.is_multiple_of(10) {
            let leases = send(&client, Method::GET, LEASES, None).await.unwrap_or_default();
            for lease in
                leases["items"].as_array().into_iter().flatten().filter(|lease| !is_silent(&lease["metadata"]["name"]))
            {
                let path = format!("{LEASES}/{}", lease["metadata"]["name"].as_str().unwrap());
                send(&client, Method::PATCH, &path, Some(&json!({"spec": {"renewTime": now()}}))).await.ok();
            }
        }
        let pods = send(&client, Method::GET, "/api/v1/pods", None).await.unwrap_or_default();
        for pod in pods["items"].as_array().into_iter().flatten() {
            if !pod["spec"]["nodeName"].is_null() && !is_silent(&pod["spec"]["nodeName"]) {
                tend(&client, pod).await;
            }
        }
    }
}

async fn tend(client: &kube::Client, pod: &Value) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let metadata = &pod["metadata"];
    let path = format!("/api/v1/namespaces/{}/pods/{}", text(&metadata["namespace"]), text(&metadata["name"]));
    if !metadata["deletionTimestamp"].is_null() {
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}});
        send(client, Method::DELETE, &path, Some(&options)).await.ok();
    } else if let Some(end) = end_of(pod) {
        if pod["status"]["phase"] != end {
            let status = json!({"status": {"phase": end}});
            send(client, Method::PATCH, &format!("{path}/status"), Some(&status)).await.ok();
        }
    } else if pod["status"]["phase"] != "Running" {
        let condition = json!({"type": "Ready", "status": "True", "lastTransitionTime": seconds()});
        let status = json!({"phase": "Running", "conditions": [condition]});
        send(client, Method::PATCH, &format!("{path}/status"), Some(&json!({"status": status}))).await.ok();
    }
}

/// How a pod ends at once; its image tells. Others run on.
fn end_of(pod: &Value) -> Option<&'static str> {
    match pod["spec"]["containers"][0]["image"].as_str() {
        Some("image:succeeds") => Some("Succeeded"),
        Some("image:fails") => Some("Failed"),
        _ => None,
    }
}

fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

fn seconds() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(crate) async fn send(
    client: &kube::Client,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<Value, kube::Error> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::CONTENT_TYPE, kind)
        .header(header::ACCEPT, "application/json")
        .body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default())
        .unwrap();
    client.request(request).await
}

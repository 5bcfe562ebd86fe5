//! How long pods take on a real node, from the request that creates them until a watch shows them Running.

use std::{
    collections::BTreeSet,
    io::BufRead as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Value, json};
use testing::eventually;

use super::api::{Connection, Endpoint};

const NAMESPACE: &str = "/api/v1/namespaces/default";
/// The longest wait for the next pod.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Starts pods in the default namespace, which must have none yet. They keep running.
pub struct PodStarts {
    endpoint: Endpoint,
    connection: Connection,
    /// A watch of Running pods: a pod is added to it when it gets there.
    running: Incoming,
    unread: Vec<u8>,
    /// A new watch begins with these pods again.
    counted: BTreeSet<String>,
}

impl PodStarts {
    /// Connects, and waits until pods can be created.
    ///
    /// # Errors
    /// When the server cannot be reached.
    pub async fn new(endpoint: &Endpoint) -> Result<Self> {
        let mut connection = endpoint.connect().await?;
        let account = format!("{NAMESPACE}/serviceaccounts/default");
        eventually(TIMEOUT, async || connection.ask(Method::GET, &account, Bytes::new()).await).await;
        let running = watch_running(endpoint).await?;
        Ok(Self { endpoint: endpoint.clone(), connection, running, unread: Vec::new(), counted: BTreeSet::new() })
    }

    /// Creates one pod and returns its latency.
    ///
    /// # Errors
    /// When it is refused or does not start.
    pub async fn one(&mut self, name: &str) -> Result<Duration> {
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec() });
        self.time(&format!("{NAMESPACE}/pods"), &pod, 1).await
    }

    /// Creates a claim of the default class and a pod that mounts it at `/data`, and returns the latency of both.
    ///
    /// # Errors
    /// When either is refused, or the pod does not start.
    pub async fn one_with_claim(&mut self, name: &str, size: &str) -> Result<Duration> {
        let request = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": size } } });
        let claim = json!({ "metadata": { "name": name }, "spec": request });
        let mut pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec() });
        pod["spec"]["volumes"] = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": name } }]);
        pod["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": "data", "mountPath": "/data" }]);
        let start = Instant::now();
        let claims = format!("{NAMESPACE}/persistentvolumeclaims");
        self.connection.ask(Method::POST, &claims, claim.to_string().into()).await?;
        self.time(&format!("{NAMESPACE}/pods"), &pod, 1).await?;
        Ok(start.elapsed())
    }

    /// Creates a Deployment and returns the time until its last pod runs.
    ///
    /// # Errors
    /// When it is refused or a pod does not start.
    pub async fn deployment(&mut self, replicas: u32) -> Result<Duration> {
        let labels = json!({ "app": "burst" });
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "burst" },
            "spec": {
                "replicas": replicas, "selector": { "matchLabels": labels },
                "template": { "metadata": { "labels": labels }, "spec": spec() },
            },
        });
        self.time("/apis/apps/v1/namespaces/default/deployments", &deployment, replicas).await
    }

    async fn time(&mut self, path: &str, object: &Value, pods: u32) -> Result<Duration> {
        let start = Instant::now();
        self.connection.ask(Method::POST, path, object.to_string().into()).await?;
        for done in 0..pods {
            let next = tokio::time::timeout(TIMEOUT, self.next_running()).await;
            next.with_context(|| format!("only {done} of {pods} pods are Running"))??;
        }
        Ok(start.elapsed())
    }

    async fn next_running(&mut self) -> Result<()> {
        loop {
            let length = self.unread.as_slice().skip_until(b'\n')?;
            if !self.unread[..length].ends_with(b"\n") {
                match self.running.frame().await {
                    Some(frame) => self.unread.extend_from_slice(frame?.data_ref().map_or(&[][..], Bytes::as_ref)),
                    // A server may end a watch at any time.
                    None => (self.running, self.unread) = (watch_running(&self.endpoint).await?, Vec::new()),
                }
                continue;
            }
            let line: Vec<u8> = self.unread.drain(..length).collect();
            let Event { r#type, object } = serde_json::from_slice(&line)?;
            match r#type.as_str() {
                "ADDED" if self.counted.insert(object["metadata"]["name"].to_string()) => return Ok(()),
                "ADDED" | "MODIFIED" => {}
                _ => anyhow::bail!("the watch of Running pods brought {}", String::from_utf8_lossy(&line)),
            }
        }
    }
}

async fn watch_running(endpoint: &Endpoint) -> Result<Incoming> {
    // Without a version, kube-apiserver waits for its cache to reach etcd's newest one, which an old etcd never reports.
    let path = format!("{NAMESPACE}/pods?watch=true&resourceVersion=0&fieldSelector=status.phase%3DRunning");
    endpoint.connect().await?.watch(&path).await
}

#[derive(serde::Deserialize)]
struct Event {
    r#type: String,
    object: Value,
}

fn spec() -> Value {
    json!({
        "terminationGracePeriodSeconds": 1,
        "containers": [{ "name": "c", "image": "busybox:1", "command": ["sleep", "100000"] }],
    })
}

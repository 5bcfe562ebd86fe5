//! The run's test Service: a pod for each worker, probed continuously from every worker with a new connection each time.
//!
//! Masters without an agent have no service proxy, so they do not probe.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{View as _, apps::v1::Deployment, core::v1};
use kontiki_access::cluster::Cluster;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    manifests,
    probes::{Probe, Probed, Prober},
    session::Session,
};
use crate::faults::POD_VARIABLE;

const NAME: &str = "service";
const PORT: u16 = 80;
/// What the demo image serves at.
const POD_PORT: u16 = 8080;
/// Between the beginnings of two connections from one host.
const PERIOD: Duration = Duration::from_millis(20);
/// How long the pods may take to be ready.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);

/// The Service while it is asked.
pub(crate) struct Service {
    clients: Vec<Prober>,
}

/// What came of it.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    /// Each worker's connections.
    pub(crate) clients: Vec<Probed>,
}

impl Service {
    /// Makes it in the run's namespace, waits for its pods, and begins to ask; none, where there is no worker.
    pub(crate) async fn start(session: &Session, cluster: &Cluster) -> Result<Option<Self>> {
        let hosts: Vec<&str> = cluster.workers().map(|host| host.name.as_str()).collect();
        if hosts.is_empty() {
            return Ok(None);
        }
        let address = make(session, hosts.len().max(2)).await.context("cannot create the run's own Service")?;
        let probe = |host: &&str| Prober::start(Probe::of_address(host, address.clone(), PERIOD), cluster);
        Ok(Some(Self { clients: hosts.iter().map(probe).collect::<Result<_>>()? }))
    }

    /// Those that ask.
    pub(crate) fn clients(&self) -> &[Prober] {
        &self.clients
    }

    /// Ends the asking and gives all of it.
    pub(crate) fn finish(self) -> Asked {
        Asked { clients: self.clients.into_iter().map(Prober::finish).collect() }
    }
}

/// The address of the Service, once all its pods are ready.
async fn make(session: &Session, replicas: usize) -> Result<String> {
    session.create("deployments", &deployment(replicas)).await?;
    session.create("services", &service(NAME)).await?;
    let path = |plural| session.path(plural, NAME);
    // Read back: the answer to a repeated request would be that it is there.
    let address = address(&session.read(&path("services")).await?)?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let ready = Deployment::of(&session.read(&path("deployments")).await?).status().ready_replicas();
        if ready == i64::try_from(replicas)? {
            return Ok(address);
        }
        ensure!(
            Instant::now() < deadline,
            "{ready} of its {replicas} pods are ready after {} s: is there room for them on the workers?",
            TIMEOUT.as_secs()
        );
        sleep(PAUSE).await;
    }
}

fn deployment(replicas: usize) -> Value {
    let labels = json!({ "kontiki-chaos": NAME });
    let pod = json!({
        // The end of the run does not wait for them.
        "terminationGracePeriodSeconds": 0,
        // The loss of one worker must leave a pod.
        "topologySpreadConstraints": [{
            "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": { "matchLabels": labels },
        }],
        "containers": [{
            "name": "demo", "image": "kontiki.io/demo:1", "resources": { "requests": { "cpu": "50m" } },
            "env": [{ "name": POD_VARIABLE, "value": NAME }],
            "readinessProbe": { "httpGet": { "path": "/", "port": POD_PORT }, "periodSeconds": 1 },
        }],
    });
    manifests::deployment(NAME, replicas, &pod)
}

/// Where clients connect to a Service that [`service`] described.
pub(super) fn address(service: &Value) -> Result<String> {
    let address = v1::Service::of(service).spec().cluster_ip();
    ensure!(!address.is_empty(), "it has no address");
    Ok(format!("{address}:{PORT}"))
}

/// A Service of this name for the run's pods.
pub(super) fn service(name: &str) -> Value {
    let spec = json!({ "selector": { "kontiki-chaos": NAME }, "ports": [{ "port": PORT, "targetPort": POD_PORT }] });
    manifests::service(name, &spec)
}

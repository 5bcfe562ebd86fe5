//! The clients of `--faults machines`: every way to a web server and to the API, at each machine.
//!
//! ClusterIP, DNS and the API are used from a pod on the machine, and the others from outside, at the machine's address.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead as _, BufReader},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{
    View as _,
    core::v1::{Pod, Service},
};
use bytes::Bytes;
use http::Method;
use jiff::Timestamp;
use kontiki_access::cluster::{Cluster, Host};
use kontiki_host::files::PathContext as _;
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::Value;
use tokio::{net::TcpSocket, task::block_in_place, time::sleep};

use super::{
    Requests, Role, Way, address,
    census::Census,
    check_ready,
    load::Load,
    manifests::{self, MACHINES_PORT},
    pods,
    requests::{self, Inside},
};
use crate::{
    api::{self, Api},
    clients::{session::Session, traffic::until},
    faults::{Action, Fault},
};

/// Between two requests of one client.
const PERIOD: Duration = Duration::from_millis(50);
/// The clients need some seconds beyond an outage to show that it has ended.
const STEADY_MARGIN: Duration = Duration::from_secs(10);

/// The running clients.
pub(crate) struct Machines {
    cluster: Cluster,
    /// The machines that have clients.
    measured: Vec<String>,
    shared: Arc<Shared>,
    loads: Vec<Load>,
    complaints: Mutex<Vec<String>>,
}

/// What came of it.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    pub(crate) requests: Vec<Requests>,
    /// Survivors that did not serve before a fault was healed, and healthy nodes that were avoided.
    pub(crate) complaints: Vec<String>,
}

/// What every request needs.
struct Shared {
    census: Census,
    cluster_ip: IpAddr,
    node_port: u16,
    /// The addresses of the LoadBalancer and the Ingress, if they come from a pool.
    pooled: [Option<IpAddr>; 2],
    api: SocketAddr,
    tls: Arc<ClientConfig>,
    /// By the machines of client and server, when the last request through the ClusterIP began that was answered.
    answers: Mutex<BTreeMap<(String, String), Instant>>,
}

impl Machines {
    /// Creates the web server, and waits until it serves at these machines; none stands for all.
    pub(crate) async fn start(session: &Session, cluster: &Cluster, only: &[String]) -> Result<Self> {
        for (plural, object) in manifests::for_machines(&session.place.namespace, cluster.workers().count()) {
            session.create(plural, &object).await?;
        }
        let shared = Arc::new(Shared::read(session, cluster).await?);
        let hosts = || cluster.workers().filter(|host| only.is_empty() || only.contains(&host.name));
        let load = |way, host: &Host| {
            let (shared, at) = (shared.clone(), host.clone());
            Load::every(PERIOD, way, Some(&host.name), move || Some(shared.clone().request(way, at.clone())))
        };
        let this = Self {
            cluster: cluster.clone(),
            measured: hosts().map(|host| host.name.clone()).collect(),
            loads: hosts().flat_map(|host| Way::AT_MACHINES.map(|way| load(way, host))).collect(),
            shared,
            complaints: Mutex::default(),
        };
        this.settle(session, Instant::now()).await?;
        Ok(this)
    }

    /// A majority that leaves a machine with clients, if `chosen` does not.
    pub(crate) fn sparing_clients(&self, chosen: Vec<String>) -> Vec<String> {
        if self.measured.iter().any(|host| !chosen.contains(host)) {
            return chosen;
        }
        let masters = self.cluster.masters().map(|host| host.name.clone());
        masters.filter(|host| Some(host) != self.measured.first()).take(chosen.len()).collect()
    }

    /// Keeps a fault from being healed until the survivors serve, and says which nodes the agents have avoided.
    pub(crate) async fn outlast(
        &self,
        fault: &Fault,
        victims: &[String],
        began: Instant,
        limit: Duration,
    ) -> Result<String> {
        let is_due = |load: &&Load| {
            let survives = load.from.as_ref().is_some_and(|host| !victims.contains(host));
            survives && !(load.way == Way::Api && fault.stops_writes())
        };
        let since = Instant::now();
        let mut waiting: Vec<&Load> = self.loads.iter().filter(is_due).collect();
        while let Err(why) = remove_steady(&mut waiting, since) {
            if since.elapsed() > limit + STEADY_MARGIN {
                let (name, victims) = (fault.name, victims.join(", "));
                self.complain(format!("{name} of {victims}: until it was healed, {why:#}"));
                break;
            }
            sleep(PERIOD).await;
        }
        let (from, mut avoided) = (Timestamp::now().checked_sub(began.elapsed())?, Vec::new());
        for host in self.cluster.workers().filter(|host| !(fault.loses_machines() && victims.contains(&host.name))) {
            let path = self.cluster.host_dir(&host.name).join("agent.log");
            let log = File::open(&path).cannot("read", &path)?;
            let nodes = avoided_since(log, from)?;
            avoided.extend(nodes.iter().map(|node| format!("{} avoided {node}", host.name)));
        }
        if fault.action == Action::Busy {
            self.complaints.lock().extend(avoided.iter().map(|what| format!("{}: {what}", fault.name)));
        }
        Ok(if avoided.is_empty() { "no node was avoided".into() } else { avoided.join(", ") })
    }

    /// Fails the run.
    pub(crate) fn complain(&self, complaint: String) {
        self.complaints.lock().push(complaint);
    }

    /// Waits until every machine uses every web server again, all pods are ready, and all clients are served steadily.
    pub(crate) async fn settle(&self, session: &Session, since: Instant) -> Result<()> {
        until(async || {
            block_in_place(|| self.shared.census.look());
            self.loads.iter().try_for_each(|load| load.was_served(since))?;
            self.measured.iter().try_for_each(|host| self.uses_every_server(host, since))?;
            for role in [Role::Web, Role::Client, Role::Proxy] {
                pods(session, role).await?.iter().map(Pod::of).try_for_each(check_ready)?;
            }
            ensure!(session.nodes().await?.values().all(Option::is_some), "a node is not Ready");
            Ok(())
        })
        .await?;
        let (since, mut waiting) = (Instant::now(), Vec::from_iter(&self.loads));
        until(async || remove_steady(&mut waiting, since)).await
    }

    fn uses_every_server(&self, host: &str, since: Instant) -> Result<()> {
        let answers = self.shared.answers.lock();
        for Host { name, .. } in self.cluster.workers() {
            let last = answers.get(&(host.to_owned(), name.clone()));
            ensure!(last >= Some(&since), "no request from {host} reaches the web server on {name}");
        }
        Ok(())
    }

    /// Ends the clients.
    pub(crate) fn finish(self) -> Measured {
        let requests = self.loads.into_iter().map(Load::finish).collect();
        Measured { requests, complaints: self.complaints.into_inner() }
    }
}

impl Shared {
    async fn read(session: &Session, cluster: &Cluster) -> Result<Self> {
        let web = session.read(&session.path("services", Role::Web.name())).await?;
        let api = session.read("/api/v1/namespaces/default/services/kubernetes").await?;
        let cluster_ip = |service: &Value| {
            let address = Service::of(service).spec().cluster_ip().parse::<IpAddr>().ok();
            address.with_context(|| format!("a Service has no address: {service}"))
        };
        let addresses =
            [address(session, "services", Role::Web).await?, address(session, "ingresses", Role::Web).await?];
        let node_port = Service::of(&web).spec().ports().first().map(|port| port.node_port());
        Ok(Self {
            census: Census::new(cluster, &session.place.namespace),
            cluster_ip: cluster_ip(&web)?,
            node_port: node_port.filter(|port| *port != 0).context("there is no node port")?.try_into()?,
            pooled: addresses.map(|ip| cluster.hosts.iter().all(|host| host.address != ip).then_some(ip)),
            api: SocketAddr::new(cluster_ip(&api)?, 443),
            tls: api::certificate(&session.kubeconfig)?,
            answers: Mutex::default(),
        })
    }

    async fn request(self: Arc<Self>, way: Way, host: Host) -> Result<()> {
        let (pooled, port) = match way {
            Way::NodePort => (None, self.node_port),
            Way::LoadBalancer => (self.pooled[0], MACHINES_PORT),
            Way::Ingress => (self.pooled[1], 80),
            _ => return self.request_from_pod(way, host.name).await,
        };
        let address = SocketAddr::new(pooled.unwrap_or(host.address.into()), port);
        requests::web_at(TcpSocket::new_v4()?, address).await.map(drop)
    }

    async fn request_from_pod(&self, way: Way, host: String) -> Result<()> {
        let began = Instant::now();
        let pod = Inside::of(self.census.find(Role::Client, &host).context("the client's pod does not run")?).await?;
        match way {
            Way::Dns => ensure!(pod.resolve(Role::Web.name()).await? == self.cluster_ip, "a wrong address"),
            Way::Api => {
                let mut api = Api::over(pod.tcp.connect(self.api).await?, self.tls.clone()).await?;
                // A master that is cut off cannot serve this read.
                let (status, _) = api.ask(Method::GET, "/api/v1/namespaces/default", Bytes::new()).await?;
                ensure!(status.is_success(), "status {status}");
            }
            _ => {
                let server = requests::web_at(pod.tcp, SocketAddr::new(self.cluster_ip, MACHINES_PORT)).await?;
                self.answers.lock().insert((host, server), began);
            }
        }
        Ok(())
    }
}

/// Fails while a client is left that has not been steady yet. On a busy machine they are rarely all steady at the same moment.
fn remove_steady(waiting: &mut Vec<&Load>, since: Instant) -> Result<()> {
    waiting.retain(|load| load.is_steady(since).is_err());
    waiting.iter().try_for_each(|load| load.is_steady(since))
}

/// A line of an agent's log.
#[derive(Deserialize)]
struct LogEntry {
    timestamp: Timestamp,
    fields: LogFields,
}

#[derive(Deserialize)]
struct LogFields {
    message: String,
    node: Option<String>,
    /// Whether the node is avoided for losing packets.
    #[serde(default)]
    lossy: bool,
}

/// The nodes that an agent has begun to avoid since then, by its log.
fn avoided_since(log: impl std::io::Read, since: Timestamp) -> Result<BTreeSet<String>> {
    let mut nodes = BTreeSet::new();
    for line in BufReader::new(log).split(b'\n') {
        // A power cut may have torn a line.
        let Ok(LogEntry { timestamp, fields }) = serde_json::from_slice(&line?) else { continue };
        if (fields.lossy || fields.message == node_agent_network::reachability::NODE_UNREACHABLE) && timestamp >= since
        {
            nodes.insert(fields.node.unwrap_or_else(|| "a node".to_owned()));
        }
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_that_were_avoided_during_the_fault_count() {
        let log = r#"{"timestamp":"2026-01-01T00:00:01Z","fields":{"message":"a node is unreachable","node":"m1"}}
            {"timestamp":"2026-01-01T00:00:03Z","fields":{"message":"a node is reachable again","node":"m1"}}
            {"timestamp":"2026-01-01T00:00:03Z","fie
            {"timestamp":"2026-01-01T00:00:04Z","fields":{"message":"a node loses packets","node":"m3","lossy":true}}
            {"timestamp":"2026-01-01T00:00:04Z","fields":{"message":"a node is unreachable","node":"m2"}}"#;
        let nodes = avoided_since(log.as_bytes(), "2026-01-01T00:00:02Z".parse().unwrap()).unwrap();
        assert_eq!(Vec::from_iter(nodes), ["m2", "m3"]);
    }
}

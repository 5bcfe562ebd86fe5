//! Applications as a user runs them, and their clients: an Ingress, a LoadBalancer, a Service by name, and a database on a claim.
//!
//! Nothing that is observed here needs a master: the clients use the data path, and the [`census`] reads the hosts' cgroups.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{
    UnstructuredList, View as _,
    apps::v1::StatefulSet,
    core::v1::{Pod, Service},
};
use futures_util::FutureExt;
use http::Method;
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use kontiki_local_cluster::down::found_on;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    net::TcpSocket,
    task::{block_in_place, spawn_blocking},
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::{
    canaries::{Canaries, Harm, Loss},
    census::Life,
    load::{NO_RESPONSE, Requests, Way},
    machines::{Machines, Measured},
    manifests::Role,
};
use self::{
    census::Census,
    load::{Load, REQUEST_TIMEOUT},
    manifests::{LABEL, PREFIX},
    requests::Inside,
};
use super::{
    session::{NAMESPACE, Session},
    traffic::until,
};
use crate::faults::link;

mod canaries;
mod census;
mod load;
mod machines;
mod manifests;
mod requests;

/// Between two looks of the census.
const CENSUS_PERIOD: Duration = Duration::from_millis(100);
/// How long the database may take to list its records.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// What the command line of a node's DNS server contains.
const DNS_SERVER: &str = "node-dns";

/// The applications while they are used.
pub(crate) struct Applications {
    cluster: Cluster,
    addresses: Addresses,
    census: Arc<Census>,
    loads: Vec<Load>,
    /// By worker, when the last request began that its web server answered through the LoadBalancer.
    answers: Arc<Mutex<BTreeMap<String, Instant>>>,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    _counting: Option<AbortOnDropHandle<()>>,
}

#[derive(Clone, Copy)]
struct Addresses {
    ingress: IpAddr,
    web: IpAddr,
    database: IpAddr,
}

/// What came of it.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    pub(crate) requests: Vec<Requests>,
    pub(crate) lives: Vec<Life>,
    /// The records that the database acknowledged.
    pub(crate) acknowledged: BTreeSet<u64>,
    /// Those that it has in the end, or why they cannot be read.
    pub(crate) stored: Result<BTreeSet<u64>, String>,
}

/// Whether a pod, named `<namespace>/<name> ...`, is one of theirs. The census judges these.
pub(crate) fn has_pod(pod: &str) -> bool {
    pod.starts_with(NAMESPACE) && pod.contains(&format!("/{PREFIX}"))
}

impl Applications {
    /// Creates them in the run's namespace, and waits until every client is served.
    pub(crate) async fn start(session: &Session, cluster: &Cluster) -> Result<Self> {
        let first = cluster.workers().next().context("there is no worker")?;
        for (plural, object) in manifests::all(&session.place.namespace, cluster.workers().count(), &first.name) {
            session.create(plural, &object).await?;
        }
        let addresses = Addresses {
            ingress: address(session, "ingresses", Role::Web).await?,
            web: address(session, "services", Role::Web).await?,
            database: address(session, "services", Role::Database).await?,
        };
        let mut this = Self {
            cluster: cluster.clone(),
            addresses,
            census: Arc::new(Census::new(cluster, &session.place.namespace)),
            loads: Vec::new(),
            answers: Arc::default(),
            acknowledged: Arc::default(),
            _counting: None,
        };
        until(async || this.are_ready(session).await).await?;
        let census = this.census.clone();
        this._counting = Some(AbortOnDropHandle::new(tokio::spawn(FutureExt::boxed(async move {
            loop {
                let census = census.clone();
                drop(spawn_blocking(move || census.look()).await);
                sleep(CENSUS_PERIOD).await;
            }
        }))));
        this.loads = this.loads_from_outside();
        for worker in cluster.workers() {
            this.loads.extend([Way::Dns, Way::Service].map(|way| this.load_from_pod(way, &worker.name)));
        }
        let since = Instant::now();
        until(async || this.are_steady(since)).await?;
        Ok(this)
    }

    fn loads_from_outside(&self) -> Vec<Load> {
        let Addresses { ingress, web, database } = self.addresses;
        let (answers, acknowledged, mut record) = (self.answers.clone(), self.acknowledged.clone(), 0);
        let through_ingress = move || Some(async move { requests::web(TcpSocket::new_v4()?, ingress).await.map(drop) });
        let through_load_balancer = move || {
            let (answers, began) = (answers.clone(), Instant::now());
            Some(async move {
                let worker = requests::web(TcpSocket::new_v4()?, web).await?;
                answers.lock().entry(worker).and_modify(|last| *last = began.max(*last)).or_insert(began);
                Ok(())
            })
        };
        let write = move || {
            record += 1;
            let acknowledged = acknowledged.clone();
            Some(async move {
                requests::http(TcpSocket::new_v4()?, database, Method::PUT, &format!("/{record}")).await?;
                acknowledged.lock().insert(record);
                Ok(())
            })
        };
        vec![
            Load::start(Way::Ingress, None, through_ingress),
            Load::start(Way::LoadBalancer, None, through_load_balancer),
            Load::start(Way::Database, None, write),
        ]
    }

    fn load_from_pod(&self, way: Way, worker: &str) -> Load {
        let (census, host) = (self.census.clone(), worker.to_owned());
        Load::start(way, Some(worker), move || {
            let client = census.find(Role::Client, &host)?;
            Some(async move {
                let pod = Inside::of(client).await?;
                let address = pod.resolve(Role::Web.name()).await?;
                if way == Way::Service {
                    requests::web(pod.tcp, address).await?;
                }
                Ok(())
            })
        })
    }

    /// The worker to which this machine sends the requests of the Ingress or the LoadBalancer.
    pub(crate) fn holder(&self, way: Way) -> Result<String> {
        let address = if way == Way::Ingress { self.addresses.ingress } else { self.addresses.web };
        link::neighbour(&self.cluster, address)?.with_context(|| format!("no worker holds {address}"))
    }

    /// The workers that run a role's containers.
    pub(crate) fn hosts_of(&self, role: Role) -> Vec<String> {
        self.census.running(role).into_iter().map(|(host, _)| host).collect()
    }

    /// The containers of a role on a worker, which the caller is about to kill.
    pub(crate) fn hit(&self, role: Role, worker: &str) -> Vec<Process> {
        self.census.hit(role, worker)
    }

    /// The processes that serve cluster DNS on a worker.
    pub(crate) fn dns_servers(&self, worker: &str) -> Vec<Process> {
        let mut found = block_in_place(|| found_on(&self.cluster, worker));
        found.retain(|process| census::words(*process, "cmdline").iter().any(|word| word == DNS_SERVER));
        found.sort_by_key(Process::pid);
        found.dedup();
        found
    }

    /// Since then, everything on a worker has served: its web server, its pods' DNS and Services, its proxy, and the database.
    pub(crate) async fn worker_serves(&self, worker: &str, has_proxy: bool, since: Instant) -> Result<()> {
        let has_answered = self.answers.lock().get(worker).is_some_and(|last| *last >= since);
        ensure!(has_answered, "the web server on {worker} does not respond through the LoadBalancer");
        let mut loads =
            self.loads.iter().filter(|load| load.way == Way::Database || load.from.as_deref() == Some(worker));
        loads.try_for_each(|load| load.was_served(since))?;
        if has_proxy {
            // The Ingress' address may have moved to another worker's proxy.
            let proxy = self.census.find(Role::Proxy, worker).with_context(|| format!("no proxy runs on {worker}"))?;
            let request = async { requests::web(Inside::of(proxy).await?.tcp, Ipv4Addr::LOCALHOST.into()).await };
            let response = timeout(REQUEST_TIMEOUT, request).await.context("no response").flatten();
            response.with_context(|| format!("the proxy on {worker} does not serve"))?;
        }
        Ok(())
    }

    /// Since then, every client has been served for a while without a failure.
    pub(crate) fn are_steady(&self, since: Instant) -> Result<()> {
        self.loads.iter().try_for_each(|load| load.is_steady(since))
    }

    /// Waits until every agent follows the API again, all pods are ready, and the clients are served steadily after `since`.
    pub(crate) async fn settle(&self, session: &Session, since: Instant) -> Result<()> {
        let round = jiff::Timestamp::now().as_millisecond();
        let markers =
            || self.cluster.workers().map(|host| (format!("{PREFIX}marker-{round}-{}", host.name), &host.name));
        for (name, worker) in markers() {
            session.create("pods", &manifests::marker(&name, worker)).await?;
        }
        for (name, worker) in markers() {
            let path = session.path("pods", &name);
            until(async || {
                let has_run = Pod::of(&session.read(&path).await?).status().phase() == "Succeeded";
                has_run.then_some(()).with_context(|| format!("the agent of {worker} starts no new pod"))
            })
            .await?;
            session.delete(&path).await?;
        }
        until(async || self.are_ready(session).await.and_then(|()| self.are_steady(since))).await
    }

    /// Replaces the pods of a role whose containers have restarted: their next crash would wait out a back-off of 10 s or more.
    pub(crate) async fn refresh(&self, session: &Session, role: Role) -> Result<()> {
        for pod in &pods(session, role).await? {
            let pod = Pod::of(pod);
            if pod.status().container_statuses().first().is_none_or(|container| container.restart_count() != 0) {
                self.census.hit(role, pod.spec().node_name());
                let path = format!("/api/v1/namespaces/{}/pods/{}", pod.metadata().namespace(), pod.metadata().name());
                session.delete(&path).await?;
                until(async || self.are_ready(session).await).await?;
                let since = Instant::now();
                until(async || self.are_steady(since)).await?;
            }
        }
        Ok(())
    }

    /// Deletes the singleton's pod by force, as an operator does whose `worker` is off, and gives the worker of its successor.
    pub(crate) async fn replace_singleton(&self, session: &Session, worker: &str) -> Result<String> {
        let name = Role::Singleton.name();
        let set = session.path("statefulsets", name);
        session.ask(Method::PATCH, &set, manifests::away_from(worker).to_string()).await?;
        until(async || {
            let set = session.read(&set).await?;
            let set = StatefulSet::of(&set);
            let is_seen = set.status().observed_generation() == set.metadata().generation();
            is_seen.then_some(()).with_context(|| format!("the change of {name} is not observed"))
        })
        .await?;
        let pod = format!("{}/{name}-0?gracePeriodSeconds=0", session.collection("pods"));
        session.delete(&pod).await?;
        let elsewhere = || self.hosts_of(Role::Singleton).into_iter().find(|host| host != worker);
        until(async || elsewhere().with_context(|| format!("{name}-0 is not replaced"))).await
    }

    /// Ends the clients, and reads the database.
    pub(crate) async fn finish(self) -> Observed {
        let requests = self.loads.into_iter().map(Load::finish).collect();
        let acknowledged = self.acknowledged.lock().clone();
        let list = async || requests::http(TcpSocket::new_v4()?, self.addresses.database, Method::GET, "/").await;
        let stored = until(async || timeout(LIST_TIMEOUT, list()).await?).await.map_err(|error| format!("{error:#}"));
        // A record without its semicolon was torn by a crash.
        let stored = stored.map(|text| text.lines().filter_map(|line| line.strip_suffix(';')?.parse().ok()).collect());
        block_in_place(|| self.census.look());
        Observed { requests, lives: self.census.lives(), acknowledged, stored }
    }

    async fn are_ready(&self, session: &Session) -> Result<()> {
        for role in Role::OWN.into_iter().chain([Role::Proxy]) {
            let pods = pods(session, role).await?;
            let wanted = if matches!(role, Role::Web | Role::Client) { self.cluster.workers().count() } else { 1 };
            ensure!(pods.len() >= wanted, "{} has {} of {wanted} pods", role.name(), pods.len());
            pods.iter().map(Pod::of).try_for_each(check_ready)?;
        }
        Ok(())
    }
}

fn check_ready(pod: Pod<'_>) -> Result<()> {
    let metadata = pod.metadata();
    let conditions = pod.status().conditions();
    let is_ready = conditions.iter().any(|condition| condition.type_() == "Ready" && condition.status() == "True")
        && !metadata.deletion_timestamp().is_set();
    let evidence = pod.status().container_statuses().first().map_or(*conditions, |container| *container.state());
    ensure!(is_ready, "the pod {:?} is not ready: {}", metadata.name(), evidence.to_json());
    Ok(())
}

async fn pods(session: &Session, role: Role) -> Result<Vec<Value>> {
    let (namespace, label) =
        if role == Role::Proxy { ("kube-system", "kontiki.io%2Fproxy") } else { (&*session.place.namespace, LABEL) };
    let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={label}%3D{}", role.name());
    Ok(UnstructuredList::of(&session.read(&path).await?).items().iter().map(|pod| pod.to_json()).collect())
}

/// The IPv4 address of a Service or an Ingress, once it has one.
async fn address(session: &Session, plural: &str, role: Role) -> Result<IpAddr> {
    let path = session.path(plural, role.name());
    until(async || {
        let object = session.read(&path).await?;
        let status = Service::like(&object).status();
        let address = status.load_balancer().ingress().iter().find_map(|entry| entry.ip().parse::<Ipv4Addr>().ok());
        address.map(IpAddr::from).with_context(|| format!("{path} has no address: {}", status.to_json()))
    })
    .await
}

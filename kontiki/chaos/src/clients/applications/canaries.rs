//! The clients of `--faults harmless`: open connections and running pods, whose loss shows that a false alarm has done harm.
//!
//! They record every [`Loss`]. The oracles decide which losses a fault may cause.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{
    UnstructuredList, View as _,
    core::v1::{Namespace, Node},
};
use futures_util::FutureExt;
use http::Method;
use kontiki_access::{
    cluster::Cluster,
    objects::{self, Containers},
};
use kontiki_host::process::Process;
use kontiki_local_cluster::down::in_pods_of;
use parking_lot::Mutex;
use tokio::{
    task::{block_in_place, spawn_blocking},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;

use self::connections::Connections;
use super::{census::words, check_ready};
use crate::{
    clients::{session::Session, traffic::until},
    faults::{POD_VARIABLE, pods::Pod},
};

mod connections;
mod manifests;

/// A fault is watched for this long after it is healed, because a false verdict may come late.
const AFTERMATH: Duration = Duration::from_secs(5);
/// The pause between two counts of the volumes' writers.
const WRITERS_PERIOD: Duration = Duration::from_millis(500);
/// The taints that a node gets when it seems to have failed.
const FAILURE_TAINTS: [&str; 2] = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];

/// What was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// A TCP connection was reset or closed.
    Connection,
    /// A UDP flow that had had a response moved to another endpoint.
    UdpFlow,
    /// An exec session ended.
    Exec,
    /// A request on a new connection failed.
    Request,
    /// A pod that could run elsewhere was evicted or restarted.
    MovablePod,
    /// A pod that can run only on its machine was evicted or restarted.
    TiedPod,
    /// Two containers with the same claim ran at once.
    SecondWriter,
    /// A taint, a node that is not Ready or an unready pod remained.
    Leftover,
}

/// One observation of harm.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub(crate) harm: Harm,
    pub(crate) at: Instant,
    /// The machine of a pod, or those of a connection's client and server. The server of an exec session is a master.
    pub(crate) hosts: Vec<String>,
    pub(crate) description: String,
}

/// The losses so far.
#[derive(Clone, Default)]
struct Losses(Arc<Mutex<Vec<Loss>>>);

impl Losses {
    fn record(&self, harm: Harm, hosts: Vec<String>, description: String) {
        self.0.lock().push(Loss { harm, at: Instant::now(), hosts, description });
    }
}

/// The running canaries.
pub(crate) struct Canaries {
    connections: Connections,
    /// The containers of the run's pods before the current fault.
    containers: Mutex<BTreeMap<String, Containers>>,
    losses: Losses,
    _counting_writers: AbortOnDropHandle<()>,
}

impl Canaries {
    /// Creates their pods in the run's namespace, and waits until every connection is open.
    pub(crate) async fn start(session: &Session, cluster: &Cluster) -> Result<Self> {
        let namespace = session.read(&format!("/api/v1/namespaces/{}", session.place.namespace)).await?;
        for (plural, object) in manifests::all(cluster, Namespace::of(&namespace)) {
            let path = match plural {
                "persistentvolumes" => format!("/api/v1/{plural}"),
                _ => session.collection(plural),
            };
            session.ask(Method::POST, &path, object.to_string()).await?;
        }
        until(async || is_whole(session, cluster).await).await?;

        let losses = Losses::default();
        let connections = Connections::open(session, cluster, &losses).await?;
        connections.respond_after(Instant::now()).await?;
        losses.0.lock().clear();

        let counting = count_writers(cluster.clone(), session.place.namespace.clone(), losses.clone());
        let _counting_writers = AbortOnDropHandle::new(tokio::spawn(FutureExt::boxed(counting)));
        Ok(Self { connections, containers: Mutex::new(session.containers().await?), losses, _counting_writers })
    }

    /// Waits until nothing is left of a fault and every connection works, and records the pods that have changed.
    pub(crate) async fn settle(&self, session: &Session, cluster: &Cluster, healed: Instant) -> Result<()> {
        self.connections.respond_after(healed + AFTERMATH).await?;
        if let Err(leftover) = crate::api::until(async || is_whole(session, cluster).await).await {
            self.losses.record(Harm::Leftover, Vec::new(), format!("{leftover:#}"));
        }

        let after = session.containers().await?;
        let before = std::mem::replace(&mut *self.containers.lock(), after.clone());
        for (pod, containers) in before.into_iter().filter(|(pod, containers)| after.get(pod) != Some(containers)) {
            let Some(name) = pod.strip_prefix(&format!("{}/", session.place.namespace)) else { continue };
            let harm = if manifests::is_tied(name) { Harm::TiedPod } else { Harm::MovablePod };
            let change = if after.contains_key(&pod) { "restarted" } else { "evicted" };
            self.losses.record(harm, vec![containers.node], format!("the pod {name} was {change}"));
        }
        Ok(())
    }

    /// Closes the connections, and returns the losses in the order in which they were seen.
    pub(crate) fn finish(self) -> Vec<Loss> {
        self.losses.0.lock().clone()
    }
}

/// Fails unless all nodes are Ready and free of failure taints, and all of the run's pods exist and are ready.
async fn is_whole(session: &Session, cluster: &Cluster) -> Result<()> {
    let nodes = session.read("/api/v1/nodes").await?;
    for node in UnstructuredList::of(&nodes).items().iter().map(|node| node.to_json()) {
        let objects::Node { name, ready, .. } = objects::node(&node);
        ensure!(ready, "the node {name} is not Ready");
        for key in Node::of(&node).spec().taints().iter().map(|taint| taint.key()) {
            ensure!(!FAILURE_TAINTS.contains(&key), "the node {name} has the taint {key}");
        }
    }

    let pods = Pod::list(&session.kube, Some(&session.place.namespace)).await?;
    for name in cluster.workers().flat_map(|host| manifests::workloads(&host.name)) {
        let exists = pods.iter().any(|pod| pod.view().metadata().name().starts_with(&name));
        ensure!(exists, "{name} has no pod");
    }
    pods.iter().map(Pod::view).try_for_each(check_ready)
}

/// The process of a machine's echo pod, in whose network namespace the connections begin and end.
async fn echo_process(session: &Session, cluster: &Cluster, host: &str) -> Result<Process> {
    let pod = session.read(&session.path("pods", &manifests::echo(host))).await?;
    let pod: Pod = serde_json::from_value(pod)?;
    block_in_place(|| pod.processes(cluster, &[])).pop().with_context(|| format!("{} does not run", pod.name()))
}

/// Records each claim that two containers have at once. It reads the hosts' cgroups, so it also sees a machine that is cut off.
async fn count_writers(cluster: Cluster, namespace: String, losses: Losses) {
    loop {
        let count = {
            let cluster = cluster.clone();
            let namespace = namespace.clone();
            move || writers(&cluster, &namespace)
        };
        for (claim, hosts) in spawn_blocking(count).await.unwrap_or_default() {
            if hosts.len() > 1 {
                let description = format!("the claim {claim} had writers on {}", hosts.join(" and "));
                losses.record(Harm::SecondWriter, hosts, description);
            }
        }
        sleep(WRITERS_PERIOD).await;
    }
}

/// The hosts of each claim's running containers, by the claim's name.
fn writers(cluster: &Cluster, namespace: &str) -> BTreeMap<String, Vec<String>> {
    let prefix = format!("{POD_VARIABLE}={namespace}/claim/");
    let mut found = Vec::new();
    for host in cluster.workers() {
        for process in in_pods_of(cluster, &host.name) {
            let variables = words(process, "environ");
            let claim = variables.iter().find_map(|variable| variable.strip_prefix(&prefix));
            found.extend(claim.map(|claim| (claim.to_owned(), &host.name, process)));
        }
    }

    // They are checked after the search, so that a container and its successor never seem to run together.
    let mut writers = BTreeMap::<String, Vec<String>>::new();
    for (claim, host, _) in found.into_iter().filter(|(.., process)| process.is_alive()) {
        writers.entry(claim).or_default().push(host.clone());
    }
    writers
}

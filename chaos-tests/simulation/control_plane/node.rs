//! Simulated nodes: an agent's API calls, without containers. They run the real service proxy up to the packet filter.

pub(crate) mod observer;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use apiserver::UserInfo;
use client::{Cache, HttpSource, Key, Resource, Selection, WorkQueue};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    client::{Answer, Client},
    container_history::Lives,
    master::Masters,
    routes::{Routes, address_of},
    team::{SEAT, SEATS_PER_NODE},
};
use crate::{cluster::Cluster, network::Place, rng::Rng};
use apimachinery::{back_off::BackOff, env::Env};
use kontiki_api::{
    fence, heartbeat,
    node_identity::{NODE_PREFIX, NODES},
};
use node_agent_network::service_proxy::{Destinations, observe_services};
use observer::{Observer, Reporting};

/// Nodes are at places beyond all members, clients and watchers.
pub(crate) const FIRST_NODE: Place = 3000;
const PODS: Resource = Resource::new("", "v1", "pods");
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Between two renewals of the lease, in simulated time as everything here.
const RENEWAL: Duration = Duration::from_secs(2);
/// What the lease says of itself.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(8);
/// Before a request that failed is tried again.
const PAUSE: Duration = Duration::from_millis(500);

/// When each acknowledged renewal was sent, and when it was acknowledged.
type Renewals = Arc<Mutex<BTreeMap<Place, Vec<(Instant, Instant)>>>>;

/// All nodes. Clones are the same ones.
#[derive(Clone)]
pub(crate) struct Nodes {
    cluster: Cluster,
    masters: Masters,
    rng: Rng,
    /// Ends the agent of each node.
    alive: Arc<Mutex<BTreeMap<Place, CancellationToken>>>,
    /// The nodes whose machines run, with or without an agent.
    powered: Arc<Mutex<BTreeSet<Place>>>,
    /// How the agents report on each other, if they do.
    reporting: Option<Reporting>,
    lives: Lives,
    routes: Routes,
    renewals: Renewals,
}

impl Nodes {
    pub(crate) fn new(cluster: &Cluster, masters: &Masters, rng: Rng) -> Self {
        Self {
            cluster: cluster.clone(),
            masters: masters.clone(),
            rng,
            alive: Arc::default(),
            powered: Arc::default(),
            reporting: None,
            lives: Lives::default(),
            routes: Routes::default(),
            renewals: Arc::default(),
        }
    }

    /// The same, with agents that observe each other and renew their Leases at the product's pace.
    pub(crate) fn observing(self, reporting: Reporting) -> Self {
        Self { reporting: Some(reporting), ..self }
    }

    /// Starts a node that is down, or its stopped agent.
    pub(crate) fn start(&self, place: Place) {
        self.power_on(place);
        let mut alive = self.alive.lock();
        if alive.get(&place).is_some_and(|alive| !alive.is_cancelled()) {
            return;
        }
        let token = CancellationToken::new();
        alive.insert(place, token.clone());
        let name = name(place);
        let user = format!("{NODE_PREFIX}{name}");
        let mut client =
            Client::new(&self.cluster, self.rng.fork(), place, UserInfo::new(&*user, [NODES]), "kontiki-agent");
        if let Some(https) = &self.masters.https {
            client = client.through(https.connect(&self.cluster.net, place, &user, NODES));
        }
        let observer = self.reporting.map(|reporting| Observer::new(self.clone(), place, reporting));
        if observer.is_some() {
            client = client.rotating();
        }

        let env = self.masters.env(place);
        let (lives, routes, rng) = (self.lives.clone(), self.routes.clone(), self.rng.fork());
        let agent = Agent { name, place, client, env, lives, routes, renewals: self.renewals.clone(), rng, observer };
        tokio::spawn(token.run_until_cancelled_owned(agent.run()));
    }

    /// Boots a node's machine without starting its agent.
    pub(crate) fn power_on(&self, place: Place) {
        self.powered.lock().insert(place);
    }

    /// Stops a node's agent. Its machine and its pods keep running.
    pub(crate) fn stop_agent(&self, place: Place) {
        if let Some(alive) = self.alive.lock().get(&place) {
            alive.cancel();
        }
    }

    /// A node dies with everything on it.
    pub(crate) fn kill(&self, place: Place) {
        self.stop_agent(place);
        self.powered.lock().remove(&place);
        self.lives.end(place, |_| true);
        self.routes.lead(place, Destinations::new());
    }

    /// What lived on them.
    pub(crate) fn lives(&self) -> &Lives {
        &self.lives
    }

    /// Where their connections went.
    pub(crate) fn routes(&self) -> &Routes {
        &self.routes
    }

    /// When a node sent each of its acknowledged renewals, and when that was acknowledged.
    pub(crate) fn renewals(&self, place: Place) -> Vec<(Instant, Instant)> {
        self.renewals.lock().get(&place).cloned().unwrap_or_default()
    }

    /// Where there are nodes.
    pub(crate) fn places(&self) -> Vec<Place> {
        self.alive.lock().keys().copied().collect()
    }
}

fn name(place: Place) -> String {
    format!("n{}", place - FIRST_NODE)
}

struct Agent {
    name: String,
    place: Place,
    client: Client,
    env: Env,
    lives: Lives,
    routes: Routes,
    renewals: Renewals,
    rng: Rng,
    observer: Option<Observer>,
}

impl Agent {
    async fn run(self) {
        while !self.register().await {
            tokio::time::sleep(PAUSE).await;
        }
        if let Some(observer) = &self.observer {
            tokio::join!(observer.probe(), observer.keep_reporting(&self), self.keep_ready(), self.tend_all());
        } else {
            tokio::join!(self.stay(), self.tend_all(), self.route());
        }
    }

    /// Follows Services.
    async fn route(&self) {
        let tell = |to| self.routes.lead(self.place, to);
        observe_services(self.client.kube(), &self.name, address_of(self.place), tell).await;
    }

    async fn register(&self) -> bool {
        let node = json!({"metadata": {"name": self.name, "labels": {"kubernetes.io/hostname": self.name}}});
        let made = self.client.send(Method::POST, "/api/v1/nodes", Some(&node)).await;
        let there = matches!(made, Answer::Done(_) | Answer::Refused(409, _));
        there && self.post_status().await && self.renew().await
    }

    async fn post_status(&self) -> bool {
        let amounts = json!({"cpu": "8", "memory": "8Gi", "pods": "110", SEAT: SEATS_PER_NODE.to_string()});
        let now = apimachinery::time::format(self.env.now());
        let conditions: Vec<Value> = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"]
            .iter()
            .map(|kind| json!({"type": kind, "status": if *kind == "Ready" { "True" } else { "False" }, "lastTransitionTime": now}))
            .collect();
        let status = json!({"status": {"capacity": amounts, "allocatable": amounts, "conditions": conditions}});
        let path = format!("/api/v1/nodes/{}/status", self.name);
        matches!(self.client.send(Method::PATCH, &path, Some(&status)).await, Answer::Done(_))
    }

    async fn renew(&self) -> bool {
        let sent = Instant::now();
        let now = apimachinery::time::format_micro(self.env.now());
        let mut lease = json!({
            "metadata": {"name": self.name, "annotations": {fence::HEARTBEAT_ANNOTATION: now}},
            "spec": {"holderIdentity": self.name, "leaseDurationSeconds": LEASE_DURATION.as_secs(), "renewTime": now},
        });
        if let Some(observer) = &self.observer {
            observer.annotate(&mut lease);
        }

        let path = format!("{LEASES}/{}?{}", self.name, heartbeat::QUERY);
        let answer = match self.client.send(Method::PATCH, &path, Some(&lease)).await {
            Answer::Refused(404, _) => self.client.send(Method::POST, LEASES, Some(&lease)).await,
            answer => answer,
        };
        let is_renewed = matches!(answer, Answer::Done(_));
        if is_renewed {
            self.renewals.lock().entry(self.place).or_default().push((sent, Instant::now()));
        }
        is_renewed
    }

    /// Renews the lease, and says again that the node is ready when the masters take it for something else.
    async fn stay(&self) {
        loop {
            let renewed = self.renew().await;
            self.correct_status().await;
            tokio::time::sleep(if renewed { RENEWAL } else { PAUSE }).await;
        }
    }

    /// Corrects the node's status, without holding up any renewal.
    async fn keep_ready(&self) {
        loop {
            self.correct_status().await;
            tokio::time::sleep(RENEWAL).await;
        }
    }

    /// Reports the node as ready if the masters have changed that. The caller tries again after a failure.
    async fn correct_status(&self) {
        let path = format!("/api/v1/nodes/{}", self.name);
        if let Answer::Done(node) = self.client.send(Method::GET, &path, None).await
            && !has_ready_condition(&node)
        {
            self.post_status().await;
        }
    }

    /// Starts and ends the pods that are bound to the node.
    async fn tend_all(&self) {
        let fields = format!("spec.nodeName={}", self.name);
        let cache = Cache::new(Selection::all(PODS).with_fields(fields), |_| ());
        let queue = WorkQueue::new(BackOff { first: Duration::from_millis(100), most: Duration::from_secs(2) });
        let wake = queue.clone();
        let _subscription = cache.subscribe(move |change| wake.add(change.key.clone()));
        let source = HttpSource::new(self.client.kube()).with_env(self.env.clone());
        let work = async {
            loop {
                let key = queue.get().await;
                if let Some(entry) = cache.get(&key) {
                    tokio::time::sleep(self.rng.millis(5..150)).await;
                    let pod: Value = serde_json::from_slice(entry.object.json()).expect("a pod");
                    if self.tend(&key, &pod).await {
                        queue.forget(&key);
                    } else {
                        queue.add_rate_limited(key.clone());
                    }
                } else {
                    let name = key.to_string();
                    self.lives.end(self.place, |life| life.pod == name);
                }
                queue.done(&key);
            }
        };
        tokio::join!(cache.clone().run(Arc::new(source), CancellationToken::new()), work,);
    }

    async fn tend(&self, key: &Key, pod: &Value) -> bool {
        let path = format!("/api/v1/namespaces/{}/pods/{}", key.namespace, key.name);
        let uid = &pod["metadata"]["uid"];
        // What the API is told of has happened before.
        let answer = if !pod["metadata"]["deletionTimestamp"].is_null() {
            self.lives.end(self.place, |life| *uid == *life.uid);
            let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
            self.client.send(Method::DELETE, &path, Some(&options)).await
        } else {
            let address = self.lives.begin(self.place, &key.to_string(), uid.as_str().unwrap_or_default());
            if is_ready(pod) && pod["status"]["podIP"] == address.to_string() {
                return true;
            }
            let now = apimachinery::time::format(self.env.now());
            let condition = |kind: &str| json!({"type": kind, "status": "True", "lastTransitionTime": now});
            let conditions: Vec<Value> =
                ["PodScheduled", "Initialized", "ContainersReady", "Ready"].map(condition).into();
            let status = json!({
                "phase": "Running", "conditions": conditions, "hostIP": address_of(self.place),
                "podIP": address, "podIPs": [{"ip": address}],
            });
            let status = json!({"metadata": {"uid": uid}, "status": status});
            self.client.send(Method::PATCH, &format!("{path}/status"), Some(&status)).await
        };
        // Gone, or another one by now: the cache will say so.
        matches!(answer, Answer::Done(_) | Answer::Refused(404 | 409, _))
    }
}

/// Whether a pod runs and says that it is ready.
pub(crate) fn is_ready(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running" && has_ready_condition(pod)
}

/// Whether the condition Ready of a node or a pod is true.
pub(crate) fn has_ready_condition(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

//! One cluster under a series of cuts: three masters, three nodes with a pod each, and a user.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use apiserver::{MASTERS, UserInfo};
use client::masters::Health;
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{
    Bug, Direction, Group, Scope,
    oracles::{AFTER_HEALING, Objects, Seen},
};
use crate::{
    cluster::{Cluster, Settings},
    control_plane::{
        FIRST_WATCHER, LIMITS, NODES,
        client::{Answer, Client, LONG_TIMEOUT},
        https::Https,
        master::{Masters, address_of},
        node::{FIRST_NODE, Nodes, is_ready},
        until_ready,
        workload::{FIRST_USER, PORT, TARGET_PORT},
    },
    network::{Place, RETRANSMIT_FIRST},
    rng::Rng,
    run::{in_simulated_time, within},
    seeds::is_slow,
};

/// Longer than a node may be silent (8 s) and its pods tolerate that (4 s).
const LASTS: Duration = Duration::from_secs(15);
/// In `make test`, all cuts of a run but the first: long enough to show that the user and every agent were served during it.
const LASTS_BRIEFLY: Duration = Duration::from_millis(3500);
const SETTLE: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);
/// Between two successful commands.
const PAUSE: Duration = Duration::from_millis(500);
const NAMESPACE: &str = "/api/v1/namespaces/default";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";

/// Makes the cut in each direction, and returns the user's longest wait at each. An error has one line for each oracle that fails.
pub(super) fn run(
    seed: u64,
    scope: Scope,
    directions: &[Direction],
    bug: Option<Bug>,
) -> Result<Vec<Duration>, String> {
    in_simulated_time(seed, false, async {
        let rng = Rng::new(seed);
        let https = Https::new(bug == Some(Bug::ReadyWithoutQuorum));
        let masters = Masters::new(&rng, None).serving(https.clone());
        let settings = Settings { members: 3, limits: LIMITS, injected_bug: None, tenant: Some(masters.tenant()) };
        let cluster = Cluster::create(&rng, settings).await;
        let _closing = cluster.net.closing();
        until_ready(&cluster, &rng).await?;
        let client = |place| Client::new(&cluster, rng.fork(), place, UserInfo::new("user", [MASTERS]), "kubectl");
        let balancer = https.connect(&cluster.net, FIRST_USER, "user", MASTERS);
        let user = client(FIRST_USER).with_timeout(LONG_TIMEOUT).through(balancer);
        let (inspector, nodes) = (client(FIRST_WATCHER), Nodes::new(&cluster, &masters, rng.fork()));
        let scenario = Scenario { cluster, https, nodes, user, inspector, scope, bug };
        scenario.start_pods().await?;
        let mut waits = Vec::new();
        for direction in directions {
            for victims in scenario.victims() {
                let seen = scenario.cut(&victims, *direction, waits.len()).await?;
                let violations = seen.violations();
                if !violations.is_empty() {
                    return Err(format!("{}\nat {scope:?}, {direction:?}, masters {victims:?}", violations.join("\n")));
                }
                waits.push(seen.longest_wait());
            }
        }
        Ok(waits)
    })
}

struct Scenario {
    cluster: Cluster,
    https: Https,
    nodes: Nodes,
    user: Client,
    /// Is never cut.
    inspector: Client,
    scope: Scope,
    bug: Option<Bug>,
}

impl Scenario {
    async fn start_pods(&self) -> Result<(), String> {
        (0..NODES).for_each(|node| self.nodes.start(FIRST_NODE + node));
        within(SETTLE, POLL, async || {
            let ready = self.objects().await.ready;
            if ready.len() as u64 == NODES { Ok(()) } else { Err(format!("only these nodes are Ready: {ready:?}")) }
        })
        .await?;

        // Only a pod that something would replace can be evicted.
        let selector = json!({"matchLabels": {"app": "web"}});
        let one_per_node = json!([{"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}]);
        let spec = json!({
            "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": one_per_node}},
            "containers": [{"name": "c", "image": "v1"}],
        });
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": spec});
        let set = json!({"metadata": {"name": "web"}, "spec": {"replicas": NODES, "selector": selector, "template": template}});
        within(SETTLE, POLL, async || match self.inspector.send(Method::POST, REPLICA_SETS, Some(&set)).await {
            Answer::Done(_) => Ok(()),
            other => Err(format!("the ReplicaSet is not created: {other:?}")),
        })
        .await?;

        within(SETTLE, POLL, async || {
            let ready = self.list("pods").await.iter().filter(|pod| is_ready(pod)).count();
            if ready as u64 == NODES { Ok(()) } else { Err(format!("only {ready} pods are ready")) }
        })
        .await
    }

    /// The masters that are hit at once, turn by turn. The leader is first, so that both a leader and a follower are hit.
    fn victims(&self) -> Vec<Vec<Place>> {
        let (mut masters, leader) = (self.cluster.places(), self.cluster.leader());
        if let Scope::AllMasters(_) = self.scope {
            return vec![masters];
        }
        masters.sort_by_key(|master| Some(*master) != leader);
        masters.into_iter().map(|master| vec![master]).collect()
    }

    async fn cut(&self, victims: &[Place], direction: Direction, number: usize) -> Result<Seen, String> {
        let net = &self.cluster.net;
        let groups = match self.scope {
            Scope::EachMaster(groups) => {
                self.steer(victims[0]).await?;
                groups.to_vec()
            }
            Scope::AllMasters(group) => vec![group],
        };
        let before = self.objects().await;
        let cut = |group: Group| {
            let links = victims.iter().flat_map(|victim| direction.cut(net, *victim, &self.members_of(group)));
            let links: Vec<_> = links.collect();
            (group, net.held(&links), links)
        };
        let cuts: Vec<_> = groups.iter().copied().map(cut).collect();
        self.plant(victims[0]);
        let began = Instant::now();
        let lasts = if number == 0 || is_slow() { LASTS } else { LASTS_BRIEFLY };
        let healed = began + lasts;
        let heal = async {
            // Messages between masters need no acknowledgement here. TCP does, so under a one-way cut it stops sending in the
            // open direction too, at its first retransmission.
            if groups.contains(&Group::Masters) && self.bug != Some(Bug::CutIsNotMade) {
                sleep(RETRANSMIT_FIRST).await;
                Direction::Both.cut(net, victims[0], &self.cluster.places());
            }
            sleep_until(healed).await;
            self.evict_if_planted().await;
            net.heal();
        };
        let service = timeout_at(healed + AFTER_HEALING, self.service(format!("during-cut-{number}")));
        let ((), commands, service) = tokio::join!(heal, self.commands(healed), service);
        if self.scope == Scope::AllMasters(Group::Nodes) {
            // Nodes become Ready one by one, and the late ones must keep their pods.
            sleep(lasts).await;
        }
        let untouched = cuts.iter().filter(|(_, held, links)| net.held(links) == *held).map(|(group, ..)| *group);
        let (untouched, service, after) = (untouched.collect(), service.ok(), self.objects().await);
        Ok(Seen { scope: self.scope, began, healed, untouched, commands, service, before, after })
    }

    fn members_of(&self, group: Group) -> Vec<Place> {
        match group {
            Group::Clients => vec![FIRST_USER],
            Group::Nodes => self.nodes.places(),
            Group::Masters => self.cluster.places(),
        }
    }

    /// Cuts clients from all masters but one.
    fn confine(&self, clients: &[Place], to: Place) {
        for master in self.cluster.places().into_iter().filter(|master| *master != to) {
            Direction::In.cut(&self.cluster.net, master, clients);
        }
    }

    /// Makes the user and all agents prefer a master, while all masters are ready for them.
    async fn steer(&self, victim: Place) -> Result<(), String> {
        let clients = self.https.clients();
        let until_others_are = async |wanted: Health| {
            within(SETTLE, POLL, async || {
                for (place, masters) in &clients {
                    let list = masters.list();
                    let is_as_wanted = |(address, health): &(std::net::SocketAddr, Health)| {
                        *health == if address.ip() == address_of(victim) { Health::Ready } else { wanted }
                    };
                    let preferred = masters.pick(Instant::now()).await.ok().map(|choice| choice.address.ip());
                    if !list.iter().all(is_as_wanted) || preferred != Some(address_of(victim)) {
                        return Err(format!("client {place} does not prefer master {victim}: {list:?}"));
                    }
                }
                Ok(())
            })
            .await
        };
        self.confine(&clients.iter().map(|(place, _)| *place).collect::<Vec<_>>(), victim);
        until_others_are(Health::Dead).await?;
        self.cluster.net.heal();
        until_others_are(Health::Ready).await
    }

    fn plant(&self, victim: Place) {
        match self.bug {
            Some(Bug::ClientSticks) => self.confine(&[FIRST_USER], victim),
            Some(Bug::AgentSticks) => self.confine(&[FIRST_NODE], victim),
            Some(Bug::ClientGivesUp) => self.cluster.net.sever(FIRST_USER),
            Some(Bug::CutIsNotMade) => self.cluster.net.heal(),
            Some(Bug::ReadyWithoutQuorum | Bug::EvictInFullDisruption) | None => {}
        }
    }

    /// Deletes the pods of nodes that are not Ready, however many those are.
    async fn evict_if_planted(&self) {
        if self.bug == Some(Bug::EvictInFullDisruption) {
            let ready = self.objects().await.ready;
            for pod in self.list("pods").await {
                let name = pod["metadata"]["name"].as_str().unwrap_or_default();
                if !ready.contains_key(pod["spec"]["nodeName"].as_str().unwrap_or_default()) {
                    self.inspector.send(Method::DELETE, &format!("{NAMESPACE}/pods/{name}"), None).await;
                }
            }
        }
    }

    /// Runs a write and a read again and again, until they succeed after healing; returns when they succeeded.
    async fn commands(&self, healed: Instant) -> Vec<Instant> {
        let mut successes = Vec::new();
        let work = async {
            while successes.last().is_none_or(|last| *last < healed) {
                let patch = json!({"metadata": {"annotations": {"command": successes.len().to_string()}}});
                if matches!(self.user.send(Method::PATCH, NAMESPACE, Some(&patch)).await, Answer::Done(_))
                    && matches!(self.user.send(Method::GET, NAMESPACE, None).await, Answer::Done(_))
                {
                    successes.push(Instant::now());
                    sleep(PAUSE).await;
                } else {
                    sleep(POLL).await;
                }
            }
        };
        tokio::select! { () = work => {}, () = sleep_until(healed + AFTER_HEALING) => {} }
        successes
    }

    /// Creates a Service for all pods, and returns when every node routes it to them.
    async fn service(&self, name: String) -> Instant {
        let spec = json!({"selector": {"app": "web"}, "ports": [{"port": PORT, "targetPort": TARGET_PORT}]});
        let (service, path) = (json!({"metadata": {"name": name}, "spec": spec}), format!("{NAMESPACE}/services"));
        let frontend = loop {
            self.user.send(Method::POST, &path, Some(&service)).await;
            if let Answer::Done(found) = self.user.send(Method::GET, &format!("{path}/{name}"), None).await {
                let address: Option<Ipv4Addr> = found["spec"]["clusterIP"].as_str().and_then(|text| text.parse().ok());
                break SocketAddrV4::new(address.expect("a Service has a cluster IP"), PORT);
            }
            sleep(POLL).await;
        };
        loop {
            let routes = self.nodes.routes().now();
            let complete = routes.values().filter_map(|routes| routes.get(&frontend));
            if complete.filter(|pods| pods.len() as u64 == NODES).count() as u64 == NODES {
                return Instant::now();
            }
            sleep(POLL).await;
        }
    }

    async fn objects(&self) -> Objects {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let ready_since = |node: &Value| {
            let mut conditions = node["status"]["conditions"].as_array()?.iter();
            let ready = conditions.find(|condition| condition["type"] == "Ready" && condition["status"] == "True")?;
            Some((text(&node["metadata"]["name"]), text(&ready["lastTransitionTime"])))
        };
        let pods = self.list("pods").await;
        let live = pods.iter().map(|pod| &pod["metadata"]).filter(|pod| pod["deletionTimestamp"].is_null());
        Objects {
            ready: self.list("nodes").await.iter().filter_map(ready_since).collect(),
            pods: live.map(|pod| (text(&pod["name"]), text(&pod["uid"]))).collect(),
        }
    }

    async fn list(&self, resource: &str) -> Vec<Value> {
        let deadline = Instant::now() + SETTLE;
        loop {
            match self.inspector.send(Method::GET, &format!("/api/v1/{resource}"), None).await {
                Answer::Done(list) => return list["items"].as_array().cloned().unwrap_or_default(),
                other => assert!(Instant::now() < deadline, "{resource} cannot be listed: {other:?}"),
            }
            sleep(POLL).await;
        }
    }
}

//! One run: starts the cluster and its pods, injects the faults of a timeline, and waits for recovery.

use std::{collections::BTreeSet, time::Duration};

use apiserver::{MASTERS, UserInfo};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    Bug, Series,
    invariants::{Evidence, OUT_OF_SERVICE, RECOVERS, SETTLED_AFTER, is_lost, is_unmarked},
    timeline::{Fault, Host, MASTER_MACHINES, Machine, Timeline, ticks},
    workload::{self, CONTROLLED_PER_NODE, PODS},
};
use crate::{
    cluster::{Cluster, Crash, Settings},
    control_plane::{
        EVERYTHING, FIRST_WATCHER, LIMITS,
        client::{Answer, Client},
        master::Masters,
        node::{FIRST_NODE, Nodes, is_ready, observer::Reporting},
        object_history::ObjectHistory,
        until_ready,
    },
    network::Place,
    rng::Rng,
    run::{Leaders, in_simulated_time, observe, within},
    truth::Truth,
};

const NODES: &str = "/api/v1/nodes";
const RECOVERY: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_secs(1);
/// Agents report no node as missed before they have run for a grace period.
const WARM_UP: Duration = Duration::from_secs(10);

/// Returns the number of evicted pods. An error has one line for each violated invariant.
pub(super) fn run(seed: u64, series: Series, timeline: &Timeline, bug: Option<Bug>) -> Result<usize, String> {
    in_simulated_time(seed, false, async {
        let rng = Rng::new(seed);
        let masters = Masters::new(&rng, None);
        let masters = if bug == Some(Bug::LeaseAloneDecides) { masters } else { masters.with_default_times() };
        let settings =
            Settings { members: MASTER_MACHINES, limits: LIMITS, injected_bug: None, tenant: Some(masters.tenant()) };
        let cluster = Cluster::create(&rng, settings).await;
        let _closing = cluster.net.closing();

        let truth = Truth::default();
        tokio::spawn(observe(cluster.clone(), EVERYTHING, truth.clone(), Leaders::default(), CancellationToken::new()));
        until_ready(&cluster, &rng).await?;

        let reporting = match bug {
            Some(Bug::Reports(reporting)) => reporting,
            Some(Bug::LeaseAloneDecides) => Reporting::Never,
            _ => Reporting::Correct,
        };
        let nodes = Nodes::new(&cluster, &masters, rng.fork()).observing(reporting);
        let user =
            Client::new(&cluster, rng.fork(), FIRST_WATCHER, UserInfo::new("user", [MASTERS]), "kubectl").rotating();
        let scenario = Scenario { rng, cluster, nodes, user, timeline, bug };
        scenario.start().await?;

        let began = Instant::now();
        tokio::select! {
            () = scenario.inject(began) => {}
            () = scenario.run_planted_controller() => {}
        }
        if series == Series::Harmless {
            sleep(SETTLED_AFTER).await;
        }
        let recovered = scenario.until_healthy().await;

        let history = ObjectHistory::of(&truth.story());
        let evidence = Evidence { timeline, began, history, nodes: &scenario.nodes };
        let mut violations = scenario.cluster.failures();
        violations.extend(recovered.err().map(|why| format!("{RECOVERS}: {why}")));
        violations.extend(evidence.violations(series));
        if violations.is_empty() { Ok(evidence.evictions().count()) } else { Err(violations.join("\n")) }
    })
}

struct Scenario<'a> {
    rng: Rng,
    cluster: Cluster,
    nodes: Nodes,
    /// No fault cuts this client off.
    user: Client,
    timeline: &'a Timeline,
    bug: Option<Bug>,
}

impl Scenario<'_> {
    async fn start(&self) -> Result<(), String> {
        // Nodes do not renew in step.
        for machine in 0..self.timeline.machines {
            self.nodes.start(FIRST_NODE + machine);
            sleep(self.rng.millis(0..1500)).await;
        }
        sleep(WARM_UP).await;

        for (path, object) in (0..self.timeline.machines).flat_map(workload::objects) {
            within(RECOVERY, POLL, async || match self.user.send(Method::POST, path, Some(&object)).await {
                Answer::Done(_) => Ok(()),
                other => Err(format!("{object} is not created: {other:?}")),
            })
            .await?;
        }
        self.until_healthy().await
    }

    /// Makes the cluster follow the timeline to its end.
    async fn inject(&self, began: Instant) {
        let mut cuts = BTreeSet::new();
        for at in ticks(Duration::ZERO, self.timeline.end()) {
            sleep_until(began + at).await;
            for machine in 0..self.timeline.machines {
                self.switch(machine, at);
            }
            self.administer(at);

            // A master that starts clears its cuts, so they are made after that.
            sleep(Duration::from_millis(1)).await;
            self.rewire(&mut cuts, at);
        }
    }

    /// Starts and stops the processes of a machine.
    fn switch(&self, machine: Machine, at: Duration) {
        let node = FIRST_NODE + machine;
        let has_power = !self.timeline.has(machine, Fault::PowerCut, at);
        if !has_power {
            self.nodes.kill(node);
        } else if !self.timeline.has_agent(machine, at) {
            self.nodes.power_on(node);
            self.nodes.stop_agent(node);
        } else if self.bug != Some(Bug::AgentStaysDown) {
            self.nodes.start(node);
        }

        if machine < MASTER_MACHINES {
            let master = self.place(Host::Master(machine));
            if !has_power {
                self.cluster.crash(master, Crash::Power);
            } else if self.cluster.member(master).is_none() {
                let cluster = self.cluster.clone();
                tokio::spawn(async move { cluster.bring_back(master).await });
            }
        }
    }

    /// Cuts and mends links. `cuts` are those that the timeline has cut so far.
    fn rewire(&self, cuts: &mut BTreeSet<(Host, Host)>, at: Duration) {
        let net = &self.cluster.net;
        let links = self.timeline.hosts().flat_map(|from| self.timeline.hosts().map(move |to| (from, to)));
        for (from, to) in links.filter(|(from, to)| from != to) {
            if !self.timeline.are_linked(from, to, at) {
                cuts.insert((from, to));
                if !net.is_cut(self.place(from), self.place(to)) {
                    net.cut(self.place(from), self.place(to));
                }
            } else if cuts.remove(&(from, to)) {
                net.mend(self.place(from), self.place(to));
            }
        }
    }

    /// Runs the administrator's commands that are due.
    fn administer(&self, at: Duration) {
        for step in &self.timeline.steps {
            let begins = step.during.start == at;
            if step.fault == Fault::LeaderChanges && begins {
                self.change_leader();
            }
            if step.fault == Fault::OutOfService && (begins || step.during.end == at) {
                tokio::spawn(set_out_of_service(self.user.clone(), step.victims[0], begins));
            }
        }
    }

    fn change_leader(&self) {
        let Some(leader) = self.cluster.leader() else { return };
        let Some(store) = self.cluster.member(leader) else { return };
        let followers: Vec<Place> = self.cluster.places().into_iter().filter(|place| *place != leader).collect();
        let successor = *self.rng.pick(&followers);

        // Another fault may make this fail, which is part of the mix.
        tokio::spawn(async move { timeout(POLL, store.move_leader(successor)).await });
    }

    fn place(&self, host: Host) -> Place {
        match host {
            Host::Node(machine) => FIRST_NODE + machine,
            Host::Master(machine) => self.cluster.places()[usize::try_from(machine).unwrap_or_default()],
        }
    }

    /// Deletes pods of lost nodes until it is dropped, if such a bug is planted.
    async fn run_planted_controller(&self) {
        let removes = match self.bug {
            Some(Bug::RemoveWithoutEvidence) => true,
            Some(Bug::EvictEverything) => false,
            _ => return std::future::pending().await,
        };
        let options = if removes { json!({"gracePeriodSeconds": 0}) } else { json!({}) };

        loop {
            sleep(POLL).await;
            for node in self.list(NODES).await.iter().filter(|node| is_lost(node)) {
                for pod in self.list(&format!("{PODS}?fieldSelector=spec.nodeName%3D{}", name(node))).await {
                    if is_terminating(&pod) == removes {
                        self.user.send(Method::DELETE, &format!("{PODS}/{}", name(&pod)), Some(&options)).await;
                    }
                }
            }
        }
    }

    /// Waits until all nodes and pods are ready, and every set has its pod.
    async fn until_healthy(&self) -> Result<(), String> {
        within(RECOVERY, POLL, async || {
            let nodes = self.list(NODES).await;
            if let Some(node) = nodes.iter().find(|node| !is_unmarked(node)) {
                return Err(format!("{} is not ready, lost or tainted: {}", name(node), node["spec"]));
            }

            let pods = self.list(PODS).await;
            if let Some(pod) = pods.iter().find(|pod| !is_ready(pod) || is_terminating(pod)) {
                return Err(format!("{} is not ready, or Terminating: {}", name(pod), pod["status"]));
            }

            let controlled = pods.iter().filter(|pod| pod["metadata"]["ownerReferences"].is_array()).count() as u64;
            let is_complete = nodes.len() as u64 == self.timeline.machines
                && controlled == self.timeline.machines * CONTROLLED_PER_NODE;
            if is_complete { Ok(()) } else { Err(format!("{} nodes have {controlled} pods of sets", nodes.len())) }
        })
        .await
    }

    /// The objects at a path, or none if the request fails.
    async fn list(&self, path: &str) -> Vec<Value> {
        match self.user.send(Method::GET, path, None).await {
            Answer::Done(list) => list["items"].as_array().cloned().unwrap_or_default(),
            _ => Vec::new(),
        }
    }
}

/// Adds or removes the taint, and retries until that has succeeded.
async fn set_out_of_service(user: Client, machine: Machine, is_set: bool) {
    let path = format!("{NODES}/n{machine}");
    loop {
        if let Answer::Done(mut node) = user.send(Method::GET, &path, None).await {
            let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
            taints.retain(|taint| taint["key"] != OUT_OF_SERVICE);
            taints.extend(is_set.then(|| json!({"key": OUT_OF_SERVICE, "effect": "NoExecute"})));
            node["spec"]["taints"] = taints.into();
            if let Answer::Done(_) = user.send(Method::PUT, &path, Some(&node)).await {
                return;
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn is_terminating(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string()
}

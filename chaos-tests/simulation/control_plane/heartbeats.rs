//! Heartbeats in the leader's memory: they cost no log entry, nodes stay Ready while leaders change, and a fenced pod is removed
//! only after its fence has run out.

use std::{sync::Arc, time::Duration};

use apiserver::{MASTERS, UserInfo};
use http::Method;
use kontiki_api::fence;
use serde_json::{Value, json};
use store::{Store, env::InjectedBug};
use tokio::time::{Instant, sleep};

use super::{
    FIRST_WATCHER, LIMITS, NODES,
    client::{Answer, Client},
    master::Masters,
    node::{FIRST_NODE, LEASE_DURATION, Nodes, is_ready},
    object_history::ROOT,
    until_ready,
};
use crate::{
    cluster::{Cluster, Crash, Settings},
    network::Place,
    rng::Rng,
    run::{in_simulated_time, within},
    seeds::{is_slow, run_all},
};

const FENCE_HOLDS: &str = "a fenced pod is removed only after its fence has run out";
const POD: &str = "/api/v1/namespaces/default/pods/db-0";
const LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
/// Longer than the fence's timeout, so that the stored Lease alone would pass for that of a node whose pods are dead.
const UNSTORED: Duration = Duration::from_secs(32);

/// What happens to the leader when the node with the fenced pod loses the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Story {
    /// It is killed at about that time.
    Killed,
    /// It is cut off together with the node, which goes on sending to it.
    CutOffWithTheNode,
    /// It is paused with the node's last heartbeat on its way, and finds that when it has a successor.
    Paused,
    /// It hands over, and leads again later.
    LeadsAgain,
    /// It stays, and somebody reads the Lease long after the node's last heartbeat.
    Stays,
}

const STORIES: [Story; 5] = [Story::Killed, Story::CutOffWithTheNode, Story::Paused, Story::LeadsAgain, Story::Stays];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A new leader counts from the stored Lease.
    NewLeaderForgets,
    /// A leader acknowledges a heartbeat without asking whether it still leads.
    NoQuorum,
}

struct Scenario {
    rng: Rng,
    cluster: Cluster,
    nodes: Nodes,
    user: Client,
}

fn run(seed: u64, story: Story, bug: Option<Bug>) -> Result<(), String> {
    in_simulated_time(seed, bug.is_some(), async {
        let rng = Rng::new(seed);
        let forgotten = (bug == Some(Bug::NewLeaderForgets)).then(Arc::default);
        let masters = Masters::new(&rng, None).forgetting(forgotten.clone());
        let injected_bug = (bug == Some(Bug::NoQuorum)).then_some(InjectedBug::ReadWithoutQuorum);
        let settings = Settings { members: 3, limits: LIMITS, injected_bug, tenant: Some(masters.tenant()) };
        let cluster = Cluster::create(&rng, settings).await;
        let _closing = cluster.net.closing();
        until_ready(&cluster, &rng).await?;
        let user = Client::new(&cluster, rng.fork(), FIRST_WATCHER, UserInfo::new("user", [MASTERS]), "kubectl");
        let nodes = Nodes::new(&cluster, &masters, rng.fork());
        let scenario = Scenario { rng, cluster, nodes, user };
        scenario.start().await?;
        scenario.rest().await?;
        let others = scenario.other_nodes();
        if let Some(forgotten) = forgotten {
            forgotten.get_or_init(|| "n0");
        }
        let last_change = scenario.lose_the_node(story).await?;
        scenario.check_removal(last_change).await?;
        scenario.check_others(&others)
    })
}

impl Scenario {
    fn leader(&self) -> Result<(Place, Store), String> {
        let leader = self.cluster.leader().and_then(|place| Some((place, self.cluster.member(place)?)));
        leader.ok_or_else(|| "nobody leads".to_owned())
    }

    /// The revision of an object on the member that is furthest ahead; reading it through the API would have heartbeats stored.
    fn revision(&self, key: &str) -> Option<i64> {
        let views = self.cluster.places().into_iter().filter_map(|place| Some(self.cluster.member(place)?.view()));
        let row = views.max_by_key(store::View::revision)?.get(format!("{ROOT}{key}").as_bytes());
        row.map(|row| row.mod_revision)
    }

    fn other_nodes(&self) -> Vec<Option<i64>> {
        (1..NODES).map(|node| self.revision(&format!("nodes/n{node}"))).collect()
    }

    /// A node stays as it was, unless it has missed a whole grace period: these have no balancer, and may try a lost master twice.
    fn check_others(&self, before: &[Option<i64>]) -> Result<(), String> {
        let changed = (1..).zip(before.iter().zip(self.other_nodes())).filter(|(_, (before, now))| *before != now);
        for (node, _) in changed {
            let renewals = self.nodes.renewals(FIRST_NODE + node);
            let gap = renewals.windows(2).map(|pair| pair[1].1 - pair[0].0).max().unwrap_or_default();
            if gap < LEASE_DURATION {
                return Err(format!("n{node} was changed, although it renewed at least every {gap:?}"));
            }
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<Value, String> {
        match self.user.send(Method::GET, path, None).await {
            Answer::Done(object) => Ok(object),
            other => Err(format!("{path}: {other:?}")),
        }
    }

    /// Starts the nodes, and a fenced pod on the first.
    async fn start(&self) -> Result<(), String> {
        (0..NODES).for_each(|node| self.nodes.start(FIRST_NODE + node));
        within(LIMIT, POLL, async || {
            let is_silent = |node| self.nodes.renewals(FIRST_NODE + node).is_empty();
            if (0..NODES).any(is_silent) { Err("not all nodes have a Lease".to_owned()) } else { Ok(()) }
        })
        .await?;
        let pod = json!({
            "metadata": {"name": "db-0", "annotations": {fence::ANNOTATION: "true"}},
            "spec": {"nodeName": "n0", "containers": [{"name": "c", "image": "v1"}]},
        });
        within(LIMIT, POLL, async || {
            self.user.send(Method::POST, "/api/v1/namespaces/default/pods", Some(&pod)).await;
            if is_ready(&self.get(POD).await?) { Ok(()) } else { Err("the pod is not ready".to_owned()) }
        })
        .await
    }

    /// Lets the nodes renew for a while, which must write nothing.
    async fn rest(&self) -> Result<(), String> {
        let leases = || -> Vec<_> {
            (0..NODES)
                .map(|node| self.revision(&format!("coordination.k8s.io/leases/kube-node-lease/n{node}")))
                .collect()
        };
        let counts = || Ok::<_, String>((self.leader()?.1.status().last_index, self.nodes.renewals(FIRST_NODE).len()));
        sleep(Duration::from_secs(2)).await;
        let (stored, before) = (leases(), counts()?);
        sleep(UNSTORED + self.rng.millis(0..2000)).await;
        let after = counts()?;
        // The store's own checks make a few entries; each node alone has renewed more often.
        let (entries, renewals) = (after.0 - before.0, (after.1 - before.1) as u64);
        if leases() != stored || stored.contains(&None) || entries >= renewals {
            return Err(format!("{renewals} renewals a node made {entries} entries: {stored:?} became {:?}", leases()));
        }
        Ok(())
    }

    /// Returns when the last leader was elected, or the node was lost if that is later.
    async fn lose_the_node(&self, story: Story) -> Result<Instant, String> {
        let (net, (leader, store)) = (&self.cluster.net, self.leader()?);
        let others: Vec<Place> = self.cluster.places().into_iter().filter(|place| *place != leader).collect();
        let part = |one: Place| {
            for other in &others {
                net.cut(one, *other);
                net.cut(*other, one);
            }
        };
        match story {
            Story::Killed => {
                net.sever(FIRST_NODE);
                sleep(self.rng.millis(0..3000)).await;
                self.cluster.crash(leader, Crash::Process);
            }
            Story::CutOffWithTheNode => [leader, FIRST_NODE].into_iter().for_each(part),
            Story::Paused => {
                part(FIRST_NODE);
                self.cluster.pause(leader, self.rng.millis(1000..2800)).await;
                sleep(self.rng.millis(0..500)).await;
                net.sever(FIRST_NODE);
            }
            Story::LeadsAgain => {
                store.move_leader(others[0]).await.map_err(|error| error.to_string())?;
                sleep(self.rng.millis(9000..12_000)).await;
                net.sever(FIRST_NODE);
                store.move_leader(leader).await.map_err(|error| error.to_string())?;
            }
            Story::Stays => {
                net.sever(FIRST_NODE);
                let lost = Instant::now();
                sleep(Duration::from_secs(7)).await;
                self.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases").await?;
                return Ok(lost);
            }
        }
        Ok(Instant::now())
    }

    async fn check_removal(&self, last_change: Instant) -> Result<(), String> {
        let is_removed =
            async || self.revision("pods/default/db-0").map_or(Ok(()), |_| Err("the pod stays".to_owned()));
        within(LIMIT, POLL, is_removed).await?;
        let (removed, timeout) = (Instant::now() - POLL, fence::timeout(LEASE_DURATION));
        // A deadline that has passed is not extended.
        let deadline = self.nodes.renewals(FIRST_NODE).into_iter().fold(None, |deadline, (sent, acknowledged)| {
            deadline.filter(|deadline| *deadline < acknowledged).or(Some(sent + timeout))
        });
        let deadline = deadline.ok_or("the node has never renewed")?;
        if removed < deadline {
            return Err(format!("{FENCE_HOLDS}: it was removed {:?} earlier", deadline - removed));
        }
        // The controllers add 5 s to the timeout.
        match removed.saturating_duration_since(last_change + timeout) {
            late if late > Duration::from_secs(8) => Err(format!("the pod was removed {late:?} after the timeout")),
            _ => Ok(()),
        }
    }
}

#[test]
fn heartbeats_write_nothing_and_fences_hold_through_a_change_of_leader() {
    let seeds = STORIES.len() as u64 * if is_slow() { 10 } else { 1 };
    let (_, failure) = run_all(0..seeds, |seed| {
        let story = STORIES[usize::try_from(seed).unwrap_or_default() % STORIES.len()];
        run(seed, story, None).map_err(|why| format!("{story:?}: {why}"))
    });
    assert_eq!(failure, None);
}

#[test]
fn a_fence_fails_if_a_new_leader_forgets_heartbeats_or_a_deposed_one_acknowledges_them() {
    for (story, bug) in [(Story::Killed, Bug::NewLeaderForgets), (Story::CutOffWithTheNode, Bug::NoQuorum)] {
        let violated = run(1, story, Some(bug)).err().unwrap_or_default();
        assert!(violated.starts_with(FENCE_HOLDS), "{bug:?}: {violated:?}");
    }
}

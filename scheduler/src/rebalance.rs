//! Chooses replicas to evict from a node that has too many of them. It does no I/O.
//!
//! A pod is chosen only if a cycle, run as if the pod were gone, places it on a node with at least two replicas fewer. Every
//! such move lowers the sum of the squared counts, so the moves end. A workload for which one did not is left alone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::view::{View as _, apps::v1::StatefulSet};
use client::cache::Entry;
use client::decoders;
use k8s_openapi::api::core::v1::{PodSpec, Volume};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use crate::facts::{NodeFacts, PodInfo};
use crate::state::State;

/// `"false"` keeps a pod where it is, and `"true"` lets it move whatever its volumes.
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// A node gets pods once its taints have not changed for this long.
const STABLE_FOR: Duration = Duration::from_secs(20);
/// In one pass.
const WORKLOADS_MAX: usize = 32;
const MOVES_MAX: usize = 8;
/// The most crowded nodes of a workload that are tried.
const SOURCES_MAX: usize = 3;
/// After a move that did not help. It doubles with each further one.
const BACK_OFF: Duration = Duration::from_secs(600);

pub(crate) type CachedPod = Arc<Entry<Option<Arc<PodInfo>>>>;
/// The namespace and the uid of a controller.
type Owner = (Box<str>, Box<str>);

/// A pod to evict.
pub(crate) struct Move {
    pub(crate) pod: CachedPod,
    pub(crate) info: Arc<PodInfo>,
    /// Where its replacement is expected to go.
    pub(crate) target: Box<str>,
    owner: Owner,
    before: Shape,
}

#[derive(Clone, Copy)]
struct Shape {
    replicas: usize,
    /// The sum of the squares of each node's replicas.
    crowding: usize,
}

/// An eviction that has not been seen to help.
struct Evicted {
    before: Shape,
    at: Instant,
    back_off: Duration,
}

/// The pods of one controller.
#[derive(Default)]
struct Workload<'a> {
    by_node: BTreeMap<&'a str, Vec<(&'a CachedPod, &'a Arc<PodInfo>)>>,
    /// One of them is Terminating or has no node.
    is_changing: bool,
}

/// What a leader remembers from pass to pass.
#[derive(Default)]
pub(crate) struct Rebalancer {
    /// Since when each node has had its taints.
    nodes: BTreeMap<Box<str>, (Arc<NodeFacts>, Instant)>,
    evicted: BTreeMap<Owner, Evicted>,
    /// The next pass begins after this workload.
    cursor: Owner,
}

impl Rebalancer {
    /// At most one move for each workload and for each target, so that no two count on the same room.
    pub(crate) fn pass(
        &mut self,
        pods: &[CachedPod],
        state: &Mutex<State>,
        now: Instant,
        has_time: impl Fn() -> bool,
        seed: u64,
    ) -> Vec<Move> {
        let workloads = workloads(pods);
        self.evicted.retain(|(namespace, uid), evicted| {
            workloads.get(&(&**namespace, &**uid)).is_some_and(|workload| !workload.is_better_than(evicted.before))
        });
        self.observe_nodes(&state.lock(), now);
        let cursor = self.cursor.clone();
        let uneven = workloads.iter().filter(|(_, workload)| workload.is_uneven(self.nodes.len()));
        let (earlier, later): (Vec<_>, Vec<_>) = uneven.partition(|(owner, _)| **owner <= (&*cursor.0, &*cursor.1));
        let (mut moves, mut targets) = (Vec::new(), BTreeSet::new());
        for (&(namespace, uid), workload) in later.into_iter().chain(earlier).take(WORKLOADS_MAX) {
            let owner: Owner = (namespace.into(), uid.into());
            // Whoever loses a target to an earlier workload comes before that one in the next pass.
            if moves.is_empty() {
                self.cursor.clone_from(&owner);
            }
            if self.evicted.get(&owner).is_none_or(|it| now.saturating_duration_since(it.at) >= it.back_off) {
                let is_stable =
                    |it: &Move| self.nodes.get(&it.target).is_some_and(|(_, since)| now >= *since + STABLE_FOR);
                let found = workload.best_move(&owner, state, seed).filter(is_stable);
                moves.extend(found.filter(|it| targets.insert(it.target.clone())));
            }
            if moves.len() == MOVES_MAX || !has_time() {
                break;
            }
        }
        moves
    }

    /// The eviction was accepted, or may have been.
    pub(crate) fn evicted(&mut self, done: &Move, now: Instant) {
        let back_off = self.evicted.get(&done.owner).map_or(BACK_OFF, |last| last.back_off.saturating_mul(2));
        self.evicted.insert(done.owner.clone(), Evicted { before: done.before, at: now, back_off });
    }

    fn observe_nodes(&mut self, state: &State, now: Instant) {
        let all = state.snapshot.nodes().filter_map(|(_, info)| info.node.clone());
        let observed = all.map(|facts| {
            let known = self.nodes.get(&facts.name);
            let same = known.filter(|(old, _)| old.taints == facts.taints && old.unschedulable == facts.unschedulable);
            (facts.name.clone(), (facts, same.map_or(now, |(_, since)| *since)))
        });
        self.nodes = observed.collect();
    }
}

fn workloads(pods: &[CachedPod]) -> BTreeMap<(&str, &str), Workload<'_>> {
    let mut workloads = BTreeMap::<_, Workload<'_>>::new();
    for (pod, info) in pods.iter().filter_map(|pod| Some((pod, pod.projection.as_ref()?))) {
        let facts = &info.placed.facts;
        if let Some(owner) = facts.owner.as_deref().filter(|_| info.replica && !facts.finished) {
            let workload = workloads.entry((&*info.placed.namespace, owner)).or_default();
            workload.is_changing |= facts.deleting || facts.node.is_empty();
            workload.by_node.entry(&facts.node).or_default().push((pod, info));
        }
    }
    workloads
}

impl Workload<'_> {
    fn counts(&self) -> impl Iterator<Item = usize> {
        self.by_node.values().map(Vec::len)
    }

    fn shape(&self) -> Shape {
        Shape { replicas: self.counts().sum(), crowding: self.counts().map(|count| count * count).sum() }
    }

    fn is_better_than(&self, before: Shape) -> bool {
        let now = self.shape();
        !self.is_changing && now.replicas >= before.replicas && now.crowding < before.crowding
    }

    fn is_uneven(&self, nodes: usize) -> bool {
        let fewest = self.counts().min().filter(|_| self.by_node.len() >= nodes).unwrap_or_default();
        !self.is_changing && self.counts().any(|count| count > fewest + 1)
    }

    /// Tries the youngest pod of each of the most crowded nodes.
    fn best_move(&self, owner: &Owner, state: &Mutex<State>, seed: u64) -> Option<Move> {
        let mut sources: Vec<_> = self.by_node.values().filter(|pods| pods.len() > 1).collect();
        sources.sort_by_key(|pods| Reverse(pods.len()));
        sources.into_iter().take(SOURCES_MAX).find_map(|pods| {
            let &(pod, info) = pods.iter().max_by_key(|(_, info)| (info.started, &info.name))?;
            let spec = spec_of_replacement(pod)?;
            let target = state.lock().node_of_replacement(&pod.object, &spec, seed)?;
            let is_better = self.by_node.get(&*target).map_or(0, Vec::len) + 1 < pods.len();
            is_better.then(|| Move {
                pod: pod.clone(),
                info: info.clone(),
                target,
                owner: owner.clone(),
                before: self.shape(),
            })
        })
    }
}

/// `None` if the pod has to stay.
fn spec_of_replacement(pod: &CachedPod) -> Option<PodSpec> {
    let pod = decoders::pod(&pod.object).ok()?;
    let spec = PodSpec { node_name: None, ..pod.spec? };
    let may_move = match pod.metadata.annotations.as_ref().and_then(|all| all.get(SAFE_TO_EVICT)) {
        Some(value) => value == "true",
        None => spec.volumes.iter().flatten().all(is_on_every_node),
    };
    (may_move && spec.resource_claims.as_ref().is_none_or(Vec::is_empty)).then_some(spec)
}

/// Claims do not count: their volume may be a directory of the node, or a disk that the other replicas keep attached there.
fn is_on_every_node(volume: &Volume) -> bool {
    let Volume { config_map, secret, projected, downward_api, image, nfs, .. } = volume;
    config_map.is_some()
        || secret.is_some()
        || projected.is_some()
        || downward_api.is_some()
        || image.is_some()
        || nfs.is_some()
}

impl Move {
    /// Whether the pod's controller has all its replicas available, and would replace the pod with a like one.
    pub(crate) fn suits(&self, controller: &Value) -> bool {
        // A ReplicaSet has the same fields, but no revisions.
        let controller = StatefulSet::like(controller);
        let metadata = controller.metadata();
        let status = controller.status();
        let has_all = |count: i64| usize::try_from(count) == Ok(self.before.replicas);
        metadata.uid() == &*self.owner.1
            && !metadata.deletion_timestamp().is_set()
            && metadata.generation() == status.observed_generation()
            && controller.spec().replicas().is_some_and(has_all)
            && has_all(status.available_replicas())
            && status.current_revision() == status.update_revision()
            && controller.spec().template().spec().node_name().is_empty()
    }
}

#[cfg(test)]
mod tests;

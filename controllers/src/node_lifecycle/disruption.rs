//! Which unhealthy nodes get the NoExecute taint that evicts their pods, by Kubernetes' rules.
//!
//! | unhealthy nodes | nodes tainted in a zone |
//! |---|---|
//! | all of the cluster | none, and the taints are removed: the fault is more likely near the masters |
//! | at least 3 and 55% of a zone, but not all of it | one in 100 s; none if the zone has 50 nodes or fewer |
//! | otherwise | one in 10 s |
//!
//! One rule is Kontiki's own, since its pods tolerate a lost node only briefly: after an outage of the whole site, nodes get time to
//! boot while at most half of them are back. Otherwise the first one would get all pods.
//!
//! All nodes are decided in one reconcile, and the rate is read from the taints' own times: there is no state to lose with a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use kube::ResourceExt as _;
use serde_json::json;

use super::taints;
use crate::framework::plan::{Action, Plan, PlannedRequest};
use crate::node_health::{awaits_eviction, evicting, readiness, ready_condition};

/// `--node-eviction-rate` of kube-controller-manager, as an interval.
const INTERVAL: Duration = Duration::from_secs(10);
/// `--secondary-node-eviction-rate`.
const SLOW_INTERVAL: Duration = Duration::from_secs(100);
/// `--large-cluster-size-threshold`.
const SMALL_ZONE_MAX: usize = 50;
/// `--unhealthy-zone-threshold`.
const UNHEALTHY_PERCENT: usize = 55;
const UNHEALTHY_MIN: usize = 3;
/// The time to boot, in grace periods.
const BOOT_PERIODS: u32 = 30;
/// Kubernetes' pods tolerate a lost node for this long, so a longer grace period does not extend the time to boot.
const BOOT_TIME_MAX: Duration = Duration::from_secs(300);
/// The reason of the Ready condition of a node that may have lost power together with the masters. Later leaders read it.
pub(super) const NOT_BACK: &str = "NodeStatusUnknownSinceStart";
/// Nodes with this label are evicted from like others, but not counted.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";
/// The older label wins, as upstream.
const REGION: [&str; 2] = ["failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"];
const ZONE: [&str; 2] = ["failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"];

/// A node, and for how long nothing was heard of it.
pub(super) struct Observed {
    pub(super) node: Node,
    pub(super) silent_for: Duration,
}

/// All that is looked at.
pub(super) struct View<'a> {
    pub(super) nodes: &'a [Observed],
    /// For how long this master has been able to hear of nodes without a break.
    pub(super) watching_for: Duration,
    /// A node that is silent for this long is unreachable.
    pub(super) grace: Duration,
    /// How many of a zone's waiting nodes lose their turn. It is random after a refusal, so that one node does not hold up the rest.
    pub(super) passed_over: u64,
    pub(super) now: Timestamp,
}

pub(super) fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let counted: Vec<&Observed> = view.nodes.iter().filter(|one| is_counted(&one.node)).collect();
    if !counted.is_empty() && counted.iter().all(|one| readiness(&one.node) != "True") {
        let tainted = view.nodes.iter().filter(|one| evicting(&one.node).is_some());
        let requests = tainted.map(|one| set_taints(&one.node, &taints::without_eviction(&one.node)));
        plan.together(requests);
        return plan;
    }
    // Nodes get a whole grace period after this master began to watch, and after the first of them came back from a full disruption.
    let may_evict =
        view.watching_for >= view.grace && (counted.is_empty() || counted.iter().any(|one| view.is_settled(one)));
    let mut zones: BTreeMap<_, Vec<&Observed>> = BTreeMap::new();
    for one in view.nodes {
        zones.entry(zone(&one.node)).or_default().push(one);
    }
    let healthy: Vec<&Node> = counted.iter().filter(|one| view.is_healthy(one)).map(|one| &one.node).collect();
    let first_back = healthy.iter().copied().min_by_key(|node| transition(node));
    let first_back = first_back.filter(|_| healthy.len() * 2 <= counted.len());
    let mut requests = Vec::new();
    for nodes in zones.values() {
        let waiting = nodes.iter().filter_map(|one| Some((awaits_eviction(&one.node)?, &one.node)));
        let (booting, mut waiting): (Vec<_>, Vec<_>) =
            waiting.partition(|(_, node)| first_back.is_some_and(|first| view.may_be_booting(node, first)));
        if !booting.is_empty() {
            plan.wake(view.grace / 2);
        }

        waiting.sort_by_key(|&(taint, _)| taint.time_added.as_ref());
        let passed_over = usize::try_from(view.passed_over).unwrap_or_default();
        let Some(turn) = passed_over.checked_rem(waiting.len()) else { continue };
        let (taint, node) = waiting[turn];
        match view.interval(nodes).filter(|_| may_evict).map(|interval| view.time_left(nodes, interval)) {
            Some(Duration::ZERO) => requests.push(set_taints(node, &taints::with_eviction(node, &taint.key, view.now))),
            Some(left) => plan.wake(left),
            None => plan.wake(view.grace / 2),
        }
    }
    plan.together(requests);
    plan
}

impl View<'_> {
    /// Nodes that fall silent together run out of grace one after the other. So one that is halfway there counts as unhealthy.
    fn is_healthy(&self, one: &Observed) -> bool {
        readiness(&one.node) == "True" && one.silent_for < self.grace / 2
    }

    /// Healthy, and has been ready for a grace period.
    pub(super) fn is_settled(&self, one: &Observed) -> bool {
        self.is_healthy(one) && !self.became_ready_lately(&one.node)
    }

    fn became_ready_lately(&self, node: &Node) -> bool {
        transition(node).is_some_and(|since| self.distance(since) < self.grace)
    }

    /// Whether a lost node was down together with the masters or with all nodes, and these came back a short while ago.
    fn may_be_booting(&self, node: &Node, first_back: &Node) -> bool {
        let Some(lost) = transition(node) else { return false };
        let with_masters = ready_condition(node).is_some_and(|ready| ready.reason.as_deref() == Some(NOT_BACK));
        // A node that has joined since is a replacement.
        let is_new = first_back.metadata.creation_timestamp.as_ref().is_some_and(|created| created.0 >= lost);
        let returned = transition(first_back).filter(|returned| *returned > lost).or(with_masters.then_some(lost));
        let boot_time = BOOT_TIME_MAX.min(self.grace * BOOT_PERIODS);
        !is_new && returned.is_some_and(|returned| self.distance(returned) < boot_time)
    }

    /// The time between two taints in a zone; `None` when evictions stop.
    fn interval(&self, zone: &[&Observed]) -> Option<Duration> {
        let counted = || zone.iter().filter(|one| is_counted(&one.node));
        let (size, unhealthy) = (counted().count(), counted().filter(|one| !self.is_healthy(one)).count());
        let is_partial = unhealthy < size && unhealthy >= UNHEALTHY_MIN && unhealthy * 100 >= size * UNHEALTHY_PERCENT;
        if is_partial { (size > SMALL_ZONE_MAX).then_some(SLOW_INTERVAL) } else { Some(INTERVAL) }
    }

    /// How long the zone's newest taint holds the next one back.
    fn time_left(&self, zone: &[&Observed], interval: Duration) -> Duration {
        let added = zone.iter().filter_map(|one| evicting(&one.node)?.time_added.as_ref());
        added.map(|added| interval.saturating_sub(self.distance(added.0))).max().unwrap_or_default()
    }

    /// In either direction: the time may come from a clock that is ahead, which must not stop evictions for long.
    fn distance(&self, time: Timestamp) -> Duration {
        self.now.duration_since(time).unsigned_abs()
    }
}

/// What of a node can change the decision. Heartbeats do not.
pub(super) fn summary(node: &Node) -> impl PartialEq + '_ {
    (zone(node), is_counted(node), readiness(node), evicting(node), awaits_eviction(node))
}

/// When the node's readiness last changed.
fn transition(node: &Node) -> Option<Timestamp> {
    Some(ready_condition(node)?.last_transition_time.as_ref()?.0)
}

fn is_counted(node: &Node) -> bool {
    !node.labels().contains_key(EXCLUDED)
}

fn zone(node: &Node) -> [&str; 2] {
    let label = |key: &&str| node.labels().get(*key);
    [REGION, ZONE].map(|keys| keys.iter().find_map(label).map_or("", String::as_str))
}

fn set_taints(node: &Node, taints: &[Taint]) -> PlannedRequest {
    Action::update(node, json!({"spec": {"taints": taints}})).into()
}

#[cfg(test)]
mod tests;

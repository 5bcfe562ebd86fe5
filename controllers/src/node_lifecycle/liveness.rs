//! Decides whether a node is only suspected, or lost. Nothing else can create a [`Verdict`].
//!
//! Times are those at which this process *received* renewals and reports, so clock skew does not matter. After a late start, a
//! stall or a loss of quorum, every node gets a full grace period.

use std::time::Duration;

use apimachinery::env::InjectedBug;
use client::Key;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::{
    heartbeat,
    node_loss::{KUBERNETES_GRACE, MISSED_AFTER},
};
use tokio::time::Instant;

use crate::framework::Context;
use crate::framework::caches::observers::Observation;
use crate::framework::caches::resources::LEASES;
use crate::framework::caches::{Cached, decode};
use crate::node_health::is_tainted_out_of_service;

/// Kubernetes looks at its nodes this often. With it, an agent may be away for 45 s, however old its Lease was and with time to start.
const KUBERNETES_PERIOD: Duration = Duration::from_secs(5);
/// How often a suspected node is looked at. The renewal that clears it is a heartbeat, which wakes no controller.
const RECHECK: Duration = Duration::from_secs(2);

/// What the leader makes of a node's silence.
pub(super) enum NodeLiveness {
    /// Its Lease has not lapsed.
    Renewing,
    /// Its Lease has lapsed, but its pods may well be running. It only gets no new ones.
    Suspected,
    Lost(Verdict),
}

/// The permission to take a node's pods out of their Services, and to evict those that can run elsewhere.
pub(super) struct Verdict {
    is_confirmed: bool,
}

impl Verdict {
    /// Whether most observers have lost the node too. Otherwise Kontiki does only what Kubernetes would, and no sooner.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }
}

/// A node's liveness, and the time after which it may be another although no object has changed.
pub(super) struct Judgement {
    pub(super) liveness: NodeLiveness,
    pub(super) recheck: Option<Duration>,
}

impl Judgement {
    /// Judges a node that nobody observes.
    pub(super) fn by_lease(silent_for: Duration, grace: Duration) -> Self {
        match grace.saturating_sub(silent_for) {
            Duration::ZERO => Self { liveness: NodeLiveness::Lost(Verdict { is_confirmed: false }), recheck: None },
            left => Self { liveness: NodeLiveness::Renewing, recheck: Some(left) },
        }
    }
}

pub(super) fn judge(context: &Context<'_>, entry: &Cached, node: &Node) -> Judgement {
    let name = &*entry.object.header().name;
    let grace = context.caches.options().node_grace;
    let silent_for = silent_for(context, entry);

    // The injected bug is hasty: under faults, few leaders last a whole grace period.
    if context.env.has(InjectedBug::GiveUpNamedPods) {
        return Judgement::by_lease(silent_for, grace / 3);
    }

    if silent_for < grace {
        return Judgement::by_lease(silent_for, grace);
    }

    let votes = Votes::count(context, name);
    let patience = match votes.observers {
        0 => context.caches.options().unobserved_node_grace.unwrap_or(grace),
        _ => grace.max(KUBERNETES_GRACE + KUBERNETES_PERIOD),
    };
    let is_confirmed = votes.confirm_loss();
    if is_confirmed || silent_for >= patience || is_tainted_out_of_service(node) {
        let interval = if votes.reported > votes.missing { RECHECK } else { grace };
        let recheck = (!is_confirmed && votes.reported > 0).then_some(interval);
        return Judgement { liveness: NodeLiveness::Lost(Verdict { is_confirmed }), recheck };
    }
    Judgement { liveness: NodeLiveness::Suspected, recheck: Some(RECHECK.min(patience - silent_for)) }
}

/// What the agents say of one node.
#[derive(Default)]
struct Votes {
    /// The agents that observe any node, and those of them whose own Lease has lapsed.
    agents: usize,
    lapsed: usize,
    /// The live agents that observe this node.
    observers: usize,
    /// Those of them that miss it, and those that have done so for the grace period.
    reported: usize,
    missing: usize,
}

impl Votes {
    fn count(context: &Context<'_>, node: &str) -> Self {
        let grace = context.caches.options().node_grace;
        let age = |time: Instant| context.elapsed_since(time);

        let mut votes = Self::default();
        for (agent, observation) in context.caches.observations_of(node) {
            votes.agents += 1;
            if lease_of(context, &agent).is_none_or(|lease| age(context.caches.renewed(&lease)) >= grace) {
                votes.lapsed += 1;
                continue;
            }
            votes.observers += usize::from(observation.is_some());
            if let Some(Observation::Missed(since)) = observation {
                votes.reported += 1;
                votes.missing += usize::from(MISSED_AFTER + age(since) >= grace);
            }
        }
        votes
    }

    /// While most nodes look lost, the fault is more likely in the network than in this node.
    fn confirm_loss(&self) -> bool {
        self.missing * 2 > self.observers && self.lapsed * 2 <= self.agents
    }
}

pub(super) fn lease_of(context: &Context<'_>, node: &str) -> Option<Cached> {
    context.caches.get(&LEASES, &Key::new(heartbeat::NAMESPACE, node))
}

pub(super) fn silent_for(context: &Context<'_>, node: &Cached) -> Duration {
    context.elapsed_since(last_heard(context, node).max(context.watching_since))
}

pub(super) fn last_heard(context: &Context<'_>, node: &Cached) -> Instant {
    let name = &*node.object.header().name;
    // Before it has a lease, its status is the sign of life. If its lease was deleted or emptied, it needs time to write another.
    let heard = match lease_of(context, name) {
        Some(lease) if renewed(&lease) => context.caches.renewed(&lease),
        Some(lease) => lease.received.max(node.received),
        None => node.received,
    };
    context.caches.grace_period_start(name).map_or(heard, |grace_period_start| grace_period_start.max(heard))
}

fn renewed(lease: &Cached) -> bool {
    let lease: Option<Lease> = decode(lease);
    lease.and_then(|lease| lease.spec?.renew_time).is_some()
}

#[cfg(test)]
mod tests;

//! What users must see during one cut.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{Group, Scope};

pub(super) const TAKES_EFFECT: &str = "the cut takes effect";
pub(super) const KUBECTL: &str = "kubectl works";
pub(super) const NODES_READY: &str = "nodes stay Ready";
pub(super) const NO_EVICTION: &str = "no pod is evicted";
pub(super) const SERVICE: &str = "a Service created during the cut works";

/// The longest that a user waits for a successful write, in simulated time.
const WRITE_GAP_MAX: Duration = Duration::from_millis(1500);
/// The same after clients reached no master. They close no connection while no master responds, so a request that was sent during
/// the cut waits for TCP's next retransmission, or at most for the balancer's HTTP/2 ping to time out.
const RECONNECT_GAP_MAX: Duration = Duration::from_secs(6);
/// From the start of a cut until every node routes a new Service. It must not grow from one failover to the next.
const SERVICE_DELAY_MAX: Duration = Duration::from_secs(3);
/// How soon after healing a group that reached no master is served: a watch backs off for up to 5 s.
pub(super) const AFTER_HEALING: Duration = Duration::from_secs(8);

/// Nodes and pods at one moment.
#[derive(Debug)]
pub(super) struct Objects {
    /// Since when each node is Ready; one that is not is left out.
    pub(super) ready: BTreeMap<String, String>,
    /// The UID of each pod that is not Terminating.
    pub(super) pods: BTreeMap<String, String>,
}

/// What was seen of one cut.
#[derive(Debug)]
pub(super) struct Seen {
    pub(super) scope: Scope,
    pub(super) began: Instant,
    pub(super) healed: Instant,
    /// The groups of which the cut held back no message.
    pub(super) untouched: Vec<Group>,
    /// When a write and the read after it had succeeded.
    pub(super) commands: Vec<Instant>,
    /// When every node routed the new Service to all pods.
    pub(super) service: Option<Instant>,
    pub(super) before: Objects,
    pub(super) after: Objects,
}

impl Seen {
    /// The longest time without a successful command. Clients without any master are excused until healing.
    pub(super) fn longest_wait(&self) -> Duration {
        let from = if self.scope == Scope::AllMasters(Group::Clients) { self.healed } else { self.began };
        let mut marks: Vec<Instant> = self.commands.iter().copied().filter(|at| *at > from).collect();
        if marks.last().is_none_or(|last| *last < self.healed) {
            marks.push(self.healed + AFTER_HEALING);
        }
        let starts = std::iter::once(&from).chain(&marks);
        starts.zip(&marks).map(|(start, end)| *end - *start).max().unwrap_or_default()
    }

    /// One line for each oracle that fails.
    pub(super) fn violations(&self) -> Vec<String> {
        let Self { scope, before, after, .. } = self;
        let wait = self.longest_wait();
        let wait_max = if *scope == Scope::AllMasters(Group::Clients) { RECONNECT_GAP_MAX } else { WRITE_GAP_MAX };
        let is_routed = |at: Instant| at <= self.began + SERVICE_DELAY_MAX || matches!(scope, Scope::AllMasters(_));
        let nodes_are_silent = *scope == Scope::AllMasters(Group::Nodes);
        let (was_ready, is_ready) = (&before.ready, &after.ready);
        let stay_ready = if nodes_are_silent { was_ready.keys().eq(is_ready.keys()) } else { was_ready == is_ready };
        let checks = [
            (TAKES_EFFECT, self.untouched.is_empty(), format!("it held back nothing of {:?}", self.untouched)),
            (KUBECTL, wait <= wait_max, format!("no command succeeded for {wait:?}")),
            (NODES_READY, stay_ready, format!("{was_ready:?} became {is_ready:?}")),
            (
                NO_EVICTION,
                before.pods == after.pods,
                format!("{:?} became {:?}", before.pods.keys(), after.pods.keys()),
            ),
            (
                SERVICE,
                self.service.is_some_and(is_routed),
                format!("after {:?}", self.service.map(|at| at - self.began)),
            ),
        ];
        checks.into_iter().filter(|(_, holds, _)| !holds).map(|(oracle, _, how)| format!("{oracle}: {how}")).collect()
    }
}

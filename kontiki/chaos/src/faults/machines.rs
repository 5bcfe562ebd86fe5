//! The faults of `--faults machines`, which hit whole machines of a cluster whose masters run pods.

use client::built_in::Component;
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::up::Settings;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Action, Fault, Target, fault};

/// The name that selects [`ALL`].
pub(crate) const GROUP: &str = "machines";
/// The share of the packets between machines that [`BUSY`] drops.
pub(super) const LOSS_PERCENT: u8 = 2;
const THREADS_PER_CORE: usize = 2;

/// A node is NotReady after 10 s. So a machine returns before the API has missed it in one fault, and afterwards in another.
#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("machine-cut", "cut each machine in turn from the other machines, but not from clients", Target::EachMaster, Action::Isolate, 14_000),
    fault("machine-majority-off", "cut the power of a majority of the machines, and boot them", Target::Majority, Action::PowerOff, 3000),
    fault("machine-off", "cut the power of each machine in turn for longer than its node's lease, and boot it", Target::EachMaster, Action::PowerOff, 14_000),
    fault("machine-reboot", "cut the power of each machine in turn briefly, and boot it", Target::EachMaster, Action::PowerOff, 3000),
    fault("machine-upgrade", "restart the master and the agent of each machine in turn gracefully, with another binary", Target::EachMaster, Action::Upgrade, 3000),
];

/// Not a part of the group, because it takes all the time that the run has left.
#[rustfmt::skip]
pub(crate) const BUSY: &Fault =
    &fault("machines-busy", "saturate all cores and drop 2% of the packets between machines; no node may be avoided", Target::Every, Action::Busy, 3000);

impl Fault {
    /// Whether it is judged by the clients at each machine.
    pub(crate) fn is_of_machines(&self) -> bool {
        ALL.contains(self) || self == BUSY || self.is_sickness() || self.is_disaster()
    }

    /// Whether it is one of these, and the other machines have to do without its victims.
    pub(crate) fn loses_machines(&self) -> bool {
        self.is_of_machines() && !matches!(self.action, Action::Upgrade | Action::Busy)
    }
}

/// What the settings of `kontiki up` have turned off that the clients need.
pub(super) fn lacks(cluster: &Cluster) -> Option<String> {
    let settings = Settings::load(&cluster.dir).ok()?;
    let needed = [(Component::Ingress, "the Ingress"), (Component::LoadBalancer, "the load balancer")];
    let (_, name) = needed.into_iter().find(|(component, _)| settings.disables(*component))?;
    Some(format!("the cluster's --disable turns {name} off"))
}

/// Keeps every core busy until the guard is dropped. The threads also end with a killed run, so there is no undo action.
pub(super) fn saturate_cores() -> DropGuard {
    let stop = CancellationToken::new();
    for _ in 0..THREADS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from) {
        // With a shared token, the threads would sleep on its lock.
        let stop = stop.child_token();
        std::thread::spawn(move || while !stop.is_cancelled() {});
    }
    stop.drop_guard()
}

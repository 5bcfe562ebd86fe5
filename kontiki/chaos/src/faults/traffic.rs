//! The faults of `--faults traffic`, which hit the way from outside the cluster to its pods.

use client::built_in::Component;
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::up::Settings;

use super::{Action, Fault, Target, fault};

/// The name that selects all of them.
pub(crate) const GROUP: &str = "traffic";
/// Why a fault that moves an address cannot be made.
pub(super) const NO_POOL: &str = "the cluster has no pool of load balancer addresses (`kontiki up --load-balancer-pool auto` adds one; `--faults machines` needs none)";

/// A way into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    LoadBalancer,
    Ingress,
}

impl Entry {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::LoadBalancer => "LoadBalancer",
            Self::Ingress => "Ingress",
        }
    }
}

#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("change-routes", "change the run's Ingress 1,000 times; no request from outside may fail", Target::Nodes, Action::ChangeRoutes, 3000),
    fault("reboot-ingress", "cut the power of the worker that holds the address of the run's Ingress", Target::Holder(Entry::Ingress), Action::PowerOff, 3000),
    fault("reboot-load-balancer", "cut the power of the worker that holds the address of the run's LoadBalancer", Target::Holder(Entry::LoadBalancer), Action::PowerOff, 3000),
    fault("roll-backend", "replace the pods behind the run's LoadBalancer and Ingress; no request from outside may fail", Target::Nodes, Action::RollBackend, 3000),
];

impl Fault {
    /// Whether it is judged by requests from outside.
    pub(crate) fn is_of_traffic(&self) -> bool {
        ALL.contains(self)
    }

    /// What the settings of `kontiki up` have turned off that it needs.
    pub(super) fn lacks_for_traffic(&self, cluster: &Cluster) -> Option<String> {
        let settings = Settings::load(&cluster.dir).ok()?;
        let needs_ingress = self.action == Action::ChangeRoutes || self.target == Target::Holder(Entry::Ingress);
        if settings.disables(Component::LoadBalancer) || settings.load_balancer_pool.as_deref() == Some("") {
            return Some(NO_POOL.to_owned());
        }
        (needs_ingress && settings.disables(Component::Ingress)).then(|| "the cluster has --disable=ingress".to_owned())
    }
}

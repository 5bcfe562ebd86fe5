//! The configuration of the controllers.
//!
//! The master fills in [`Options`] and the runtime attaches it to the caches. Watches, `reconcile` functions and the runtime's own
//! loops all read it there, with `Caches::options`. It does not change during a run; to change it, the master starts a new run.

use std::{fmt, sync::Arc, time::Duration};

use apimachinery::cidr::Cidr;
use client::built_in::Disabled;
use tokio::sync::watch;

use super::caches::Renewals;
use crate::address_pool;

pub(crate) mod acme;
pub(crate) mod helm;

/// How the controllers are configured.
#[derive(Clone, Debug)]
pub struct Options {
    /// The ranges pods get their addresses from: one, or one of each family. With the prefix of a node's part.
    pub cluster_cidrs: Vec<(Cidr, u8)>,
    /// What pods trust: the authority of the API servers, PEM. Empty: not published.
    pub root_ca_pem: String,
    /// A node is lost when its Lease has been silent for this long, and most of its observers have missed it for as long.
    pub node_grace: Duration,
    /// Pods that do not say how long they tolerate a dead node are evicted after this.
    pub eviction_after: Duration,
    /// Whether this master is in contact with a quorum. Nodes cannot renew their leases without one, so their silence does not
    /// count until it is back.
    pub quorum: Option<watch::Receiver<bool>>,
    /// How many terminated pods are kept, if not [`crate::pod_gc::terminated::DEFAULT_THRESHOLD`]. With 0 or less, all are.
    pub terminated_pod_gc_threshold: Option<i32>,
    /// The built-in components that are turned off. Their controllers still run, to remove what they have made.
    pub disabled: Disabled,
    /// The address pool of Services of type LoadBalancer, and the ports that they must not get.
    pub load_balancer: address_pool::Options,
    /// How the Jobs of HelmCharts run. Without it, their CRDs are not created and no chart is touched.
    pub helm: Option<helm::Options>,
    /// The nodes' heartbeats that are not stored. Without them the source must be an API watch, which has them stored every few
    /// seconds, and the fence of a node that sends heartbeats is not relied on.
    pub renewals: Option<Renewals>,
    /// How long the Lease of a node that no agent observes may be silent before the node is lost. The default is the grace period.
    pub unobserved_node_grace: Option<Duration>,
    /// The CA of the Ingresses and Gateways that ask for certificates.
    pub acme: Option<acme::Options>,
    /// Whether this master has `--backup-to`. Claims without a schedule are then backed up daily.
    pub has_backup_location: bool,
    /// Reads the cluster's feature level. Without it, the cluster is taken to allow the objects of `kontiki.io/v1`.
    pub feature_level: Option<FeatureLevel>,
    /// The names of the only controllers in [`crate::ALL`] that run. The autoscaler and the ACME client then do not run either.
    pub only: Option<&'static [&'static str]>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cluster_cidrs: Vec::new(),
            root_ca_pem: String::new(),
            node_grace: kontiki_api::node_loss::MISSED_AFTER,
            eviction_after: Duration::from_secs(30),
            quorum: None,
            terminated_pod_gc_threshold: None,
            disabled: Disabled::default(),
            load_balancer: address_pool::Options::default(),
            helm: None,
            renewals: None,
            unobserved_node_grace: None,
            acme: None,
            has_backup_location: false,
            feature_level: None,
            only: None,
        }
    }
}

/// Reads the cluster's feature level from the local replica.
#[derive(Clone)]
pub struct FeatureLevel(Arc<dyn Fn() -> u32 + Send + Sync>);

impl FeatureLevel {
    /// A reader that calls `read`.
    pub fn new(read: impl Fn() -> u32 + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }
}

impl fmt::Debug for FeatureLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0().fmt(formatter)
    }
}

impl Options {
    /// Whether the cluster now accepts objects of `kontiki.io/v1`.
    pub(crate) fn allows_kontiki_api(&self) -> bool {
        self.feature_level.as_ref().is_none_or(|level| level.0() >= kontiki_api::FEATURE_LEVEL)
    }
}

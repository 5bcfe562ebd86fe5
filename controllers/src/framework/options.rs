//! The configuration of the controllers.
//!
//! The master fills in [`Options`] and the runtime attaches it to the caches. Watches, `reconcile` functions and the runtime's own
//! loops all read it there, with `Caches::options`. It does not change during a run; to change it, the master starts a new run.
//!
//! A new setting is a field of [`Options`] whose default keeps the previous behaviour. [`super::Settings`] and [`super::Context`]
//! cannot gain fields, because code outside this crate builds them with struct literals.

use client::built_in::Disabled;
use tokio::sync::watch;

use super::caches::Renewals;
use crate::address_pool;

pub(crate) mod acme;
pub(crate) mod helm;

/// How the controllers are configured. [`crate::run_with`] takes it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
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
    /// The CA of the Ingresses and Gateways that ask for certificates.
    pub acme: Option<acme::Options>,
}

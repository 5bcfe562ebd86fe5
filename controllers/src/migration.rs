//! Converts what clusters at feature level 1 have stored to objects of `kontiki.io/v1` (docs/decisions/0169).
//!
//! A migration keeps no state: it is due for as long as an old form exists. That is removed only when the caches show all of its
//! content in the new objects, and the controllers that own those touch them only afterwards. So a leader may die after any write.

use client::Resource;

use crate::framework::caches::Caches;
use crate::framework::caches::resources::{
    ACME_CERTIFICATES, CONFIG_MAPS, HOST_CLAIMS, INGRESS_CLASSES, INGRESSES, NAMESPACES, NODE_STORAGES, NODES, SECRETS,
};
use crate::framework::plan::PlannedRequest;

pub(crate) mod acme_ledger;
mod host_claims;
mod node_storage;

/// Stands for the ACME controller, which has no entry in [`crate::ALL`].
pub(crate) const ACME: &str = "acme";
/// The namespace of the old ConfigMaps and Secrets.
const SYSTEM: &str = "kube-system";

/// The conversion of one kind of data.
pub(crate) struct Migration {
    pub(crate) name: &'static str,
    /// The names of the controllers that wait for it.
    pub(crate) controllers: &'static [&'static str],
    /// The caches that `remaining` reads.
    pub(crate) resources: &'static [Resource],
    pub(crate) remaining: fn(&Caches) -> Remaining,
}

/// What is left of a migration.
#[derive(Default)]
pub(crate) struct Remaining {
    /// The next writes of the new objects, and the removals that do not depend on those.
    pub(crate) copies: Vec<PlannedRequest>,
    /// The writes that remove the old form, once there are no copies left.
    pub(crate) removals: Vec<PlannedRequest>,
}

/// The migrations that hold whole controllers back.
pub(crate) static ALL: [Migration; 2] = [
    Migration {
        name: "host claims",
        controllers: &["ingress", ACME],
        resources: &[CONFIG_MAPS, HOST_CLAIMS, INGRESS_CLASSES, INGRESSES, SECRETS],
        remaining: host_claims::remaining,
    },
    Migration {
        name: "node storage",
        controllers: &["local_storage", "shared_storage", "volume_restore"],
        resources: &[NODE_STORAGES, NODES, SECRETS],
        remaining: node_storage::remaining,
    },
];

/// The ACME controller runs this one itself, so that a refused write holds back only its own namespace.
pub(crate) static ACME_LEDGERS: Migration = Migration {
    name: "ACME ledgers",
    controllers: &[ACME],
    resources: &[ACME_CERTIFICATES, CONFIG_MAPS, NAMESPACES],
    remaining: acme_ledger::remaining,
};

#[cfg(test)]
mod tests;

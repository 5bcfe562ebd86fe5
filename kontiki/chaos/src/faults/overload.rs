//! The faults of `--faults overload`: one tenant asks for more than the masters have, which strikes all of them at once.

use anyhow::{Context as _, Result};
use http::Method;
use kontiki_access::cluster::Cluster;

use super::{Action, Fault, Target, fault};
use crate::api;

/// The name that selects all of them.
pub(crate) const GROUP: &str = "overload";

/// What the tenant does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Events,
    Replicas,
    Rewrite,
    Secrets,
    Watchers,
}

/// Their durations are the least: the schedule shares the rest of the run among them.
#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("overload-events", "a tenant creates Events at full speed", Target::Every, Action::Overload(Load::Events), 2000),
    fault("overload-replicas", "a tenant asks for 1,000,000 replicas of a pod that fits no node", Target::Every, Action::Overload(Load::Replicas), 2000),
    fault("overload-rewrite", "a tenant rewrites one ConfigMap of 900 KB at full speed", Target::Every, Action::Overload(Load::Rewrite), 2000),
    fault("overload-secrets", "a tenant creates Secrets without end", Target::Every, Action::Overload(Load::Secrets), 2000),
    fault("overload-watchers", "a tenant opens 1,000 watches of large objects that change, and reads none", Target::Every, Action::Overload(Load::Watchers), 2000),
];

impl Fault {
    /// What the tenant does, if this is an overload.
    pub(crate) fn load(&self) -> Option<Load> {
        match self.action {
            Action::Overload(load) => Some(load),
            _ => None,
        }
    }
}

/// Blocks until a master has accepted the deletion of a namespace. The cluster then empties it by itself.
pub(super) fn delete_namespace(cluster: &Cluster, name: &str) -> Result<()> {
    let deleted = api::insist(cluster, &Method::DELETE, &format!("/api/v1/namespaces/{name}"), "");
    deleted.with_context(|| format!("cannot delete the namespace {name}"))
}

//! NamespaceLifecycle: rejects creation in a missing or Terminating namespace, and deletion of system namespaces.

use api::status::Status;

use super::{Change, Operation};
use crate::error::Result;

/// Namespaces nobody may delete.
pub(crate) const IMMORTAL: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

pub(super) async fn admit(change: &Change<'_>) -> Result<()> {
    if change.is("", "namespaces") && change.operation == Operation::Delete && IMMORTAL.contains(&change.name) {
        return Err(change.forbidden(change.name, "this namespace may not be deleted"));
    }
    if change.operation != Operation::Create || change.namespace.is_empty() || change.kind.plural == "namespaces" {
        return Ok(());
    }
    // What tells callers about access to a namespace has to work in any of them.
    if change.kind.plural == "localsubjectaccessreviews" {
        return Ok(());
    }
    if change.require_namespace(change.namespace).await?.header().deleting {
        return Err(Status::namespace_terminating(change.kind.resource(), change.name, change.namespace).into());
    }
    Ok(())
}

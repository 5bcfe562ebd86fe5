//! DenyServiceExternalIPs: no Service gets an external IP that it does not have already. It is off by default.

use api::{Node, Object, status::Status};

use super::Change;
use crate::error::Result;

pub(super) fn admit(change: &Change<'_>, service: &Object) -> Result<()> {
    if !change.is("", "services") || !change.options.deny_service_external_ips {
        return Ok(());
    }
    let old: &[Node] = change.old.map_or(&[], |old| old.body.items_at("spec.externalIPs"));
    if service.body.items_at("spec.externalIPs").iter().all(|address| old.contains(address)) {
        return Ok(());
    }
    let why = "Use of external IPs is denied by admission control";
    Err(Status::forbidden(change.kind.resource(), service.name(), why).into())
}

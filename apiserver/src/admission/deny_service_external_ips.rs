//! DenyServiceExternalIPs: no Service gets an external IP that it does not have already. It is off by default.

use apimachinery::{
    Object,
    view::{View as _, core::v1::Service},
};

use super::Change;
use crate::error::Result;

pub(super) fn admit(change: &Change<'_>, service: &Object) -> Result<()> {
    if !change.is("", "services") || !change.config.admission.deny_service_external_ips {
        return Ok(());
    }
    let old = Service::of(change.old).spec().external_ips();
    if Service::of(service).spec().external_ips().iter().all(|address| old.contains(address)) {
        return Ok(());
    }
    let why = "Use of external IPs is denied by admission control";
    Err(change.forbidden(service.name(), why))
}

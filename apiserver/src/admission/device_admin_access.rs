//! Allows admin access to devices only in namespaces that are labelled for it.

use apimachinery::{
    Object,
    validation::{Errors, Path},
    view::{
        View as _,
        resource::v1::{DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimTemplate},
    },
};

use super::Change;
use crate::error::Result;

const GROUP: &str = "resource.k8s.io";
const LABEL: &str = "resource.kubernetes.io/admin-access";

pub(super) async fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    // What is asked for never changes.
    let spec = if change.creates(GROUP, "resourceclaims") {
        ResourceClaim::like(object).spec()
    } else if change.creates(GROUP, "resourceclaimtemplates") {
        ResourceClaimTemplate::like(object).spec().spec()
    } else {
        return Ok(());
    };
    let Some(index) = spec.devices().requests().iter().position(asks) else { return Ok(()) };
    let namespace = change.find("", "namespaces", "", change.namespace).await?;
    if namespace.is_some_and(|namespace| namespace.header().label(LABEL) == Some("true")) {
        return Ok(());
    }
    let mut errors = Errors::new();
    // The path is that of claims, and of their first beta, for templates too.
    let path = Path::SPEC.field("devices");
    let path = path.field("requests");
    let why = format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
    errors.forbidden(&path.index(index).field("adminAccess"), why);
    change.refuse_invalid(object, &errors)
}

/// The first beta has it in the request itself.
fn asks(request: DeviceRequest<'_>) -> bool {
    [request.exactly(), ExactDeviceRequest::like(request)].iter().any(|it| it.admin_access() == Some(true))
}

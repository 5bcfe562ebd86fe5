//! Converts v1beta1 device requests, whose fields are next to the request's name instead of under `exactly`.

use apimachinery::view::{
    Any, Place, View as _,
    resource::{
        v1,
        v1beta1::{ResourceClaimSpec, ResourceClaimSpecMut},
    },
};

use crate::groups::resource::v1::device_claim;

/// What is asked for.
const ASKED: [&str; 7] =
    ["deviceClassName", "selectors", "allocationMode", "count", "adminAccess", "tolerations", "capacity"];

/// Sets what requests leave out.
pub(super) fn defaults(spec: &mut ResourceClaimSpecMut<'_>) {
    for mut request in spec.devices().requests().iter_mut() {
        if request.view().first_available().is_empty() {
            device_claim::default_request(&mut v1::ExactDeviceRequest::edit(&mut *request));
        }
        for mut alternative in request.first_available().iter_mut() {
            device_claim::default_request(&mut v1::ExactDeviceRequest::edit(&mut *alternative));
        }
    }
}

/// Fills in a claim's specification as it is stored.
pub(super) fn to_stored(served: ResourceClaimSpec<'_>, stored: &mut v1::ResourceClaimSpecMut<'_>) {
    let from = served.devices();
    let mut to = stored.devices();
    to.constraints().copy_from(*from.constraints());
    to.config().copy_from(*from.config());
    for request in from.requests() {
        to.requests().push_with(|made| {
            copy_name(request.name(), made.name());
            copy(*request, &mut made.exactly());
            for alternative in request.first_available() {
                made.first_available().push_with(|made| {
                    copy_name(alternative.name(), made.name());
                    copy(*alternative, made);
                });
            }
        });
    }
}

/// Fills in a claim's specification as it is served.
pub(super) fn from_stored(stored: v1::ResourceClaimSpec<'_>, served: &mut ResourceClaimSpecMut<'_>) {
    let from = stored.devices();
    let mut to = served.devices();
    to.constraints().copy_from(*from.constraints());
    to.config().copy_from(*from.config());
    for request in from.requests() {
        to.requests().push_with(|made| {
            copy_name(request.name(), made.name());
            copy(*request.exactly(), made);
            for alternative in request.first_available() {
                made.first_available().push_with(|made| {
                    copy_name(alternative.name(), made.name());
                    copy(*alternative, made);
                });
            }
        });
    }
}

fn copy(from: Any<'_>, to: &mut Place<'_>) {
    ASKED.iter().for_each(|field| to.member(field).copy_from(from.member(field)));
}

/// An empty name stays absent, as it is after decoding.
pub(super) fn copy_name(name: &str, mut to: Place<'_>) {
    if !name.is_empty() {
        to.set(name);
    }
}

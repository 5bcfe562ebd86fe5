//! Finds the Services that got their address from 0.1.1, which ignored MetalLB's annotation `loadBalancerIPs`.
//!
//! Such a Service keeps its address, and has the condition [`ADDRESS_KEPT`] for as long as the annotation asks for another.

use client::load_balancer as status;
use k8s_openapi::api::core::v1::Service;

/// The type of the condition.
pub(super) const ADDRESS_KEPT: &str = "kontiki.io/AddressKept";

/// Whether the Service has the condition [`ADDRESS_KEPT`].
pub(super) fn is_marked(service: &Service) -> bool {
    service.status.iter().flat_map(|status| status.conditions.iter().flatten()).any(|it| it.type_ == ADDRESS_KEPT)
}

/// Whether the Service's address may be from a release that ignored the annotation.
pub(super) fn may_keep_address(service: &Service) -> bool {
    // Releases up to 0.5.0 stored this only in a message. The first status that is written replaces it or adds the condition.
    let message = status::condition(service).map_or("", |condition| &condition.message);
    let is_first_form = message.starts_with("Assigned ") && !message.starts_with("Assigned from the pool:");
    is_marked(service) || is_first_form || message.starts_with("MetalLB's annotation loadBalancerIPs is not honoured")
}

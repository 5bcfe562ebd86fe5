//! A pod's QoS class.

use crate::object::Object;
use crate::pod_resources::Qos;
use crate::quantity::Quantity;
use crate::view::core::v1::{Pod, ResourceRequirements};
use crate::view::{Any, View as _};

const COUNTED: [&str; 2] = ["cpu", "memory"];

/// `Guaranteed`, `Burstable` or `BestEffort`, from the cpu and memory of all containers, or of the pod where it says
/// anything of its own, be it nothing.
pub fn class(pod: &Object) -> &'static str {
    let Some(spec) = Pod::like(pod).spec().present() else { return "BestEffort" };
    if let Some(resources) = spec.resources().present() {
        return Qos::of(pairs(resources)).name();
    }
    let containers = spec.containers().iter().chain(spec.init_containers());
    Qos::of(containers.flat_map(|container| pairs(container.resources()))).name()
}

/// Request and limit of each counted resource; `None` for zero.
fn pairs(resources: ResourceRequirements<'_>) -> [(Option<Quantity>, Option<Quantity>); 2] {
    COUNTED.map(|name| {
        let request = resources.requests().get(name).and_then(Any::as_quantity);
        let limit = resources.limits().get(name).and_then(Any::as_quantity);
        let positive = |amount: Option<Quantity>| amount.filter(|amount| !amount.is_zero());
        (positive(request.or(limit)), positive(limit))
    })
}

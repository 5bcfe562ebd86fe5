//! A pod's QoS class.

use crate::object::Object;
use crate::pod_resources::Qos;
use crate::quantity::Quantity;
use crate::value::{Node, Struct};

const COUNTED: [&str; 2] = ["cpu", "memory"];

/// `Guaranteed`, `Burstable` or `BestEffort`, from the cpu and memory of all containers, or of the pod where it says
/// anything of its own, be it nothing.
pub fn class(pod: &Object) -> &'static str {
    let Some(spec) = pod.at("spec").and_then(Node::as_struct) else { return "BestEffort" };
    if let Some(resources) = spec.get("resources").and_then(Node::as_struct) {
        return Qos::of(pairs(Some(resources))).name();
    }
    let containers = ["containers", "initContainers"].into_iter().flat_map(|list| spec.items_at(list));
    Qos::of(containers.flat_map(|container| pairs(container.get("resources").and_then(Node::as_struct)))).name()
}

/// Request and limit of each counted resource; `None` for zero.
fn pairs(resources: Option<&Struct>) -> [(Option<Quantity>, Option<Quantity>); 2] {
    COUNTED.map(|name| {
        let amount = |list| resources?.get(list)?.as_map()?.get(name)?.as_str()?.parse::<Quantity>().ok();
        let positive = |amount: Option<Quantity>| amount.filter(|amount| !amount.is_zero());
        (positive(amount("requests").or(amount("limits"))), positive(amount("limits")))
    })
}

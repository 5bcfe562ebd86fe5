//! A pod's total requests or limits, and its QoS class.

use std::collections::BTreeMap;

use crate::pod_resources::{Qos, at_most};
use crate::quantity::Quantity;

/// Quantities by resource name.
pub type Amounts = BTreeMap<String, Quantity>;

/// Adds each amount of `more` to `all`.
pub fn add(all: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let present = all.entry(name.clone()).or_default();
        *present = *present + *amount;
    }
}

/// Raises each amount of `all` to at least that of `other`.
pub fn raise(all: &mut Amounts, other: &Amounts) {
    for (name, amount) in other {
        let present = all.entry(name.clone()).or_insert(*amount);
        *present = (*present).max(*amount);
    }
}

/// A pod's requests or limits, without its overhead. An amount in `pod_level` replaces what the containers need together.
///
/// Each item of `init` also says whether the init container is a sidecar.
pub fn total(
    init: impl IntoIterator<Item = (bool, Amounts)>,
    containers: impl IntoIterator<Item = Amounts>,
    pod_level: Amounts,
) -> Amounts {
    let mut all = at_most(init, containers, add, raise);
    all.extend(pod_level);
    all
}

/// What a pod or a container states for one resource.
#[derive(Clone, Copy, Debug)]
pub struct Stated {
    /// The entry in `requests`.
    pub request: Option<Quantity>,
    /// The entry in `limits`.
    pub limit: Option<Quantity>,
}

/// A pod's QoS class. Its own resources decide if they name CPU or memory, and otherwise those of its containers and init containers.
///
/// `read` looks up a resource in the `resources` of the pod or of a container.
pub fn qos<R: Copy>(pod_level: R, containers: impl IntoIterator<Item = R>, read: impl Fn(R, &str) -> Stated) -> Qos {
    let counted = |resources: R| ["cpu", "memory"].map(|name| read(resources, name));
    let request_and_limit = |stated: Stated| {
        let request = stated.request.or(stated.limit);
        (request.unwrap_or_default(), stated.limit.unwrap_or_default())
    };

    let own = counted(pod_level);
    if own.iter().any(|stated| stated.request.is_some() || stated.limit.is_some()) {
        return Qos::of(own.map(request_and_limit));
    }
    Qos::of(containers.into_iter().flat_map(counted).map(request_and_limit))
}

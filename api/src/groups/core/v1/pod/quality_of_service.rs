//! A pod's QoS class.

use apimachinery::{
    facts::resources::{Stated, qos},
    object::Object,
    view::{
        Any, View as _,
        core::v1::{Container, Pod, ResourceRequirements},
    },
};

/// `Guaranteed`, `Burstable` or `BestEffort`, from the pod's own CPU and memory if it has any, and otherwise from its containers'.
pub fn class(pod: &Object) -> &'static str {
    let spec = Pod::like(pod).spec();
    let containers = spec.containers().iter().chain(spec.init_containers());
    qos(spec.resources(), containers.map(Container::resources), stated).name()
}

fn stated(resources: ResourceRequirements<'_>, name: &str) -> Stated {
    Stated {
        request: resources.requests().get(name).and_then(Any::as_quantity),
        limit: resources.limits().get(name).and_then(Any::as_quantity),
    }
}

//! The quota evaluator of ResourceClaims: devices by class, and as the extended resources that their classes stand for.

use api::kind::Kind;
use apimachinery::{
    Object,
    quantity::Quantity,
    stored::Part,
    view::{
        self, View as _,
        core::v1::Pod,
        resource::v1::{DeviceClassSpec, ExactDeviceRequest, ResourceClaim},
    },
};

use super::resource_list::{self, Amounts};
use crate::{
    error::Result,
    registry::storage::{Storage, part_of},
    response::encode,
};

const GROUP: &str = "resource.k8s.io";
const BY_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
const IMPLICIT: &str = "requests.deviceclass.resource.kubernetes.io/";
/// On the claim that the scheduler makes for a pod's extended resources.
const EXTENDED: &str = "resource.kubernetes.io/extended-resource-claim";
/// A request for all devices counts as the most that a claim can get.
const DEVICES_MAX: i64 = 32;

pub(super) fn is_claim(kind: &Kind) -> bool {
    kind.group == GROUP && kind.plural == "resourceclaims"
}

/// True when a claim may use something under this name, besides its place among the objects.
pub(super) fn concerns(name: &str) -> bool {
    name.ends_with(BY_CLASS) || (name.starts_with("requests.") && name.contains('/'))
}

/// What a claim uses.
pub(super) fn of(storage: &Storage, namespace: &str, claim: &Object) -> Result<Amounts> {
    let (mut used, mut extended) = (Amounts::new(), Amounts::new());
    for (class, devices) in by_class(claim) {
        used.insert(format!("{class}{BY_CLASS}"), devices);
        extended.insert(format!("{IMPLICIT}{class}"), devices);
        let Some(class) = storage.lookup(GROUP, "deviceclasses", "", &class)? else { continue };
        let spec = part_of(&class, Part::Spec, DeviceClassSpec::TYPE)?;
        if let Some(name) = DeviceClassSpec::of(&spec).extended_resource_name() {
            resource_list::add(&mut extended, &Amounts::from([(format!("requests.{name}"), devices)]));
        }
    }
    let charged = charged_to_pod(storage, namespace, claim)?.unwrap_or_default();
    let rest = extended.into_iter().map(|(name, devices)| {
        let rest = devices - charged.get(&name).copied().unwrap_or_default();
        (name, rest)
    });
    used.extend(rest.filter(|(_, rest)| rest.sign() > 0));
    Ok(used)
}

/// Of a request's alternatives, the largest of each class counts.
fn by_class(claim: &Object) -> Amounts {
    let mut all = Amounts::new();
    for request in ResourceClaim::like(claim).spec().devices().requests() {
        let mut alternatives: Vec<_> = request.first_available().iter().map(ExactDeviceRequest::like).collect();
        if alternatives.is_empty() {
            // The first beta has the fields in the request itself.
            alternatives.push(request.exactly().present().unwrap_or(ExactDeviceRequest::like(request)));
        }
        let mut most = Amounts::new();
        for alternative in alternatives {
            let devices = match (alternative.allocation_mode(), alternative.count()) {
                ("All", _) => DEVICES_MAX,
                (_, 0) => 1,
                (_, count) => count,
            };
            let known = most.entry(alternative.device_class_name().to_owned()).or_default();
            *known = Quantity::from_units(devices).max(*known);
        }
        resource_list::add(&mut all, &most);
    }
    all
}

/// What a pod uses, if this is the one claim for its extended resources. Anybody can write the annotation, so the pod must name the
/// claim, or still wait for a node and own no other like it.
fn charged_to_pod(storage: &Storage, namespace: &str, claim: &Object) -> Result<Option<Amounts>> {
    let owner = view::metadata(claim).owner_references().iter().find(|owner| owner.controller() == Some(true));
    let Some(owner) = owner.filter(|_| claim.annotation(EXTENDED) == Some("true")) else { return Ok(None) };
    let uid = owner.uid();
    let stored = storage.lookup("", "pods", namespace, owner.name())?.filter(|pod| *pod.header().uid == *uid);
    let Some((pods, stored)) = storage.resources().get("", "pods").zip(stored) else { return Ok(None) };
    let pod = encode::decode(&pods, &stored)?;
    let named = Pod::of(&pod).status().extended_resource_claim_status().resource_claim_name();
    let is_open = named.is_empty() && Pod::of(&pod).spec().node_name().is_empty();
    let is_the_one = if is_open {
        storage.lookup_containing(GROUP, "resourceclaims", namespace, EXTENDED)?.iter().all(|other| {
            let header = other.header();
            *header.name == *claim.name() || header.owner_references.iter().all(|owner| *owner.uid != *uid)
        })
    } else {
        !named.is_empty() && named == claim.name()
    };
    Ok(is_the_one.then(|| super::usage::of(pods.kind, &pod)))
}

//! Extended resources that a DeviceClass provides. On a node without a device plugin for them, the pod gets a claim of its own.

use std::sync::Arc;

use apimachinery::quantity::Quantity;
use client::Key;
use client::resource_claims::generated_names;
use k8s_openapi::api::core::v1::{Container, ContainerExtendedResourceRequest, PodSpec};

use crate::facts::PodInfo;
use crate::facts::devices::{ClaimSpec, Request, ResourceClaim};
use crate::plugin::Reason;
use crate::rejection::Rejection;
use crate::snapshot::{Devices, NodeFacts};

pub(super) struct Extended<'a> {
    /// That of the pod's claim.
    pub(super) key: Key,
    /// The claim of an earlier attempt. It fits one node only, so it is deleted before the next.
    pub(super) leftover: Option<&'a Arc<ResourceClaim>>,
    /// Each resource with its class.
    classes: Vec<(&'a str, &'a str)>,
}

/// The claim for a pod's extended resources on one node.
#[derive(Clone, Debug)]
pub(crate) struct ExtendedClaim {
    pub(crate) key: Key,
    pub(crate) spec: ClaimSpec,
    /// Which requests serve each container.
    pub(crate) mappings: Vec<ContainerExtendedResourceRequest>,
}

/// What one container asks of one resource.
struct Demand<'a> {
    position: usize,
    container: &'a str,
    /// The name of its own request.
    name: String,
    count: usize,
    /// It is no init container, or a sidecar.
    stays: bool,
}

impl<'a> Extended<'a> {
    /// `None` if no class provides what the pod asks for, and it has no such claim.
    pub(super) fn new(uid: &str, pod: &'a PodInfo, devices: &'a Devices) -> Option<Self> {
        let resources = &pod.placed.facts.requests.others;
        if resources.is_empty() || devices.is_unused() {
            return None;
        }
        let wanted = resources.iter().filter(|(_, amount)| *amount > 0);
        let classes: Vec<_> = wanted.filter_map(|(name, _)| Some((&**name, devices.class_of(name)?))).collect();
        let keys =
            generated_names(&pod.name, uid, "extended-resources").map(|name| Key::new(&*pod.placed.namespace, name));
        let leftover =
            keys.iter().filter_map(|key| devices.claim(key)).find(|claim| claim.owner.as_deref() == Some(uid));
        let free = keys.iter().find(|key| devices.claim(key).is_none()).unwrap_or(&keys[0]);
        let key = leftover.map_or(free, |claim| &claim.key).clone();
        (leftover.is_some() || !classes.is_empty()).then_some(Self { key, leftover, classes })
    }

    /// Why the claim cannot be made now.
    pub(super) fn problem(&self, devices: &Devices) -> Option<Reason> {
        if self.leftover.is_some() {
            return Some(Rejection::ResourceClaimDeleting { claim: &self.key.name }.into());
        }
        let is_busy = devices.is_held(&self.key) || devices.claim(&self.key).is_some();
        is_busy.then(|| Rejection::ResourceClaimPending { claim: &self.key.to_string() }.into())
    }

    /// The class that provides a resource on this node. A device plugin that offers it comes first.
    pub(super) fn class_on(&self, resource: &str, node: &NodeFacts) -> Option<&'a str> {
        let (_, class) = self.classes.iter().find(|(name, _)| *name == resource)?;
        (node.allocatable.other(resource) == 0).then_some(*class)
    }

    /// `None` if the node needs no claim.
    pub(super) fn claim_on(&self, spec: &PodSpec, node: &NodeFacts) -> Option<ExtendedClaim> {
        let mut claim = ExtendedClaim { key: self.key.clone(), spec: ClaimSpec::default(), mappings: Vec::new() };
        for (resource, _) in &self.classes {
            if let Some(class) = self.class_on(resource, node) {
                claim.add(resource, class, &demands(spec, resource));
            }
        }
        claim.spec.requests.sort_by_cached_key(|alternatives| alternatives[0].name.clone());
        (!claim.mappings.is_empty()).then_some(claim)
    }
}

impl ExtendedClaim {
    /// An init container borrows the devices of the containers that start after it. For what they lack, all share one more request.
    fn add(&mut self, resource: &str, class: &str, demands: &[Demand<'_>]) {
        let mut map = |user: &Demand<'_>, owner: &Demand<'_>| {
            self.mappings.push(ContainerExtendedResourceRequest {
                container_name: user.container.to_owned(),
                request_name: owner.name.clone(),
                resource_name: resource.to_owned(),
            });
        };
        let mut requests = Vec::new();
        for demand in demands.iter().filter(|demand| demand.stays) {
            map(demand, demand);
            requests.push((demand, demand.count));
        }
        let mut lacking: Vec<(&Demand<'_>, usize)> = Vec::new();
        for demand in demands.iter().filter(|demand| !demand.stays) {
            let mut missing = demand.count;
            for lender in demands.iter().filter(|lender| lender.stays && lender.position > demand.position) {
                if missing > 0 {
                    map(demand, lender);
                }
                missing = missing.saturating_sub(lender.count);
            }
            lacking.extend((missing > 0).then_some((demand, missing)));
        }
        if let Some((largest, missing)) = lacking.iter().rev().copied().max_by_key(|(_, missing)| *missing) {
            lacking.iter().for_each(|(demand, _)| map(demand, largest));
            requests.push((largest, missing));
        }
        self.spec.requests.extend(requests.into_iter().map(|(demand, count)| {
            vec![Request {
                name: demand.name.clone(),
                class: class.to_owned(),
                count: Some(count),
                ..Request::default()
            }]
        }));
    }
}

/// The requests are named as in Kubernetes: by the position of the container, and of the resource among its requests.
fn demands<'a>(spec: &'a PodSpec, resource: &str) -> Vec<Demand<'a>> {
    let init: &[Container] = spec.init_containers.as_deref().unwrap_or_default();
    let all = init.iter().chain(&spec.containers).enumerate().filter_map(|(position, container)| {
        let requests = container.resources.as_ref()?.requests.as_ref()?;
        let count = requests.get(resource)?.0.parse::<Quantity>().ok()?.value();
        (count > 0).then(|| Demand {
            position,
            container: &container.name,
            name: format!(
                "container-{position}-request-{}",
                requests.keys().take_while(|name| *name != resource).count()
            ),
            count: u16::try_from(count).unwrap_or(u16::MAX).into(),
            stays: position >= init.len() || container.restart_policy.as_deref() == Some("Always"),
        })
    });
    all.collect()
}

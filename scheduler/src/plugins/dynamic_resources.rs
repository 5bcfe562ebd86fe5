//! DynamicResources: a node must reach the devices of the pod's allocated claims, and have devices for the others.
//!
//! It prefers the nodes on which requests get their earlier alternatives.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use client::Key;
use client::resource_claims::{CONSUMERS_MAX, PodClaim};
use k8s_openapi::api::resource::v1::AllocationResult;

use crate::allocator::{Allocator, Assigned, Stop, allocation};
use crate::facts::PodInfo;
use crate::facts::devices::{ClaimSpec, ResourceClaim};
use crate::plugin::{Candidate, Reason, Refusal, normalize};
use crate::rejection::Rejection;
use crate::selectors::stable_hash;
use crate::snapshot::{Devices, NodeFacts, NodeRef, Slot};

mod extended;

use extended::Extended;
pub(crate) use extended::ExtendedClaim;

/// The most alternatives of a request.
const ALTERNATIVES_MAX: usize = 8;

/// The ResourceClaims of one pod, for one cycle.
pub(crate) struct DeviceClaims<'a> {
    devices: &'a Devices,
    candidate: &'a Candidate<'a>,
    /// All that bear on the pod, whether or not they exist.
    pub(crate) keys: Vec<Key>,
    /// Those that the pod names and that exist, each once.
    claims: Vec<&'a Arc<ResourceClaim>>,
    extended: Option<Extended<'a>>,
    allocator: Allocator<'a>,
    /// Why no node will do.
    blocked: RefCell<Option<Reason>>,
    /// Preemption asks about a node many times, and frees no device.
    outcomes: RefCell<BTreeMap<Slot, Result<Rc<Placement>, Reason>>>,
    /// The allocated claims that have kept the pod from a node.
    unavailable: RefCell<BTreeSet<Key>>,
}

/// The devices that the pod gets on one node.
struct Placement {
    assigned: Vec<Assigned>,
    extended: Option<ExtendedClaim>,
    score: usize,
}

/// The claims that a pod needs on its node.
#[derive(Debug)]
pub(crate) struct DevicePlan {
    /// Each with its allocation, unless it has one already.
    pub(crate) claims: Vec<(Key, Option<AllocationResult>)>,
    /// The one of them that has to be created.
    pub(crate) extended: Option<ExtendedClaim>,
}

/// A claim that a pod without a node lets go of.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) claim: Arc<ResourceClaim>,
    /// No other pod uses its devices.
    pub(crate) deallocate: bool,
    /// It was made for the pod's extended resources on one node.
    pub(crate) delete: bool,
}

impl<'a> DeviceClaims<'a> {
    /// `None` if the pod needs no claim on any node.
    pub(crate) fn new(candidate: &'a Candidate<'a>, pod: &'a PodInfo, devices: &'a Devices) -> Option<Box<Self>> {
        let extended = Extended::new(candidate.uid, pod, devices);
        if pod.resource_claims.is_empty() && extended.is_none() {
            return None;
        }
        let mut all = Box::new(Self {
            devices,
            candidate,
            keys: Vec::new(),
            claims: Vec::new(),
            extended,
            allocator: Allocator::new(devices),
            blocked: RefCell::default(),
            outcomes: RefCell::default(),
            unavailable: RefCell::default(),
        });
        let mut blocked = devices.stale.then(|| Reason::from(Rejection::ResourceClaimsUnread));
        for claim in &*pod.resource_claims {
            let problem = all.read(pod, claim).err();
            blocked = blocked.or(problem);
        }
        if let Some(extended) = &all.extended {
            blocked = blocked.or(extended.problem(devices));
            all.keys.push(extended.key.clone());
        }
        all.blocked = RefCell::new(blocked);
        Some(all)
    }

    fn read(&mut self, pod: &PodInfo, wanted: &PodClaim) -> Result<(), Reason> {
        let (devices, uid) = (self.devices, self.candidate.uid);
        let (name, is_generated) = match wanted {
            PodClaim::Named(name) => (name.as_str(), false),
            PodClaim::Generated(name) => (name.as_str(), true),
            PodClaim::Awaited(template) => return Err(Rejection::ResourceClaimAwaited { template }.into()),
        };
        let key = Key::new(&*pod.placed.namespace, name);
        if self.keys.contains(&key) {
            return Ok(());
        }
        self.keys.push(key.clone());
        let claim = devices.claim(&key).ok_or(Rejection::ResourceClaimMissing { claim: name })?;
        if is_generated && claim.owner.as_deref() != Some(uid) {
            let pod = format!("{}/{}", key.namespace, pod.name);
            return Err(Rejection::ResourceClaimNotOwned { claim: &key.to_string(), pod: &pod }.into());
        }
        self.claims.push(claim);
        if claim.deleting {
            return Err(Rejection::ResourceClaimDeleting { claim: name }.into());
        }
        if devices.is_held(&key) {
            return Err(Rejection::ResourceClaimPending { claim: &key.to_string() }.into());
        }
        if claim.consumers.len() >= CONSUMERS_MAX && !claim.is_reserved_for(uid) {
            return Err(Rejection::ResourceClaimFull.into());
        }
        let mut requests = claim.spec.requests.iter().flatten().filter(|_| claim.allocation.is_none());
        match requests.find(|request| !devices.classes.contains_key(&request.class)) {
            Some(request) => {
                Err(Rejection::DeviceClassMissing { request: &request.name, class: &request.class }.into())
            }
            None => Ok(()),
        }
    }

    /// Why no node will do. A node's devices can give a reason too, so it is final only after the filter.
    pub(crate) fn blocked(&self) -> Option<Reason> {
        self.blocked.borrow().clone()
    }

    /// Whether the pod gets an extended resource by a claim on this node.
    pub(crate) fn provides(&self, resource: &str, node: &NodeFacts) -> bool {
        self.extended.as_ref().is_some_and(|extended| extended.class_on(resource, node).is_some())
    }

    pub(crate) fn filter(&self, node: NodeRef<'_>) -> Option<Refusal> {
        let reason = self.blocked().or_else(|| self.placement(node).err())?;
        Some(Refusal { reasons: vec![reason], resolvable: false })
    }

    pub(crate) fn score(&self, nodes: &[NodeRef<'_>]) -> Vec<i64> {
        let scores = nodes.iter().map(|node| self.placement(*node).map_or(0, |placement| placement.score));
        let mut scores: Vec<i64> = scores.map(|score| i64::try_from(score).unwrap_or_default()).collect();
        normalize(&mut scores, false);
        scores
    }

    fn placement(&self, node: NodeRef<'_>) -> Result<Rc<Placement>, Reason> {
        self.outcomes.borrow_mut().entry(node.slot).or_insert_with(|| self.place(node.facts).map(Rc::new)).clone()
    }

    fn place(&self, node: &NodeFacts) -> Result<Placement, Reason> {
        let mut is_available = true;
        for claim in &self.claims {
            let is_elsewhere = claim.allocation.as_ref().is_some_and(|allocation| !allocation.is_reachable_from(node));
            if is_elsewhere || self.devices.failure_of(claim).is_some() {
                self.unavailable.borrow_mut().insert(claim.key.clone());
                is_available = false;
            }
        }
        if !is_available {
            return Err(Rejection::ResourceClaimUnavailable.into());
        }
        let extended = self.extended.as_ref().and_then(|extended| extended.claim_on(self.candidate.spec, node));
        let specs: Vec<&ClaimSpec> = self.open(extended.as_ref()).into_iter().map(|(_, spec)| spec).collect();
        let found = if specs.is_empty() { Ok(Vec::new()) } else { self.allocator.allocate(&specs, node) };
        let assigned = found.map_err(|stop| match stop {
            Stop::Node(reason) => reason,
            Stop::Pod(reason) => self.blocked.borrow_mut().get_or_insert(reason).clone(),
        })?;
        let chosen: BTreeMap<_, _> =
            assigned.iter().map(|one| ((one.claim, one.request), one.alternative)).collect_map();
        let prioritized = chosen.into_iter().filter(|((claim, request), _)| specs[*claim].requests[*request].len() > 1);
        let score = prioritized.map(|(_, alternative)| ALTERNATIVES_MAX.saturating_sub(alternative)).sum();
        Ok(Placement { assigned, extended, score })
    }

    /// The claims that need an allocation, in the order in which the allocator gets them.
    fn open<'s>(&'s self, extended: Option<&'s ExtendedClaim>) -> Vec<(&'s Key, &'s ClaimSpec)> {
        let own = self.claims.iter().filter(|claim| claim.allocation.is_none()).map(|claim| (&claim.key, &claim.spec));
        own.chain(extended.map(|claim| (&claim.key, &claim.spec))).collect()
    }

    /// What has to be written if the pod goes to this node; `None` if it needs no claim there.
    pub(crate) fn plan(&self, node: NodeRef<'_>) -> Option<DevicePlan> {
        let placement = self.placement(node).ok()?;
        let allocated = self.claims.iter().filter(|claim| claim.allocation.is_some());
        let mut claims: Vec<_> = allocated.map(|claim| (claim.key.clone(), None)).collect();
        for (position, (key, spec)) in self.open(placement.extended.as_ref()).into_iter().enumerate() {
            let assigned: Vec<&Assigned> = placement.assigned.iter().filter(|one| one.claim == position).collect();
            let salt = stable_hash(&(key, self.candidate.uid));
            claims.push((key.clone(), Some(allocation(spec, &assigned, self.devices, &node.facts.name, salt))));
        }
        (!claims.is_empty()).then(|| DevicePlan { claims, extended: placement.extended.clone() })
    }

    /// What the pod lets go of when it has found no node: what was reserved for it, and what keeps it from a node and serves nobody.
    pub(crate) fn releases(&self) -> Vec<Release> {
        let (uid, unavailable) = (self.candidate.uid, self.unavailable.borrow());
        let mut releases = Vec::new();
        for claim in &self.claims {
            let (is_reserved, is_unavailable) = (claim.is_reserved_for(uid), unavailable.contains(&claim.key));
            let deallocate = claim.consumers.len() == usize::from(is_reserved);
            if (is_reserved && (claim.is_protected() || is_unavailable)) || (is_unavailable && deallocate) {
                releases.push(Release { claim: Arc::clone(claim), deallocate, delete: false });
            }
        }
        let leftover = self.extended.as_ref().and_then(|extended| extended.leftover);
        // Another pod may name it like any claim, and keeps its devices.
        releases.extend(leftover.map(|claim| Release {
            claim: Arc::clone(claim),
            deallocate: claim.consumers.iter().all(|consumer| consumer.uid == uid),
            delete: true,
        }));
        releases.retain(|release| !self.devices.stale && !self.devices.is_held(&release.claim.key));
        releases
    }
}

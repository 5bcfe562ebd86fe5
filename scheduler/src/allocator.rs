//! The allocator of dynamic resource allocation: finds devices on one node for all claims of a pod.
//!
//! It lists the candidates of each request and then [searches](search) among them. Work is counted in steps and not in time, so that
//! every master decides alike.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use cel::device::Selector;
use client::resource_claims::{rule_selects, tolerates};
use k8s_openapi::api::resource::v1::DeviceTaint;

use crate::facts::NodeFacts;
use crate::facts::devices::{Amounts, ClaimSpec, Device, Request, Slice};
use crate::plugin::Reason;
use crate::rejection::{Rejection, one_clause};
use crate::snapshot::{Devices, Pool};

mod results;
mod search;

pub(crate) use results::allocation;
use search::{Alternative, Candidate, Need, Offer, Search};

/// The most devices of a claim, as in Kubernetes.
const CLAIM_DEVICES_MAX: usize = 32;
/// The most devices that are allocated for a pod at once. It bounds the depth of the search.
const POD_DEVICES_MAX: usize = 256;
/// For all nodes of one cycle. A step is a look at one device, or a unit of CEL's cost.
const CYCLE_STEPS: usize = 2_000_000;
/// For the search on one node.
const SEARCH_STEPS: usize = 200_000;
/// For each evaluation of a selector, besides its cost.
const EVALUATION_STEPS: usize = 16;

/// Why a node has no devices for a pod.
#[derive(Clone, Debug)]
pub(crate) enum Stop {
    /// Another node may have some.
    Node(Reason),
    /// Something is wrong with the claims, which a node that happens to fit would hide.
    Pod(Reason),
}

impl Stop {
    fn limit() -> Self {
        Self::Node(Rejection::DeviceSearchLimit.into())
    }
}

/// A device that a request gets.
pub(crate) struct Assigned {
    /// Positions among the claims, their requests and the alternatives of those.
    pub(crate) claim: usize,
    pub(crate) request: usize,
    pub(crate) alternative: usize,
    slice: Arc<Slice>,
    device: usize,
    consumed: Amounts,
}

/// It lives for one cycle.
pub(crate) struct Allocator<'a> {
    devices: &'a Devices,
    steps_left: Cell<usize>,
    /// By their source.
    selectors: RefCell<BTreeMap<String, Rc<Compiled>>>,
}

struct Compiled {
    selector: Result<Selector, String>,
    /// By the address of the device: one that many nodes reach is evaluated once.
    verdicts: RefCell<BTreeMap<usize, Result<bool, String>>>,
}

impl<'a> Allocator<'a> {
    pub(crate) fn new(devices: &'a Devices) -> Self {
        Self { devices, steps_left: Cell::new(CYCLE_STEPS), selectors: RefCell::default() }
    }

    fn spend(&self, steps: usize) -> Result<(), Stop> {
        let left = self.steps_left.get().checked_sub(steps);
        self.steps_left.set(left.unwrap_or_default());
        left.map(drop).ok_or_else(Stop::limit)
    }

    /// The devices for all requests of the claims, in their order.
    pub(crate) fn allocate(&self, claims: &[&ClaimSpec], node: &NodeFacts) -> Result<Vec<Assigned>, Stop> {
        self.spend(claims.iter().map(|claim| claim.requests.len()).sum())?;
        check_size(claims)?;
        let pools = self.devices.pools_for(&node.name);
        let (offers, is_partial) = self.offers(&pools, node)?;
        let mut needs = Vec::new();
        for (claim, spec) in claims.iter().enumerate() {
            for (request, requests) in spec.requests.iter().enumerate() {
                let mut alternatives = Vec::new();
                for (position, wanted) in requests.iter().enumerate() {
                    // Nobody knows what all devices are while some are missing.
                    if is_partial && wanted.count.is_none() {
                        return Err(Stop::Node(Rejection::DevicePoolUnusable.into()));
                    }
                    alternatives.push(self.alternative(spec, position, wanted, &offers)?);
                }
                needs.push(Need { claim, request, constraints: &spec.constraints, alternatives });
            }
        }
        let counters: Vec<_> = pools.iter().map(|pool| self.counters_left(pool)).collect::<Result<_, _>>()?;
        let allowed = SEARCH_STEPS.min(self.steps_left.get());
        let mut search = Search::new(&needs, &counters, allowed);
        let found = search.run();
        self.spend(allowed - search.steps_left)?;
        if found? {
            return Ok(search.assigned());
        }
        let mut candidates = needs.iter().flat_map(|need| &need.alternatives).flat_map(|one| &one.candidates);
        let otherwise = if is_partial { Rejection::DevicePoolUnusable } else { Rejection::NoDevices };
        Err(Stop::Node(candidates.find_map(|candidate| candidate.error.clone()).unwrap_or_else(|| otherwise.into())))
    }

    /// The devices that the node reaches, and whether it also reaches a pool that cannot be used.
    fn offers<'p>(&'p self, pools: &'p [Arc<Pool>], node: &NodeFacts) -> Result<(Vec<Offer<'p>>, bool), Stop> {
        let (mut offers, mut is_partial) = (Vec::new(), false);
        for (position, pool) in pools.iter().enumerate() {
            for slice in &pool.slices {
                self.spend(1 + slice.devices.len())?;
                let mut reached = slice.devices.iter().enumerate().filter(|(_, device)| device.reach.includes(node));
                if pool.is_usable {
                    offers.extend(reached.map(|(index, device)| Offer {
                        pool: position,
                        slice,
                        index,
                        device,
                        used: self.devices.use_of(&device.id),
                    }));
                } else {
                    is_partial |= *slice.node == *node.name || reached.next().is_some();
                }
            }
        }
        // A device that has to be attached first comes last.
        offers.sort_by_key(|offer| offer.device.binding_conditions.is_some());
        Ok((offers, is_partial))
    }

    /// What allocated devices leave of a pool's counters, whichever node they are on.
    fn counters_left<'p>(&self, pool: &'p Pool) -> Result<BTreeMap<&'p str, i128>, Stop> {
        let all = pool.slices.iter().flat_map(|slice| &slice.counters);
        let mut left: BTreeMap<&str, i128> = all.map(|(name, amount)| (name.as_str(), *amount)).collect_map();
        self.spend(left.len())?;
        for device in pool.slices.iter().flat_map(|slice| &slice.devices).filter(|device| !device.counters.is_empty()) {
            if self.devices.use_of(&device.id).is_some() {
                self.spend(device.counters.len())?;
                for (name, amount) in &device.counters {
                    *left.entry(name.as_str()).or_default() -= amount;
                }
            }
        }
        Ok(left)
    }

    fn alternative<'p>(
        &self,
        spec: &ClaimSpec,
        position: usize,
        request: &'p Request,
        offers: &'p [Offer<'p>],
    ) -> Result<Alternative<'p>, Stop> {
        let missing =
            || Stop::Pod(Rejection::DeviceClassMissing { request: &request.name, class: &request.class }.into());
        let class = self.devices.classes.get(&request.class).ok_or_else(missing)?;
        let sources = class.selectors.iter().chain(&request.selectors);
        let selectors: Vec<Rc<Compiled>> = sources.map(|source| self.compiled(source)).collect::<Result<_, _>>()?;
        let (mut candidates, mut is_short) = (Vec::new(), false);
        for offer in offers {
            self.spend(1 + request.capacity.len())?;
            let is_taken = offer.used.is_some_and(|used| used.whole > 0 || !offer.device.is_shareable());
            let is_closed = (is_taken && !request.admin) || self.repels(offer, request)?;
            if is_closed && request.count.is_some() {
                continue;
            }
            let Some(consumed) = consumption(request, offer.device) else { continue };
            let error = match self.evaluate(&selectors, offer.device)? {
                Ok(false) => continue,
                Ok(true) => None,
                Err(problem) => {
                    Some(Reason::from(Rejection::DeviceSelectorFailed { request: &request.name, problem: &problem }))
                }
            };
            is_short |= is_closed;
            candidates.push(Candidate { offer, consumed, error });
        }
        let count = request.count.unwrap_or(if is_short { 0 } else { candidates.len() });
        let bound =
            spec.constraints.iter().map(|constraint| request.is_among(constraint.requests.as_deref())).collect();
        Ok(Alternative { position, request, count, bound, candidates })
    }

    /// Whether the device has a taint, of its own or by a rule, that the request does not tolerate.
    fn repels(&self, offer: &Offer<'_>, request: &Request) -> Result<bool, Stop> {
        let (slice, device) = (offer.slice, offer.device);
        let tolerations = request.tolerations.as_deref().unwrap_or_default();
        self.spend((device.taints.len() + self.devices.rules.len()) * (1 + tolerations.len() / 4))?;
        let rules =
            self.devices.rules.values().filter(|rule| rule_selects(rule, &slice.driver, &slice.pool, &device.name));
        Ok(device.taints.iter().chain(rules.map(|rule| &rule.taint)).any(|taint: &DeviceTaint| {
            matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute")
                && !tolerations.iter().any(|toleration| tolerates(toleration, taint))
        }))
    }

    fn compiled(&self, source: &str) -> Result<Rc<Compiled>, Stop> {
        self.spend(1 + source.len() / 256)?;
        let mut selectors = self.selectors.borrow_mut();
        if let Some(known) = selectors.get(source) {
            return Ok(Rc::clone(known));
        }
        self.spend(4 * source.len())?;
        let compiled = Rc::new(Compiled { selector: Selector::compile(source), verdicts: RefCell::default() });
        selectors.insert(source.to_owned(), Rc::clone(&compiled));
        Ok(compiled)
    }

    /// Whether all selectors match, or the error of the first that fails.
    fn evaluate(&self, selectors: &[Rc<Compiled>], device: &Device) -> Result<Result<bool, String>, Stop> {
        let address = std::ptr::from_ref(device).addr();
        for compiled in selectors {
            self.spend(1)?;
            let known = compiled.verdicts.borrow().get(&address).cloned();
            let verdict = match (known, &compiled.selector) {
                (Some(verdict), _) => verdict,
                (None, Err(error)) => Err(one_clause(error)),
                (None, Ok(selector)) => {
                    let (matches, cost) = selector.matches(&device.description);
                    self.spend(usize::try_from(cost).unwrap_or(usize::MAX).saturating_add(EVALUATION_STEPS))?;
                    let verdict = matches.map_err(|error| one_clause(&format!("runtime error: {error}")));
                    compiled.verdicts.borrow_mut().insert(address, verdict.clone());
                    verdict
                }
            };
            if verdict != Ok(true) {
                return Ok(verdict);
            }
        }
        Ok(Ok(true))
    }
}

fn check_size(claims: &[&ClaimSpec]) -> Result<(), Stop> {
    let least = |requests: &[Request]| requests.iter().map(|request| request.count.unwrap_or(1)).min().unwrap_or(1);
    let sizes = claims.iter().map(|claim| claim.requests.iter().map(|requests| least(requests)).sum::<usize>());
    let sizes: Vec<usize> = sizes.collect();
    if sizes.iter().any(|size| *size > CLAIM_DEVICES_MAX) || sizes.iter().sum::<usize>() > POD_DEVICES_MAX {
        return Err(Stop::Pod(Rejection::TooManyDevices.into()));
    }
    Ok(())
}

/// What the request takes of a device that is shared; `None` if the device cannot give what it asks for.
fn consumption(request: &Request, device: &Device) -> Option<Amounts> {
    if !request.capacity.iter().all(|(name, amount)| device.capacity.get(name).is_some_and(|has| has.value >= *amount))
    {
        return None;
    }
    let shared = device.capacity.iter().filter(|_| device.is_shareable());
    shared
        .map(|(name, capacity)| Some((name.clone(), capacity.taken_by(request.capacity.get(name).copied())?)))
        .collect()
}

#[cfg(test)]
mod tests;

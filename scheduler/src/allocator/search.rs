//! The search with backtracking: request by request, the first alternative and the first devices that leave a way for the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cel::device::Attribute;
use k8s_openapi::api::resource::v1::DeviceConstraint;

use super::{Assigned, CLAIM_DEVICES_MAX, POD_DEVICES_MAX, Stop};
use crate::facts::devices::{Amounts, Device, Request, Slice};
use crate::plugin::Reason;
use crate::snapshot::Use;

/// A device that the node reaches.
pub(super) struct Offer<'a> {
    /// The position of its pool among the node's.
    pub(super) pool: usize,
    pub(super) slice: &'a Arc<Slice>,
    /// Its position in the slice.
    pub(super) index: usize,
    pub(super) device: &'a Device,
    pub(super) used: Option<&'a Use>,
}

/// A device that could serve a request if nothing else were asked for.
pub(super) struct Candidate<'a> {
    pub(super) offer: &'a Offer<'a>,
    pub(super) consumed: Amounts,
    /// A selector has failed on it. As in Kubernetes, that stops the pod only if the search gets this far.
    pub(super) error: Option<Reason>,
}

pub(super) struct Alternative<'a> {
    pub(super) position: usize,
    pub(super) request: &'a Request,
    /// How many of the candidates it needs; 0 if it cannot be met.
    pub(super) count: usize,
    /// For each constraint of the claim, whether it applies.
    pub(super) bound: Vec<bool>,
    pub(super) candidates: Vec<Candidate<'a>>,
}

/// One request of one claim.
pub(super) struct Need<'a> {
    pub(super) claim: usize,
    pub(super) request: usize,
    pub(super) constraints: &'a [DeviceConstraint],
    pub(super) alternatives: Vec<Alternative<'a>>,
}

#[derive(Clone, Copy)]
struct Pick<'a> {
    need: &'a Need<'a>,
    alternative: &'a Alternative<'a>,
    candidate: &'a Candidate<'a>,
}

impl<'a> Pick<'a> {
    fn device(self) -> &'a Device {
        self.candidate.offer.device
    }

    fn is_admin(self) -> bool {
        self.alternative.request.admin
    }

    fn values(self, attribute: &str) -> &'a [Attribute] {
        self.device().description.attributes.get(attribute).map_or(&[], Attribute::values)
    }
}

pub(super) struct Search<'a> {
    needs: &'a [Need<'a>],
    /// What is left of each pool's counters, before the picks.
    counters: &'a [BTreeMap<&'a str, i128>],
    picks: Vec<Pick<'a>>,
    pub(super) steps_left: usize,
}

impl<'a> Search<'a> {
    pub(super) fn new(needs: &'a [Need<'a>], counters: &'a [BTreeMap<&'a str, i128>], steps: usize) -> Self {
        Self { needs, counters, picks: Vec::new(), steps_left: steps }
    }

    /// Whether all needs can be met.
    pub(super) fn run(&mut self) -> Result<bool, Stop> {
        if has_enough(self.needs) { self.satisfy(0) } else { Ok(false) }
    }

    pub(super) fn assigned(&self) -> Vec<Assigned> {
        let all = self.picks.iter().map(|pick| Assigned {
            claim: pick.need.claim,
            request: pick.need.request,
            alternative: pick.alternative.position,
            slice: Arc::clone(pick.candidate.offer.slice),
            device: pick.candidate.offer.index,
            consumed: pick.candidate.consumed.clone(),
        });
        all.collect()
    }

    /// Meets the needs from this one on.
    fn satisfy(&mut self, next: usize) -> Result<bool, Stop> {
        let needs = self.needs;
        let Some(need) = needs.get(next) else { return Ok(true) };
        let in_claim = self.picks.iter().filter(|pick| pick.need.claim == need.claim).count();
        let room = (CLAIM_DEVICES_MAX - in_claim).min(POD_DEVICES_MAX - self.picks.len());
        for alternative in need.alternatives.iter().filter(|alternative| (1..=room).contains(&alternative.count)) {
            if self.choose(next, alternative, &alternative.candidates, alternative.count)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Picks so many more of these candidates for a need, and then meets the later needs.
    fn choose(
        &mut self,
        position: usize,
        alternative: &'a Alternative<'a>,
        mut candidates: &'a [Candidate<'a>],
        missing: usize,
    ) -> Result<bool, Stop> {
        if missing == 0 {
            return self.satisfy(position + 1);
        }
        let needs = self.needs;
        let need = &needs[position];
        while candidates.len() >= missing
            && let Some((candidate, later)) = candidates.split_first()
        {
            candidates = later;
            let checks = 1 + need.constraints.len() + candidate.offer.device.counters.len() + candidate.consumed.len();
            self.steps_left = self.steps_left.checked_sub(1 + checks * self.picks.len() / 4).ok_or_else(Stop::limit)?;
            if let Some(error) = &candidate.error {
                return Err(Stop::Pod(error.clone()));
            }
            let pick = Pick { need, alternative, candidate };
            if self.has_room_for(pick) && self.keeps_constraints(pick) {
                self.picks.push(pick);
                if self.choose(position, alternative, later, missing - 1)? {
                    return Ok(true);
                }
                self.picks.pop();
            }
        }
        Ok(false)
    }

    /// Admin access takes nothing, but a claim has each exclusive device once.
    fn has_room_for(&self, new: Pick<'a>) -> bool {
        let (device, offer) = (new.device(), new.candidate.offer);
        let same = || self.picks.iter().copied().filter(|pick| std::ptr::eq(pick.device(), device));
        let clashes = |pick: Pick<'a>| pick.need.claim == new.need.claim || !(pick.is_admin() || new.is_admin());
        if !device.is_shareable() && same().any(clashes) {
            return false;
        }
        if new.is_admin() {
            return true;
        }
        let sharers = || same().filter(|pick| !pick.is_admin());
        let has_capacity = new.candidate.consumed.iter().all(|(name, amount)| {
            let earlier = offer.used.and_then(|used| used.consumed.get(name)).copied().unwrap_or_default();
            let picked: i128 = sharers().filter_map(|pick| Some(pick.candidate.consumed.get(name)?.nano_value())).sum();
            device
                .capacity
                .get(name)
                .is_some_and(|has| earlier + picked + amount.nano_value() <= has.value.nano_value())
        });
        // A shared device takes its counters once.
        let is_counted = device.counters.is_empty() || offer.used.is_some() || sharers().next().is_some();
        has_capacity && (is_counted || self.has_counters_for(offer))
    }

    fn has_counters_for(&self, offer: &Offer<'_>) -> bool {
        let mut opened: Vec<&Device> = Vec::new();
        for pick in self.picks.iter().filter(|pick| !pick.is_admin()) {
            let other = pick.candidate.offer;
            if other.pool == offer.pool
                && other.used.is_none()
                && !opened.iter().any(|it| std::ptr::eq(*it, other.device))
            {
                opened.push(other.device);
            }
        }
        offer.device.counters.iter().all(|(name, amount)| {
            let all = opened.iter().flat_map(|device| &device.counters);
            let taken: i128 = all.filter(|(other, _)| other == name).map(|(_, amount)| *amount).sum();
            self.counters[offer.pool].get(name.as_str()).is_some_and(|left| taken + amount <= *left)
        })
    }

    /// Devices match if they have a value of the attribute in common, and are distinct if no two have.
    fn keeps_constraints(&self, new: Pick<'a>) -> bool {
        let mut applying = new.need.constraints.iter().enumerate().filter(|(index, _)| new.alternative.bound[*index]);
        applying.all(|(index, constraint)| {
            let others =
                || self.picks.iter().filter(|pick| pick.need.claim == new.need.claim && pick.alternative.bound[index]);
            let is_matched = constraint.match_attribute.as_deref().is_none_or(|name| {
                new.values(name).iter().any(|value| others().all(|other| other.values(name).contains(value)))
            });
            let is_distinct = constraint.distinct_attribute.as_deref().is_none_or(|name| {
                let values = new.values(name);
                !values.is_empty()
                    && others().all(|other| other.values(name).iter().all(|value| !values.contains(value)))
            });
            is_matched && is_distinct
        })
    }
}

/// Counting rules out the commonest hopeless case, which the search would find out only by trying every order.
fn has_enough(needs: &[Need<'_>]) -> bool {
    let (mut wanted, mut offered) = (0, BTreeSet::new());
    for need in needs {
        let possible = need.alternatives.iter().filter(|one| (1..=one.candidates.len()).contains(&one.count));
        let Some(least) = possible.map(|one| one.count).min() else { return false };
        let devices =
            || need.alternatives.iter().flat_map(|one| &one.candidates).map(|candidate| candidate.offer.device);
        if need.alternatives.iter().all(|one| !one.request.admin) && devices().all(|device| !device.is_shareable()) {
            wanted += least;
            offered.extend(devices().map(|device| std::ptr::from_ref(device).addr()));
        }
    }
    wanted <= offered.len()
}

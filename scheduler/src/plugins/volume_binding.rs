//! VolumeBinding: a node must reach the pod's bound volumes, and have or be able to get a volume for each claim that waits for it.
//! Among such nodes, it prefers those whose storage the claims fill least.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::storage::{Claim, Volume, size_text};

use super::balanced_allocation::share;
use crate::facts::PodInfo;
use crate::facts::storage::Class;
use crate::plugin::{Reason, Refusal, SCORE_MAX};
use crate::rejection::{ADVICE, Rejection, escaped};
use crate::snapshot::{Choice, NodeFacts, Storage};

/// A claim, and what its user can do to let its pod be scheduled.
pub(crate) type Advice = (Arc<Claim>, String);

/// The claims of one pod.
pub(crate) struct Claims<'a> {
    storage: &'a Storage,
    /// Why no node will do until a claim changes.
    pub(crate) blocked: Option<Reason>,
    /// The volume of each bound claim, if it exists.
    pub(crate) bound: Vec<Option<&'a Arc<Volume>>>,
    /// The smallest request first, so that it does not take a volume that only a larger one could use.
    delayed: Vec<Delayed<'a>>,
}

/// A claim that is bound when the pod's node is known.
struct Delayed<'a> {
    claim: &'a Arc<Claim>,
    class: &'a Class,
    source: Source<'a>,
}

/// The bytes that a pod's claims of one class request, and those that a node offers for them.
#[derive(Clone, Copy, Default)]
struct Demand {
    requested: i64,
    offered: i64,
}

enum Source<'a> {
    /// It has been decided for this volume.
    Volume(Option<&'a Arc<Volume>>),
    /// A volume is being created for this node.
    Node(&'a str),
    /// One of these volumes, or else a new one.
    Open(Vec<&'a Arc<Volume>>),
}

impl<'a> Claims<'a> {
    pub(crate) fn new(uid: &str, pod: &PodInfo, storage: &'a Storage) -> Self {
        let mut claims = Self { storage, blocked: None, bound: Vec::new(), delayed: Vec::new() };
        claims.blocked = claims.read(uid, pod).err();
        claims.delayed.sort_by_key(|delayed| delayed.claim.request.bytes);
        claims
    }

    fn read(&mut self, uid: &str, pod: &PodInfo) -> Result<(), Reason> {
        let (storage, mut has_immediate) = (self.storage, false);
        for (key, ephemeral) in &*pod.volumes.claims {
            let name = || escaped(&key.name);
            let claim = storage.claims.get(key).ok_or_else(|| match *ephemeral {
                true => Reason::from(Rejection::EphemeralClaimMissing { claim: &name() }),
                false => Reason::from(Rejection::ClaimMissing { claim: &name() }),
            })?;
            if claim.phase == "Lost" {
                return Err(Rejection::ClaimLost { claim: &name(), volume: &escaped(&claim.volume) }.into());
            }
            if claim.deleting {
                return Err(Rejection::ClaimDeleting { claim: &name() }.into());
            }
            if *ephemeral && claim.owner.as_deref() != Some(uid) {
                let pod = format!("{}/{}", key.namespace, pod.name);
                return Err(Rejection::ClaimNotOwned { claim: &key.to_string(), pod: &pod }.into());
            }
            match storage.classes.get(&claim.request.class) {
                _ if claim.is_bound() => self.bound.push(storage.volume(&claim.volume)),
                Some(class) if class.waits_for_consumer && claim.volume.is_empty() => {
                    self.delayed.push(Delayed { claim, class, source: source(storage, claim) });
                }
                _ => has_immediate = true,
            }
        }
        if has_immediate { Err(Rejection::UnboundClaims.into()) } else { Ok(()) }
    }

    pub(crate) fn filter(&self, node: &NodeFacts) -> Option<Refusal> {
        let bound = self.bound.iter().find_map(|volume| match volume {
            None => Some(Rejection::VolumeGone),
            Some(volume) => {
                (!volume.is_reachable_from(&node.name, &node.labels)).then_some(Rejection::VolumeUnreachable)
            }
        });
        let reasons: Vec<Reason> = bound.into_iter().chain(self.choose(node).err()).map(Reason::from).collect();
        (!reasons.is_empty()).then_some(Refusal { reasons, resolvable: false })
    }

    /// How each delayed claim gets its volume if the pod goes to this node.
    pub(crate) fn choose(&self, node: &NodeFacts) -> Result<Vec<Choice>, Rejection<'static>> {
        let mut choices: Vec<Choice> = Vec::new();
        for Delayed { claim, class, source } in &self.delayed {
            let is_usable = |volume: &&Arc<Volume>| {
                let mut chosen = choices.iter().filter_map(|choice| choice.volume.as_ref());
                volume.is_reachable_from(&node.name, &node.labels) && !chosen.any(|chosen| chosen.name == volume.name)
            };
            let volume = match source {
                Source::Volume(volume) => Some(volume.filter(is_usable).ok_or(Rejection::NoVolume)?),
                Source::Node(name) if **name == *node.name => None,
                Source::Node(_) => return Err(Rejection::NoVolume),
                Source::Open(volumes) => match volumes.iter().copied().find(is_usable) {
                    Some(volume) => Some(volume),
                    None if class.provisioner.is_none() || !class.allows(&node.labels) => {
                        return Err(Rejection::NoVolume);
                    }
                    None if self.has_room(claim, class, node) => None,
                    None => return Err(Rejection::NoCapacity),
                },
            };
            choices.push(Choice { claim: Arc::clone(claim), volume: volume.cloned() });
        }
        Ok(choices)
    }

    /// The percentage of the offered storage that the claims leave free, averaged over their classes. As in Kubernetes, the
    /// offer is that of the existing volumes if any is chosen, and otherwise the capacity for new ones.
    pub(crate) fn score(&self, node: &NodeFacts) -> i64 {
        let choices = self.choose(node).unwrap_or_default();
        let has_existing = choices.iter().any(|choice| choice.volume.is_some());

        let mut classes: BTreeMap<&str, Demand> = BTreeMap::new();
        for (Choice { claim, volume }, delayed) in choices.iter().zip(&self.delayed) {
            let request = &claim.request;
            let known = classes.get(&*request.class).copied().unwrap_or_default();
            let offered = match volume {
                Some(volume) => Some(known.offered.saturating_add(volume.offer.bytes)),
                None if has_existing || !self.is_tracked(delayed.class) => None,
                None => self.storage.room_for(&request.class, request.bytes, &node.labels).map(|room| room.free),
            };
            if let Some(offered) = offered {
                let requested = known.requested.saturating_add(request.bytes);
                classes.insert(&request.class, Demand { requested, offered });
            }
        }

        let offers = classes.values().filter(|demand| demand.offered > 0);
        let sum: i64 = offers.map(|demand| SCORE_MAX - share(demand.requested, demand.offered, SCORE_MAX)).sum();
        sum / i64::try_from(classes.len().max(1)).unwrap_or(i64::MAX)
    }

    fn is_tracked(&self, class: &Class) -> bool {
        let driver = class.provisioner.as_ref().and_then(|name| self.storage.drivers.get(name));
        driver.is_some_and(|driver| driver.publishes_capacity)
    }

    fn has_room(&self, claim: &Claim, class: &Class, node: &NodeFacts) -> bool {
        !self.is_tracked(class)
            || self.storage.room_for(&claim.request.class, claim.request.bytes, &node.labels).is_some()
    }

    /// What to do about the claims that no node at all can serve.
    pub(crate) fn advice(&self) -> Vec<Advice> {
        let advice = self.delayed.iter().filter_map(|Delayed { claim, class, source }| {
            if !matches!(source, Source::Open(volumes) if volumes.is_empty()) {
                return None;
            }
            let (name, size) = (&claim.request.class, size_text(claim.request.bytes));
            let why = match self.storage.most_room(name) {
                _ if class.provisioner.is_none() => {
                    format!("no available PersistentVolume of class {name:?} matches it: create one, or request less")
                }
                _ if !self.is_tracked(class) => return None,
                None => format!("no node offers storage of class {name:?}: check that its driver runs, or use another class"),
                Some(most) if most < claim.request.bytes => format!(
                    "the most that a node has free in class {name:?} is {}: create the claim again with a smaller request, or add \
                     disk space",
                    size_text(most)
                ),
                Some(_) => return None,
            };
            Some((Arc::clone(claim), format!("{ADVICE}{:?} requests {size}, and {why}.", claim.key.name)))
        });
        advice.collect()
    }
}

fn source<'a>(storage: &'a Storage, claim: &'a Claim) -> Source<'a> {
    if let Some(volume) = storage.reserved_for(claim) {
        return Source::Volume(Some(volume));
    }
    match (&claim.selected_node, storage.assumed(&claim.key)) {
        (Some(node), _) => Source::Node(node),
        (None, Some(assumed)) => match &assumed.volume {
            Some(name) => Source::Volume(storage.volume(name).filter(|volume| volume.is_available())),
            None => Source::Node(&assumed.node),
        },
        (None, None) => Source::Open(storage.available_for(claim)),
    }
}

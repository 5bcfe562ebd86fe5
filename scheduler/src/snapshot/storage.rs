//! The claims, volumes and storage classes of a snapshot, with what the scheduler has chosen for claims that are not bound yet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use apimachinery::selector::Operator;
use client::Key;
use client::storage::{AccessModes, Claim, Volume};

use crate::facts::storage::{Attachment, Capacity, Class, Driver, Limits, PodVolumes};
use crate::selectors::stable_hash;

/// How a claim gets its volume on a node.
#[derive(Clone, Debug)]
pub(crate) struct Choice {
    pub(crate) claim: Arc<Claim>,
    /// `None`: a provisioner creates one.
    pub(crate) volume: Option<Arc<Volume>>,
}

/// A choice that pods wait for. It binds later pods with the same claim.
#[derive(Clone, Debug)]
pub(crate) struct Assumed {
    pub(crate) node: Box<str>,
    pub(crate) volume: Option<String>,
    pods: usize,
}

/// Volumes by rank and name, the best fit first.
type Ranked = BTreeMap<((u32, AccessModes, i64), String), Arc<Volume>>;
/// Capacities by the hash of one label that their nodes must have, or by `None`.
type Capacities = BTreeMap<Option<u64>, BTreeMap<Key, Capacity>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    pub(crate) claims: HashMap<Key, Arc<Claim>>,
    pub(crate) classes: HashMap<String, Arc<Class>>,
    pub(crate) drivers: HashMap<String, Driver>,
    /// By node.
    pub(crate) limits: HashMap<String, Limits>,
    volumes: HashMap<String, Arc<Volume>>,
    /// By class.
    available: HashMap<String, Ranked>,
    /// The volumes whose `claimRef` names each claim.
    reserved: BTreeSet<(Key, String)>,
    /// By class.
    capacities: HashMap<String, Capacities>,
    /// For each node, its VolumeAttachments with the names of their volumes.
    attachments: HashMap<String, BTreeMap<Key, String>>,
    /// How many placed pods use each claim.
    users: HashMap<Key, i64>,
    assumed: HashMap<Key, Assumed>,
    /// The claim for which each volume is assumed.
    taken: HashMap<String, Key>,
}

fn anchor(capacity: &Capacity) -> Option<u64> {
    capacity.nodes.value.requirements().iter().find_map(|requirement| match &requirement.operator {
        Operator::In(values) if values.len() == 1 => Some(stable_hash(&(&requirement.key, &values[0]))),
        _ => None,
    })
}

impl Storage {
    pub(crate) fn volume(&self, name: &str) -> Option<&Arc<Volume>> {
        self.volumes.get(name)
    }

    /// Returns the volume that was there.
    pub(crate) fn set_volume(&mut self, name: &str, volume: Option<Arc<Volume>>) -> Option<Arc<Volume>> {
        let before = self.volumes.remove(name);
        if let Some(before) = &before {
            if let Some(available) = self.available.get_mut(&before.offer.class) {
                available.remove(&(before.offer.rank(), name.to_owned()));
                if available.is_empty() {
                    self.available.remove(&before.offer.class);
                }
            }
            if let Some(claim) = &before.claim {
                self.reserved.remove(&(claim.key.clone(), name.to_owned()));
            }
        }
        if let Some(volume) = volume {
            if volume.is_available() {
                let available = self.available.entry(volume.offer.class.clone()).or_default();
                available.insert((volume.offer.rank(), name.to_owned()), volume.clone());
            }
            self.reserved.extend(volume.claim.as_ref().map(|claim| (claim.key.clone(), name.to_owned())));
            self.volumes.insert(name.to_owned(), volume);
        }
        before
    }

    /// The volumes that the claim could take, the best fit first.
    pub(crate) fn available_for(&self, claim: &Claim) -> Vec<&Arc<Volume>> {
        let available = self.available.get(&claim.request.class).into_iter().flat_map(BTreeMap::values);
        available.filter(|volume| !self.taken.contains_key(&volume.name) && volume.mismatch(claim).is_none()).collect()
    }

    /// A volume that is reserved for the claim and suits it.
    pub(crate) fn reserved_for(&self, claim: &Claim) -> Option<&Arc<Volume>> {
        let from = self.reserved.range((claim.key.clone(), String::new())..);
        let mut volumes = from.take_while(|(key, _)| *key == claim.key).filter_map(|(_, name)| self.volumes.get(name));
        volumes.find(|volume| volume.is_for(claim) && volume.mismatch(claim).is_none())
    }

    pub(crate) fn set_capacity(&mut self, key: &Key, before: Option<&Capacity>, after: Option<Capacity>) {
        if let Some(before) = before
            && let Some(of_class) = self.capacities.get_mut(&before.class)
            && let Some(anchored) = of_class.get_mut(&anchor(before))
        {
            anchored.remove(key);
            if anchored.is_empty() {
                of_class.remove(&anchor(before));
            }
            if of_class.is_empty() {
                self.capacities.remove(&before.class);
            }
        }
        if let Some(after) = after {
            let of_class = self.capacities.entry(after.class.clone()).or_default();
            of_class.entry(anchor(&after)).or_default().insert(key.clone(), after);
        }
    }

    /// A capacity from which a volume of this class and size can be created for a node with these labels.
    pub(crate) fn room_for(&self, class: &str, bytes: i64, labels: &BTreeMap<String, String>) -> Option<&Capacity> {
        let capacities = self.capacities.get(class)?;
        let anchors = labels.iter().map(|label| Some(stable_hash(&label))).chain([None]);
        let mut candidates = anchors.filter_map(|anchor| capacities.get(&anchor)).flat_map(BTreeMap::values);
        candidates.find(|capacity| {
            capacity.bytes >= bytes && capacity.nodes.value.matches(|key| labels.get(key).map(String::as_str))
        })
    }

    /// The largest volume of the class that can be created anywhere.
    pub(crate) fn most_room(&self, class: &str) -> Option<i64> {
        self.capacities.get(class)?.values().flat_map(BTreeMap::values).map(|capacity| capacity.bytes).max()
    }

    pub(crate) fn set_attachment(&mut self, key: &Key, before: Option<&Attachment>, after: Option<Attachment>) {
        if let Some(before) = before
            && let Some(on_node) = self.attachments.get_mut(&before.node)
        {
            on_node.remove(key);
            if on_node.is_empty() {
                self.attachments.remove(&before.node);
            }
        }
        if let Some(Attachment { node, volume }) = after {
            self.attachments.entry(node).or_default().insert(key.clone(), volume);
        }
    }

    pub(crate) fn attached_to(&self, node: &str) -> Vec<&Arc<Volume>> {
        let names = self.attachments.get(node).into_iter().flat_map(BTreeMap::values);
        names.filter_map(|name| self.volumes.get(name)).collect()
    }

    /// Counts a placed pod in (`change` is 1) or out (-1).
    pub(super) fn count_pod(&mut self, volumes: &PodVolumes, change: i64) {
        for claim in volumes.claim_keys() {
            let users = self.users.entry(claim.clone()).or_default();
            *users += change;
            if *users == 0 {
                self.users.remove(claim);
            }
        }
    }

    pub(crate) fn users(&self, claim: &Key) -> i64 {
        self.users.get(claim).copied().unwrap_or_default()
    }

    pub(crate) fn assumed(&self, claim: &Key) -> Option<&Assumed> {
        self.assumed.get(claim)
    }

    pub(crate) fn taken_for(&self, volume: &str) -> Option<&Key> {
        self.taken.get(volume)
    }

    pub(crate) fn assume(&mut self, choice: &Choice, node: &str) {
        let (claim, volume) = (&choice.claim.key, choice.volume.as_ref().map(|volume| volume.name.clone()));
        let assumed = self.assumed.entry(claim.clone()).or_insert(Assumed { node: node.into(), volume, pods: 0 });
        assumed.pods += 1;
        self.taken.extend(assumed.volume.clone().map(|volume| (volume, claim.clone())));
    }

    /// Undoes one [`Storage::assume`].
    pub(crate) fn forget(&mut self, claim: &Key) {
        let Some(assumed) = self.assumed.get_mut(claim) else { return };
        assumed.pods -= 1;
        if assumed.pods == 0
            && let Some(volume) = self.assumed.remove(claim).and_then(|assumed| assumed.volume)
        {
            self.taken.remove(&volume);
        }
    }

    pub(crate) fn forget_all(&mut self) {
        self.assumed.clear();
        self.taken.clear();
    }
}

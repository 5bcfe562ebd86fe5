//! The devices that drivers publish, and which of them are taken.
//!
//! A device is taken from the scheduler's decision on. Until the cache shows the claim as allocated, a [`Hold`] counts in its place.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use client::Key;
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceTaintRuleSpec};
use tokio::time::Instant;

use crate::facts::devices::{DeviceClass, Grant, Readiness, ResourceClaim, Slice, grants};

/// With this prefix, the name of any class is an extended resource.
const CLASS_RESOURCE: &str = "deviceclass.resource.kubernetes.io/";
/// Of all attributes of one device, as in Kubernetes.
const VALUES_MAX: usize = 48;

#[derive(Clone, Debug, Default)]
pub(crate) struct Devices {
    /// The claims may lack what an earlier leader has allocated.
    pub(crate) stale: bool,
    pub(crate) classes: BTreeMap<String, Arc<DeviceClass>>,
    pub(crate) rules: BTreeMap<String, Arc<DeviceTaintRuleSpec>>,
    /// The claims whose binding conditions were not met in time.
    pub(crate) overdue: BTreeSet<Key>,
    claims: BTreeMap<Key, Arc<ResourceClaim>>,
    holds: BTreeMap<Key, Hold>,
    /// By `driver/pool`.
    pools: BTreeMap<String, PoolSlices>,
    /// How many slices of each pool a node has. Those that are not on one node are under the empty name.
    by_node: BTreeMap<String, BTreeMap<String, usize>>,
    /// By the device's ID.
    used: BTreeMap<String, Use>,
}

/// What claims have of one device.
#[derive(Clone, Debug, Default)]
pub(crate) struct Use {
    /// How many have all of it.
    pub(crate) whole: i128,
    shares: i128,
    /// What the shares take of each capacity, in billionths.
    pub(crate) consumed: BTreeMap<String, i128>,
}

/// A change of a claim's allocation that was decided for a pod, and that the cache does not show yet.
#[derive(Clone, Debug)]
struct Hold {
    pod: Box<str>,
    /// What is to be written; `None` once the pod no longer wants it, and for a release.
    wanted: Option<Arc<AllocationResult>>,
    grants: Vec<Grant>,
    /// The revision for which a write may still take effect, and when it was last sent.
    sent: Option<(i64, Instant)>,
    /// One such write has ended without a clear outcome.
    doubted: bool,
}

#[derive(Clone, Debug, Default)]
struct PoolSlices {
    by_name: BTreeMap<String, Arc<Slice>>,
    /// Checked at its first use, and not for every slice that arrives.
    newest: OnceLock<Arc<Pool>>,
}

/// The slices of a pool's newest generation.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) slices: Vec<Arc<Slice>>,
    /// All slices are there, no name is used twice, and every counter that a device takes exists.
    pub(crate) is_usable: bool,
}

impl Pool {
    fn of(mut slices: Vec<Arc<Slice>>) -> Self {
        let newest = slices.iter().map(|slice| slice.generation).max();
        slices.retain(|slice| Some(slice.generation) == newest);
        let is_usable = slices.iter().all(|slice| slice.count == slices.len()) && is_valid(&slices);
        Self { slices, is_usable }
    }
}

fn is_valid(slices: &[Arc<Slice>]) -> bool {
    let (mut counters, mut names) = (BTreeSet::new(), BTreeSet::new());
    slices.iter().flat_map(|slice| &slice.counters).all(|(name, _)| counters.insert(name))
        && slices.iter().flat_map(|slice| &slice.devices).all(|device| {
            let values = device.description.attributes.values().map(|attribute| attribute.values().len());
            names.insert(&device.name)
                && values.sum::<usize>() <= VALUES_MAX
                && device.counters.iter().all(|(name, _)| counters.contains(name))
        })
}

impl Devices {
    pub(crate) fn is_unused(&self) -> bool {
        self.classes.is_empty() && self.claims.is_empty()
    }

    pub(crate) fn claim(&self, key: &Key) -> Option<&Arc<ResourceClaim>> {
        self.claims.get(key)
    }

    pub(crate) fn use_of(&self, device: &str) -> Option<&Use> {
        self.used.get(device)
    }

    /// The class that provides an extended resource: of several, the newest, and then the first by name.
    pub(crate) fn class_of(&self, resource: &str) -> Option<&str> {
        let class = match resource.strip_prefix(CLASS_RESOURCE) {
            Some(name) => self.classes.get_key_value(name),
            None => {
                let all = self.classes.iter().filter(|(_, class)| class.extended_resource.as_deref() == Some(resource));
                all.min_by_key(|(_, class)| Reverse(class.created))
            }
        };
        class.map(|(name, _)| name.as_str())
    }

    /// Why the devices of an allocated claim will never be ready.
    pub(crate) fn failure_of<'a>(&self, claim: &'a ResourceClaim) -> Option<&'a str> {
        match &claim.allocation.as_ref()?.readiness {
            Readiness::Failed(why) => Some(why.as_str()),
            Readiness::Pending if self.overdue.contains(&claim.key) => {
                Some("the binding conditions were not met in time")
            }
            Readiness::Pending | Readiness::Ready => None,
        }
    }

    /// The pools that may have devices for a node, by driver and name.
    pub(crate) fn pools_for(&self, node: &str) -> Vec<Arc<Pool>> {
        let ids: BTreeSet<&String> =
            [node, ""].into_iter().filter_map(|node| self.by_node.get(node)).flat_map(BTreeMap::keys).collect();
        let pools = ids.into_iter().filter_map(|id| self.pools.get(id)).map(|pool| {
            // What is complete on the node does not depend on what other nodes publish under the same name.
            let own: Vec<Arc<Slice>> = pool.by_name.values().filter(|slice| slice.node == node).cloned().collect();
            let own = (!own.is_empty() && own.len() < pool.by_name.len()).then(|| Pool::of(own));
            match own.filter(|own| own.is_usable) {
                Some(own) => Arc::new(own),
                None => {
                    Arc::clone(pool.newest.get_or_init(|| Arc::new(Pool::of(pool.by_name.values().cloned().collect()))))
                }
            }
        });
        pools.collect()
    }

    pub(crate) fn set_slice(&mut self, name: &str, before: Option<&Slice>, after: Option<Arc<Slice>>) {
        if let Some(slice) = before {
            self.remove_slice(name, slice);
        }
        if let Some(slice) = after {
            let id = slice.pool_id();
            *self.by_node.entry(slice.node.clone()).or_default().entry(id.clone()).or_default() += 1;
            let pool = self.pools.entry(id).or_default();
            pool.by_name.insert(name.to_owned(), slice);
            pool.newest = OnceLock::new();
        }
    }

    fn remove_slice(&mut self, name: &str, slice: &Slice) {
        let id = slice.pool_id();
        let (Some(pool), Some(on_node)) = (self.pools.get_mut(&id), self.by_node.get_mut(&slice.node)) else { return };
        pool.by_name.remove(name);
        pool.newest = OnceLock::new();
        if let Some(count) = on_node.remove(&id).filter(|count| *count > 1) {
            on_node.insert(id.clone(), count - 1);
        }
        if pool.by_name.is_empty() {
            self.pools.remove(&id);
        }
        if on_node.is_empty() {
            self.by_node.remove(&slice.node);
        }
    }

    /// The cache shows this of a claim. Returns whether a device may have become free.
    pub(crate) fn set_claim(&mut self, key: &Key, claim: Option<Arc<ResourceClaim>>) -> bool {
        let granted = claim.as_ref().map_or(&[][..], |claim| claim.grants());
        let mut freed = false;
        self.count(granted, 1);
        if let Some(before) = self.claims.remove(key) {
            self.count(before.grants(), -1);
            freed = !before.grants().is_empty() && before.grants() != granted;
        }
        if let Some(hold) = self.holds.remove(key) {
            // Each write names the revision that it is for, so none that was sent can take effect any more.
            if hold.wanted.is_some() && claim.as_ref().is_some_and(|claim| claim.allocation.is_none()) {
                self.holds.insert(key.clone(), Hold { sent: None, doubted: false, ..hold });
            } else {
                self.count(&hold.grants, -1);
                freed |= !hold.grants.is_empty() && hold.grants != granted;
            }
        }
        if claim.as_ref().is_none_or(|claim| claim.allocation.is_none()) {
            self.overdue.remove(key);
        }
        self.claims.extend(claim.map(|claim| (key.clone(), claim)));
        freed
    }

    fn count(&mut self, grants: &[Grant], change: i128) {
        for Grant { device, share } in grants {
            let used = self.used.entry(device.clone()).or_default();
            let holders = if share.is_some() { &mut used.shares } else { &mut used.whole };
            *holders += change;
            for (name, amount) in share.iter().flatten() {
                *used.consumed.entry(name.clone()).or_default() += change * amount.nano_value();
            }
            if (used.whole, used.shares) == (0, 0) {
                self.used.remove(device);
            }
        }
    }

    pub(crate) fn is_held(&self, key: &Key) -> bool {
        self.holds.contains_key(key)
    }

    /// The allocation that is to be written for this pod.
    pub(crate) fn wanted(&self, key: &Key, pod: &str) -> Option<&AllocationResult> {
        self.holds.get(key).filter(|hold| *hold.pod == *pod)?.wanted.as_deref()
    }

    /// Takes the devices of an allocation, or with `None` begins a release. The claim must not be held.
    pub(crate) fn hold(&mut self, key: &Key, pod: &str, allocation: Option<AllocationResult>) {
        let grants = allocation.as_ref().map_or_default(grants);
        self.count(&grants, 1);
        let hold = Hold { pod: pod.into(), wanted: allocation.map(Arc::new), grants, sent: None, doubted: false };
        if let Some(before) = self.holds.insert(key.clone(), hold) {
            self.count(&before.grants, -1);
        }
    }

    /// Changes the pod's hold on a claim. Returns whether it has ended: nobody wants it, and no write of it can take effect.
    fn change_hold(&mut self, key: &Key, pod: &str, change: impl FnOnce(&mut Hold)) -> bool {
        let Some(hold) = self.holds.get_mut(key).filter(|hold| *hold.pod == *pod) else { return false };
        change(hold);
        let has_ended = hold.wanted.is_none() && hold.sent.is_none();
        if has_ended && let Some(hold) = self.holds.remove(key) {
            self.count(&hold.grants, -1);
        }
        has_ended
    }

    pub(crate) fn write_sent(&mut self, key: &Key, pod: &str, revision: i64, now: Instant) {
        self.change_hold(key, pod, |hold| hold.sent = Some((revision, now)));
    }

    pub(crate) fn write_doubted(&mut self, key: &Key, pod: &str, revision: i64) {
        self.change_hold(key, pod, |hold| hold.doubted |= hold.sent.is_some_and(|(sent, _)| sent == revision));
    }

    /// Returns whether the hold has ended.
    pub(crate) fn write_refused(&mut self, key: &Key, pod: &str, revision: i64) -> bool {
        self.change_hold(key, pod, |hold| hold.sent = hold.sent.filter(|(sent, _)| hold.doubted || *sent != revision))
    }

    /// The pod no longer wants the allocation. Returns whether the hold has ended.
    pub(crate) fn give_up(&mut self, key: &Key, pod: &str) -> bool {
        self.change_hold(key, pod, |hold| hold.wanted = None)
    }

    /// Ends the holds that nobody wants and whose last write `is_over`. Returns their claims.
    pub(crate) fn expire(&mut self, is_over: impl Fn(Instant) -> bool) -> Vec<Key> {
        let over =
            self.holds.iter().filter(|(_, hold)| hold.wanted.is_none() && hold.sent.is_none_or(|(_, at)| is_over(at)));
        let keys: Vec<Key> = over.map(|(key, _)| key.clone()).collect();
        for key in &keys {
            if let Some(hold) = self.holds.remove(key) {
                self.count(&hold.grants, -1);
            }
        }
        keys
    }

    /// Drops all that only this leader knew.
    pub(crate) fn forget_all(&mut self) {
        for hold in std::mem::take(&mut self.holds).into_values() {
            self.count(&hold.grants, -1);
        }
        self.overdue.clear();
    }
}

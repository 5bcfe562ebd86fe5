//! NodeVolumeLimits: a node gets no more volumes of a CSI driver than its CSINode allows, and none of a driver that
//! must have registered there first.

use std::collections::BTreeSet;

use client::Key;
use client::storage::CsiVolume;

use crate::facts::PodInfo;
use crate::plugin::{Reason, Refusal};
use crate::rejection::Rejection;
use crate::snapshot::{NodeInfo, Snapshot, Storage};

/// A volume of a driver. One that is still to be created is known by its claim.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Counted<'a> {
    Handle(&'a str),
    Claim(&'a Key),
}

fn counted(volume: &CsiVolume) -> (&str, Counted<'_>) {
    (&volume.driver, Counted::Handle(&volume.handle))
}

/// The pod's CSI volumes with their drivers.
fn volumes<'a>(pod: &'a PodInfo, storage: &'a Storage) -> impl Iterator<Item = (&'a str, Counted<'a>)> {
    let claimed = pod.volumes.claim_keys().filter_map(move |key| {
        let claim = storage.claims.get(key)?;
        match storage.volume(&claim.volume) {
            Some(volume) => volume.csi.as_ref().map(counted),
            None => Some((storage.classes.get(&claim.request.class)?.provisioner.as_deref()?, Counted::Claim(key))),
        }
    });
    claimed.chain(pod.volumes.inline.iter().map(counted))
}

pub(crate) fn filter(pod: &PodInfo, snapshot: &Snapshot, node: &str, info: &NodeInfo) -> Option<Refusal> {
    if pod.volumes.claims.is_empty() && pod.volumes.inline.is_empty() {
        return None;
    }
    let storage = &snapshot.storage;
    let registered = storage.limits.get(node);
    let is_missing = |name: &str| {
        storage.drivers.get(name).is_some_and(|driver| driver.must_be_registered)
            && !registered.is_some_and(|drivers| drivers.contains_key(name))
    };
    if let Some((driver, _)) = volumes(pod, storage).find(|(driver, _)| is_missing(driver)) {
        return Some(Refusal { reasons: vec![Reason::from(Rejection::DriverMissing { driver })], resolvable: false });
    }

    let limits = registered?;
    let limited = volumes(pod, storage).filter_map(|(driver, volume)| Some((driver, volume, (*limits.get(driver)?)?)));
    let wanted: Vec<_> = limited.collect();
    if wanted.is_empty() {
        return None;
    }
    // A volume whose pod is gone counts until it is detached.
    let attached = storage.attached_to(node).into_iter().filter_map(|volume| volume.csi.as_ref().map(counted));
    let mut all: BTreeSet<_> = snapshot.pods_of(info).flat_map(|pod| volumes(pod, storage)).chain(attached).collect();
    let exceeds = wanted.into_iter().any(|(driver, volume, limit)| {
        all.insert((driver, volume)) && all.iter().filter(|(other, _)| *other == driver).count() > limit
    });
    exceeds.then(|| Refusal::resolvable(Rejection::VolumeLimit))
}

//! VolumeZone: a node that has zone or region labels must be where the labels of the pod's bound volumes say that they are.

use super::volume_binding::Claims;
use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::NodeFacts;

/// Each label of a volume, and the node label that counts where a node does not have that one.
const LABELS: [(&str, &str); 4] = [
    ("topology.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("topology.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
];

pub(crate) fn filter(claims: &Claims<'_>, node: &NodeFacts) -> Option<Refusal> {
    if claims.bound.is_empty() || LABELS.iter().all(|(key, _)| !node.labels.contains_key(*key)) {
        return None;
    }
    let is_elsewhere = claims.bound.iter().flatten().any(|volume| {
        LABELS.iter().any(|(key, newer)| {
            let own = node.labels.get(*key).or_else(|| node.labels.get(*newer));
            let is_among = |places: &String| own.is_some_and(|own| places.split("__").any(|place| place.trim() == own));
            volume.labels.get(*key).is_some_and(|places| !places.is_empty() && !is_among(places))
        })
    });
    is_elsewhere.then(|| Refusal::lasting(Rejection::VolumeZone))
}

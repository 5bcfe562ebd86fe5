//! Decides which nodes should run a daemon pod, and which may keep one.

use client::matching::{is_tolerated, selects_node};
use k8s_openapi::api::core::v1::{NodeSpec, PodSpec, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;

use crate::framework::caches::Cached;
use crate::meta::Strings;

const NO_SCHEDULE: &str = "NoSchedule";
const NO_EXECUTE: &str = "NoExecute";
/// Troubles of a node that its daemons live with.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", NO_EXECUTE),
    ("node.kubernetes.io/unreachable", NO_EXECUTE),
    ("node.kubernetes.io/disk-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/memory-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/pid-pressure", NO_SCHEDULE),
    ("node.kubernetes.io/unschedulable", NO_SCHEDULE),
];
/// This one only those that do without the network of pods.
const NETWORK_UNAVAILABLE: (&str, &str) = ("node.kubernetes.io/network-unavailable", NO_SCHEDULE);

/// What is looked at in a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DaemonNode {
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: Strings,
    /// Its taints.
    pub taints: Vec<Taint>,
}

/// The parts of a node that are read.
#[derive(Deserialize)]
struct Parts {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: NodeSpec,
}

/// What a node is to a daemon set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// It should run a pod.
    Runs,
    /// It should not get a pod, but may keep the one it has.
    Keeps,
    /// It should have none.
    Never,
}

impl DaemonNode {
    /// The node of a cache entry.
    pub(crate) fn of(entry: &Cached) -> Option<Self> {
        match client::cache::decode::<Parts>(&entry.object) {
            Ok(Parts { metadata, spec }) => Some(Self {
                name: metadata.name.unwrap_or_default(),
                labels: metadata.labels.unwrap_or_default(),
                taints: spec.taints.unwrap_or_default(),
            }),
            Err(error) => {
                tracing::error!(name = %entry.object.header().name, %error, "a node could not be read");
                None
            }
        }
    }

    /// What the node is to pods of a specification that has the tolerations of daemons already.
    pub(super) fn fit(&self, spec: &PodSpec) -> Fit {
        let named = spec.node_name.as_deref().is_none_or(|name| name.is_empty() || name == self.name);
        if !named || !selects_node(spec, &self.name, &self.labels) {
            return Fit::Never;
        }
        let untolerated = self.taints.iter().filter(|taint| !is_tolerated(spec, taint));
        untolerated.fold(Fit::Runs, |fit, taint| match (fit, taint.effect.as_str()) {
            (Fit::Never, _) | (_, NO_EXECUTE) => Fit::Never,
            (_, NO_SCHEDULE) => Fit::Keeps,
            (fit, _) => fit,
        })
    }
}

/// Adds the tolerations that every daemon has.
pub(super) fn add_tolerations(spec: &mut PodSpec) {
    let network = (spec.host_network == Some(true)).then_some(NETWORK_UNAVAILABLE);
    let tolerations = spec.tolerations.get_or_insert_default();
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let toleration = Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        };
        let same = |present: &Toleration| {
            present.key == toleration.key
                && present.effect == toleration.effect
                && present.operator == toleration.operator
                && present.value.as_deref().unwrap_or_default().is_empty()
        };
        match tolerations.iter_mut().find(|present| same(present)) {
            Some(present) => *present = toleration,
            None => tolerations.push(toleration),
        }
    }
}

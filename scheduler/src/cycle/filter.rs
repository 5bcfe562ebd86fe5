//! Runs a profile's filters on a node, as it is or as it would be with other pods.

use super::Attempt;
use crate::facts::PodInfo;
use crate::plugin::{Refusal, Target};

use crate::plugins::{
    Plugin, inter_pod_affinity, node_affinity, node_name, node_ports, node_unschedulable, node_volume_limits,
    taint_toleration, volume_zone,
};
use crate::snapshot::{NodeInfo, NodeRef};
use crate::spread;

/// How the counts in a node's domains differ from the snapshot's.
#[derive(Clone, Default)]
struct Delta {
    spread: spread::Delta,
    affinity: inter_pod_affinity::Delta,
    /// Uses of the pod's `ReadWriteOncePod` claims.
    sole_claims: i64,
}

/// A copy of one node on which pods can be added and removed.
#[derive(Clone)]
pub(crate) struct Trial<'a> {
    attempt: &'a Attempt<'a>,
    node: NodeRef<'a>,
    info: NodeInfo,
    delta: Delta,
}

impl Trial<'_> {
    pub(crate) fn add(&mut self, uid: &str, pod: &PodInfo) {
        self.info.add(uid, &pod.placed);
        self.adjust(pod, 1);
    }

    pub(crate) fn remove(&mut self, uid: &str, pod: &PodInfo) {
        self.info.remove(uid);
        self.adjust(pod, -1);
    }

    fn adjust(&mut self, pod: &PodInfo, change: i64) {
        let Attempt { snapshot, spread, affinity, restrictions, .. } = self.attempt;
        spread.adjust(&mut self.delta.spread, snapshot, self.node, pod, change);
        affinity.adjust(&mut self.delta.affinity, self.node, pod, change);
        restrictions.adjust(&mut self.delta.sole_claims, pod, change);
    }

    pub(crate) fn refusal(&self) -> Option<(Plugin, Refusal)> {
        self.attempt.refusal_with(self.node, &self.info, &self.delta)
    }
}

impl Attempt<'_> {
    pub(crate) fn trial<'a>(&'a self, node: NodeRef<'a>) -> Trial<'a> {
        Trial { attempt: self, node, info: node.node.info.clone(), delta: Delta::default() }
    }

    /// The first plugin that refuses the node, if any does.
    pub(crate) fn refusal(&self, node: NodeRef<'_>) -> Option<(Plugin, Refusal)> {
        self.refusal_with(node, &node.node.info, &Delta::default())
    }

    /// The pod must fit beside the node's nominees of equal or higher priority. It must also fit without them, since
    /// they may never come.
    fn refusal_with(&self, node: NodeRef<'_>, info: &NodeInfo, delta: &Delta) -> Option<(Plugin, Refusal)> {
        let mut reserved = None;
        for (uid, nominee) in self.snapshot.nominees(&node.facts.name) {
            if uid != self.candidate.uid && nominee.priority() >= self.pod.priority() {
                let copy = || Trial { attempt: self, node, info: info.clone(), delta: delta.clone() };
                reserved.get_or_insert_with(copy).add(uid, nominee);
            }
        }
        let beside_nominees = reserved.and_then(|trial| self.run_filters(node, &trial.info, &trial.delta));
        beside_nominees.or_else(|| self.run_filters(node, info, delta))
    }

    fn run_filters(&self, node: NodeRef<'_>, info: &NodeInfo, delta: &Delta) -> Option<(Plugin, Refusal)> {
        let spec = self.candidate.spec;
        let target = Target { facts: node.facts, info };

        for plugin in &self.profile.filters {
            let refusal = match plugin {
                Plugin::NodeUnschedulable => node_unschedulable::filter(spec, node.facts),
                Plugin::NodeName => node_name::filter(spec, node.facts),
                Plugin::TaintToleration => taint_toleration::filter(spec, node.facts),
                Plugin::NodeAffinity => node_affinity::filter_added(self.profile.added_affinity.as_ref(), node.facts)
                    .or_else(|| node_affinity::filter(spec, node.facts)),
                Plugin::NodePorts => node_ports::filter(&self.pod.placed.facts.host_ports, info),
                Plugin::NodeResourcesFit => self.profile.fit.filter(&self.pod.placed.facts, target, |resource| {
                    self.devices.as_ref().is_some_and(|devices| devices.provides(resource, node.facts))
                }),
                Plugin::VolumeRestrictions => self.restrictions.filter(info, delta.sole_claims),
                Plugin::NodeVolumeLimits => node_volume_limits::filter(self.pod, self.snapshot, &node.facts.name, info),
                Plugin::VolumeBinding => self.claims.filter(node.facts),
                Plugin::VolumeZone => volume_zone::filter(&self.claims, node.facts),
                Plugin::PodTopologySpread => self.spread.filter(node, &delta.spread),
                Plugin::InterPodAffinity => self.affinity.filter(node, &delta.affinity),
                Plugin::DynamicResources => self.devices.as_ref().and_then(|devices| devices.filter(node)),
                _ => None,
            };
            if let Some(refusal) = refusal {
                return Some((*plugin, refusal));
            }
        }
        None
    }
}

//! Which events may let a refused pod fit.

use std::collections::BTreeSet;

use crate::facts::{PodInfo, TermKind};
use crate::plugins::Plugin;
use crate::selectors::PodSelector;

/// Something that happened in the cluster.
#[derive(Clone, Copy)]
pub(crate) enum Event<'a> {
    NodeAdded,
    /// A node has another amount of something.
    NodeAllocatable,
    NodeLabels,
    /// A node has other taints, or may be scheduled to again.
    NodeTaints,
    NodeRemoved,
    NamespaceLabels,
    /// There may be more storage, or more room for volumes on a node.
    Storage,
    /// There may be more free devices.
    Devices,
    /// A DeviceClass has changed, which may provide an extended resource.
    DeviceClass,
    /// A pod like this one came to a node.
    PodArrived(&'a PodInfo),
    /// A pod like this one left a node; `freed` is false if it stays there with other labels, or as terminating.
    PodLeft {
        pod: &'a PodInfo,
        freed: bool,
    },
}

/// What a refused pod waits for. The pods of one workload have equal interests, which are checked once for all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Interest {
    /// The plugins that refused it.
    pub(crate) plugins: BTreeSet<&'static str>,
    /// The pods that its required affinity terms and hard spread constraints are about.
    pub(crate) selectors: Vec<PodSelector>,
}

impl Interest {
    pub(super) fn is_helped_by(&self, event: Event<'_>) -> bool {
        let by_affinity = self.plugins.contains(Plugin::InterPodAffinity.name());
        let by_other_pods = by_affinity || self.plugins.contains(Plugin::PodTopologySpread.name());
        let concerns = |pod: &PodInfo| self.selectors.iter().any(|selector| selector.may_match(&pod.placed));
        let by_any = |plugins: &[Plugin]| plugins.iter().any(|plugin| self.plugins.contains(plugin.name()));
        match event {
            Event::NodeAdded => true,
            Event::NodeAllocatable => by_any(&[Plugin::NodeResourcesFit, Plugin::DynamicResources]),
            Event::NodeLabels => {
                by_other_pods
                    || by_any(&[
                        Plugin::NodeAffinity,
                        Plugin::VolumeBinding,
                        Plugin::VolumeZone,
                        Plugin::DynamicResources,
                    ])
            }
            Event::NodeTaints => {
                by_any(&[Plugin::NodeUnschedulable, Plugin::TaintToleration, Plugin::PodTopologySpread])
            }
            Event::NodeRemoved => by_other_pods,
            Event::NamespaceLabels => by_affinity,
            Event::Storage => by_any(&[Plugin::VolumeBinding, Plugin::NodeVolumeLimits]),
            Event::Devices => by_any(&[Plugin::DynamicResources]),
            Event::DeviceClass => by_any(&[Plugin::DynamicResources, Plugin::NodeResourcesFit]),
            Event::PodArrived(pod) => by_other_pods && concerns(pod),
            Event::PodLeft { pod, freed } => {
                let by_room =
                    [Plugin::NodeResourcesFit, Plugin::NodePorts, Plugin::VolumeRestrictions, Plugin::NodeVolumeLimits];
                (freed && by_any(&by_room))
                    || (by_other_pods && concerns(pod))
                    || (by_affinity && pod.terms_of(TermKind::AntiAffinity).next().is_some())
            }
        }
    }
}

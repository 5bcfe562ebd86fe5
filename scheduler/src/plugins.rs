//! The table of scheduler plugins, one file each. DefaultPreemption runs the others, so it is above them, in `preemption`.

pub(crate) mod balanced_allocation;
pub(crate) mod dynamic_resources;
pub(crate) mod image_locality;
pub(crate) mod inter_pod_affinity;
pub(crate) mod node_affinity;
pub(crate) mod node_name;
pub(crate) mod node_ports;
pub(crate) mod node_resources_fit;
pub(crate) mod node_unschedulable;
pub(crate) mod node_volume_limits;
pub(crate) mod pod_topology_spread;
pub(crate) mod taint_toleration;
pub(crate) mod volume_binding;
pub(crate) mod volume_restrictions;
pub(crate) mod volume_zone;

/// Every plugin that a profile can name, as Kubernetes spells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plugin {
    SchedulingGates,
    PrioritySort,
    NodeUnschedulable,
    NodeName,
    TaintToleration,
    NodeAffinity,
    NodePorts,
    NodeResourcesFit,
    VolumeRestrictions,
    NodeVolumeLimits,
    VolumeBinding,
    VolumeZone,
    PodTopologySpread,
    InterPodAffinity,
    DynamicResources,
    DefaultPreemption,
    NodeResourcesBalancedAllocation,
    ImageLocality,
    DefaultBinder,
}

/// Each plugin with its name, the extension points it has, and its default weight. The order decides which reason is
/// given for a node: that of the first plugin to refuse it.
pub(crate) const REGISTRY: [(Plugin, &str, &str, i64); 19] = [
    (Plugin::SchedulingGates, "SchedulingGates", "preEnqueue", 1),
    (Plugin::PrioritySort, "PrioritySort", "queueSort", 1),
    (Plugin::NodeUnschedulable, "NodeUnschedulable", "filter", 1),
    (Plugin::NodeName, "NodeName", "filter", 1),
    (Plugin::TaintToleration, "TaintToleration", "filter preScore score", 3),
    (Plugin::NodeAffinity, "NodeAffinity", "preFilter filter preScore score", 2),
    (Plugin::NodePorts, "NodePorts", "preFilter filter", 1),
    (Plugin::NodeResourcesFit, "NodeResourcesFit", "preFilter filter preScore score", 1),
    (Plugin::VolumeRestrictions, "VolumeRestrictions", "preFilter filter", 1),
    (Plugin::NodeVolumeLimits, "NodeVolumeLimits", "preFilter filter", 1),
    (Plugin::VolumeBinding, "VolumeBinding", "preFilter filter preScore score reserve preBind", 1),
    (Plugin::VolumeZone, "VolumeZone", "preFilter filter", 1),
    (Plugin::PodTopologySpread, "PodTopologySpread", "preFilter filter preScore score", 2),
    (Plugin::InterPodAffinity, "InterPodAffinity", "preFilter filter preScore score", 2),
    (Plugin::DynamicResources, "DynamicResources", "preEnqueue preFilter filter postFilter score reserve preBind", 2),
    (Plugin::DefaultPreemption, "DefaultPreemption", "preEnqueue postFilter", 1),
    (Plugin::NodeResourcesBalancedAllocation, "NodeResourcesBalancedAllocation", "preScore score", 1),
    (Plugin::ImageLocality, "ImageLocality", "score", 1),
    (Plugin::DefaultBinder, "DefaultBinder", "bind", 1),
];

impl Plugin {
    pub(crate) fn name(self) -> &'static str {
        REGISTRY[self as usize].1
    }

    pub(crate) fn extends(self, point: &str) -> bool {
        REGISTRY[self as usize].2.split(' ').any(|known| known == point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_agree() {
        for (index, (plugin, name, ..)) in REGISTRY.iter().enumerate() {
            assert_eq!((*plugin as usize, format!("{plugin:?}")), (index, (*name).to_owned()));
        }
    }
}

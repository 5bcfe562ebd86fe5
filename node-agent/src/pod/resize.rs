//! In-place pod resize: desired, allocated and actual resources.
//!
//! Nothing is stored on the node. A restarted agent reads the allocated and actual values from the pod's status, and
//! repeats any unreported change.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};

use super::resources::inherited_limit;
use super::{Rejection, all_containers, runs, spec_of};

/// The resources of a pod's containers, and those of the pod as a whole.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Sizes {
    pub(crate) containers: BTreeMap<String, ResourceRequirements>,
    pub(crate) pod: Option<ResourceRequirements>,
}

impl Sizes {
    /// What the spec asks for.
    pub(crate) fn wanted(pod: &Pod) -> Self {
        let of = |container: &Container| (container.name.clone(), container.resources.clone().unwrap_or_default());
        Self { containers: all_containers(pod).map(of).collect_map(), pod: spec_of(pod).resources.clone() }
    }

    /// What the status says that the pod has; the spec where it is silent.
    pub(crate) fn reported(pod: &Pod) -> Self {
        let mut sizes = Self::wanted(pod);
        let Some(status) = &pod.status else { return sizes };
        for (name, size) in &mut sizes.containers {
            if let Some(reported) = runs::reported(status, name).and_then(|status| status.resources.as_ref()) {
                size.clone_from(reported);
            }
        }
        // Beside `allocatedResources`, no `resources` means that the pod has none, though a resize may ask for some.
        if status.resources.is_some() || status.allocated_resources.is_some() {
            sizes.pod.clone_from(&status.resources);
        }
        sizes
    }

    /// The pod with these resources in its spec.
    pub(crate) fn applied_to(&self, pod: &Pod) -> Pod {
        let mut pod = pod.clone();
        if let Some(spec) = &mut pod.spec {
            for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
                container.resources = self.containers.get(&container.name).cloned();
            }
            spec.resources.clone_from(&self.pod);
        }
        pod
    }
}

/// How far a resize has come. Without one, `granted` and `applied` are the spec's.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resize {
    /// What admission has set aside for the pod; containers start with it.
    pub(crate) granted: Sizes,
    /// What the cgroups have.
    pub(crate) applied: Sizes,
    /// Why the spec is not granted.
    pub(crate) pending: Option<Rejection>,
    /// Why what is granted could not be applied.
    pub(crate) error: Option<String>,
}

impl Resize {
    pub(crate) fn new(pod: &Pod) -> Self {
        let sizes = Sizes::reported(pod);
        Self { granted: sizes.clone(), applied: sizes, pending: None, error: None }
    }

    pub(crate) fn is_in_progress(&self) -> bool {
        self.granted != self.applied
    }
}

/// The amounts whose change restarts the container, by its `resizePolicy`, as text to compare.
pub(crate) fn restarting_amounts(container: &Container) -> String {
    let resources = container.resources.clone().unwrap_or_default();
    let amounts = restarting(container).map(|name| {
        let [request, limit] = [&resources.requests, &resources.limits]
            .map(|amounts| amounts.as_ref().and_then(|amounts| amounts.get(name)).map_or("", |amount| &amount.0));
        format!("{name}={request}/{limit};")
    });
    amounts.collect()
}

/// The same for the limits that the container takes from its pod.
pub(crate) fn restarting_pod_limits(pod: &Pod, container: &Container) -> String {
    let limit = |name| Some(format!("{name}={};", inherited_limit(pod, container, name)?));
    restarting(container).filter_map(limit).collect()
}

fn restarting(container: &Container) -> impl Iterator<Item = &str> {
    let policies = container.resize_policy.iter().flatten();
    policies.filter(|policy| policy.restart_policy == "RestartContainer").map(|policy| policy.resource_name.as_str())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pod::containers;
    use crate::pod::fixture::pod;

    #[test]
    fn a_new_agent_goes_on_from_what_was_reported() {
        let cpu = |amount: &str| json!({ "requests": { "cpu": amount } });
        let mut pod = pod(json!({ "containers": [{ "name": "a", "resources": cpu("2") }, { "name": "b" }] }));
        assert_eq!(Resize::new(&pod).granted, Sizes::wanted(&pod));
        let status = json!({ "containerStatuses": [{ "name": "a", "resources": cpu("1") }] });
        pod.status = serde_json::from_value(status).unwrap();
        let resize = Resize::new(&pod);
        assert!(resize.granted != Sizes::wanted(&pod) && !resize.is_in_progress());
        let granted = resize.granted.applied_to(&pod);
        assert_eq!(json!(containers(&granted)[0].resources), cpu("1"));
        assert_eq!(Sizes::wanted(&granted), resize.granted);
    }

    #[test]
    fn pod_level_resources_that_were_never_granted_are_asked_for_again() {
        let mut pod = pod(json!({ "containers": [{ "name": "a" }], "resources": { "requests": { "cpu": "64" } } }));
        pod.status = serde_json::from_value(json!({ "allocatedResources": { "cpu": "1" } })).unwrap();
        assert_eq!(Resize::new(&pod).granted.pod, None);
    }
}

//! Converts requests and limits to the runtime's values, according to the pod's QoS class.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use apimachinery::facts::resources::{self as facts, Stated};
use apimachinery::pod_resources::{Qos, at_most};
use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, ContainerExtendedResourceRequest, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use node_agent_runtime::runtime::{QosClass, Resources};

use super::{all_containers, spec_of};

type Amounts = BTreeMap<String, Text>;

/// A named amount of a list; one that does not parse counts as absent, since validation has refused it before.
pub(crate) fn amount(amounts: Option<&Amounts>, name: &str) -> Option<Quantity> {
    amounts?.get(name)?.0.parse().ok()
}

fn milli(quantity: Quantity) -> u64 {
    u64::try_from(quantity.milli_value()).unwrap_or(0)
}

fn units(quantity: Quantity) -> u64 {
    u64::try_from(quantity.value()).unwrap_or(0)
}

/// `spec.resources`.
fn of_spec(pod: &Pod) -> Option<&ResourceRequirements> {
    spec_of(pod).resources.as_ref()
}

/// An amount of the resource `name`: CPU in thousandths of a core, memory in bytes.
fn number(amounts: Option<&Amounts>, name: &str) -> Option<u64> {
    amount(amounts, name).map(if name == "cpu" { milli } else { units })
}

/// A limit of zero is none.
fn limit(resources: Option<&ResourceRequirements>, name: &str) -> Option<u64> {
    number(resources?.limits.as_ref(), name).filter(|limit| *limit > 0)
}

/// A missing request defaults to the limit; one of zero stays zero.
fn request(resources: Option<&ResourceRequirements>, name: &str) -> Option<u64> {
    number(resources?.requests.as_ref(), name).or_else(|| limit(resources, name))
}

/// `spec.resources`, if it says anything about CPU or memory.
fn pod_level(pod: &Pod) -> Option<&ResourceRequirements> {
    let own = of_spec(pod);
    own.filter(|_| ["cpu", "memory"].iter().any(|name| request(own, name).is_some()))
}

/// What the containers request together, at the most.
fn containers_request(pod: &Pod, name: &str) -> u64 {
    hungriest(pod, |own| Some(request(own, name).unwrap_or(0))).unwrap_or(0)
}

/// The pod's own request, else that of its containers, else its own limit.
fn pod_request(pod: &Pod, name: &str) -> u64 {
    let own = pod_level(pod);
    let stated = own.and_then(|own| number(own.requests.as_ref(), name));
    let of_containers = || Some(containers_request(pod, name)).filter(|request| *request > 0);
    stated.or_else(of_containers).or_else(|| limit(own, name)).unwrap_or(0)
}

/// The pod's class, by upstream's rules over cpu and memory.
pub(crate) fn qos(pod: &Pod) -> Qos {
    let own = of_spec(pod);
    let containers = all_containers(pod).map(|container| container.resources.as_ref());
    facts::qos(own, containers, |resources, name| Stated {
        request: resources.and_then(|resources| amount(resources.requests.as_ref(), name)),
        limit: resources.and_then(|resources| amount(resources.limits.as_ref(), name)),
    })
}

/// The pod's class, as the runtime names it.
pub(crate) fn qos_class(pod: &Pod) -> QosClass {
    match qos(pod) {
        Qos::Guaranteed => QosClass::Guaranteed,
        Qos::Burstable => QosClass::Burstable,
        Qos::BestEffort => QosClass::BestEffort,
    }
}

/// The page size of a resource like `hugepages-2Mi`, in bytes.
fn page_size(name: &str) -> Option<u64> {
    name.strip_prefix("hugepages-")?.parse().ok().map(units)
}

/// Bytes by page size, for the sizes that the pod or one of its containers names and that `amount_of` has some of.
fn huge_pages(pod: &Pod, amount_of: impl Fn(&str) -> Option<u64>) -> BTreeMap<u64, u64> {
    let own = of_spec(pod);
    let containers = super::containers(pod).iter().chain(super::init_containers(pod));
    let lists = containers.filter_map(|container| container.resources.as_ref()).chain(own);
    let names = lists.flat_map(|list| list.limits.iter().flat_map(BTreeMap::keys));
    names.filter_map(|name| Some((page_size(name)?, amount_of(name).filter(|bytes| *bytes > 0)?))).collect_map()
}

/// The huge pages that a container may use; without a limit of its own it has the pod's.
pub(crate) fn huge_pages_of_container(pod: &Pod, container: &Container) -> BTreeMap<u64, u64> {
    let of_pod = of_spec(pod);
    huge_pages(pod, |name| limit(container.resources.as_ref(), name).or_else(|| limit(of_pod, name)))
}

/// The huge pages that the pod as a whole may use.
pub(crate) fn huge_pages_of_pod(pod: &Pod) -> BTreeMap<u64, u64> {
    let own = of_spec(pod);
    huge_pages(pod, |name| limit(own, name).or_else(|| Some(containers_request(pod, name))))
}

/// The extended resources of the pod's containers that a ResourceClaim provides, and not the node.
pub(crate) fn claimed_extended(pod: &Pod) -> &[ContainerExtendedResourceRequest] {
    let claim = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    claim.map_or_default(|claim| claim.request_mappings.as_slice())
}

/// What one container may use; without a limit of its own it has the pod's. `memory_capacity` is the node's.
pub(crate) fn of_container(pod: &Pod, container: &Container, memory_capacity: u64) -> Resources {
    let own = container.resources.as_ref();
    let effective = |name| limit(own, name).or_else(|| limit(pod_level(pod), name));
    Resources {
        memory_limit: effective("memory"),
        // Without a request the weight is the least, not the kernel's default of a whole core.
        cpu_request: Some(request(own, "cpu").or_else(|| effective("cpu")).unwrap_or(0)),
        cpu_limit: effective("cpu"),
        pids_limit: None,
        cpus: None,
        oom_score_adj: Some(oom_score_adj(pod, container, memory_capacity)),
    }
}

/// The more of the node a burstable container asked for, the later it is killed; never as late as a guaranteed one.
fn oom_score_adj(pod: &Pod, container: &Container, memory_capacity: u64) -> i32 {
    let priority_class = spec_of(pod).priority_class_name.as_deref();
    match qos_class(pod) {
        _ if priority_class == Some("system-node-critical") => -997,
        QosClass::Guaranteed => -997,
        QosClass::BestEffort => 1000,
        QosClass::Burstable => {
            let memory = |container: &Container| request(container.resources.as_ref(), "memory").unwrap_or(0);
            let mut requested = memory(container);
            if super::is_sidecar(container) {
                // A sidecar is not killed before the containers that it serves.
                requested = requested.max(super::containers(pod).iter().map(memory).min().unwrap_or(0));
            }
            // What the pod requests beyond its containers is shared among them.
            let spare = pod_request(pod, "memory").saturating_sub(containers_request(pod, "memory"));
            requested = requested.saturating_add(spare / all_containers(pod).count().max(1) as u64);
            let share = (u128::from(requested) * 1000 / u128::from(memory_capacity.max(1))).min(1000);
            (1000 - i32::try_from(share).unwrap_or(1000)).clamp(3, 999)
        }
    }
}

/// What the pod as a whole may use, its overhead included. It has a limit of its own, or one that every container has.
pub(crate) fn of_pod(pod: &Pod) -> Resources {
    let overhead = |name| number(spec_of(pod).overhead.as_ref(), name).unwrap_or(0);
    let whole = |name| {
        let found = limit(pod_level(pod), name).or_else(|| hungriest(pod, |own| limit(own, name)));
        found.filter(|limit| *limit > 0).map(|limit| limit.saturating_add(overhead(name)))
    };
    let cpu_request = match qos_class(pod) {
        QosClass::BestEffort => 0,
        QosClass::Burstable | QosClass::Guaranteed => pod_request(pod, "cpu").saturating_add(overhead("cpu")),
    };
    Resources {
        memory_limit: whole("memory"),
        cpu_request: Some(cpu_request),
        cpu_limit: whole("cpu"),
        ..Resources::default()
    }
}

/// Parses a resource list. An amount that does not parse counts as absent, since validation has refused it before.
pub(crate) fn parse(amounts: Option<&Amounts>) -> facts::Amounts {
    amounts.into_iter().flatten().filter_map(|(name, text)| Some((name.clone(), text.0.parse().ok()?))).collect_map()
}

/// What the node sets aside for the pod: its own requests, else those of its containers, and its overhead.
pub(crate) fn total_requests(pod: &Pod) -> facts::Amounts {
    let Some(spec) = &pod.spec else { return facts::Amounts::new() };
    let requests = |resources: Option<&ResourceRequirements>| parse(resources.and_then(|own| own.requests.as_ref()));
    let init = super::init_containers(pod).iter().map(|it| (super::is_sidecar(it), requests(it.resources.as_ref())));
    let containers = spec.containers.iter().map(|it| requests(it.resources.as_ref()));

    let mut all = facts::total(init, containers, requests(spec.resources.as_ref()));
    facts::add(&mut all, &parse(spec.overhead.as_ref()));
    all
}

/// [`total_requests`], as in `status.allocatedResources`.
pub(crate) fn allocated(pod: &Pod) -> Option<Amounts> {
    let all = total_requests(pod);
    (!all.is_empty()).then(|| all.into_iter().map(|(name, sum)| (name, Text(sum.to_string()))).collect_map())
}

/// The pod's limit, if it applies to a container because that has none.
pub(crate) fn inherited_limit(pod: &Pod, container: &Container, name: &str) -> Option<u64> {
    limit(pod_level(pod), name).filter(|_| limit(container.resources.as_ref(), name).is_none())
}

/// The most that the pod needs at a time, by what each container does; `None` when one has no amount.
fn hungriest(pod: &Pod, of: impl Fn(Option<&ResourceRequirements>) -> Option<u64>) -> Option<u64> {
    let of = |container: &Container| of(container.resources.as_ref());
    let init = super::init_containers(pod).iter();
    let init = init.map(|container| Some((super::is_sidecar(container), of(container)?)));
    let (init, containers): (Option<Vec<_>>, Option<Vec<_>>) =
        (init.collect(), super::containers(pod).iter().map(of).collect());
    let add = |all: &mut u64, more: &u64| *all = all.saturating_add(*more);
    Some(at_most(init?, containers?, add, |all, other| *all = (*all).max(*other)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(containers: serde_json::Value) -> Pod {
        serde_json::from_value(json!({ "spec": { "containers": containers } })).unwrap()
    }

    #[test]
    fn classes_follow_requests_and_limits() {
        let both = json!({ "cpu": "1", "memory": "1Gi" });
        let half = json!({ "cpu": "500m", "memory": "1Gi" });
        for (resources, class) in [
            (json!({}), QosClass::BestEffort),
            (json!({ "limits": both }), QosClass::Guaranteed),
            (json!({ "limits": both, "requests": both }), QosClass::Guaranteed),
            (json!({ "limits": both, "requests": half }), QosClass::Burstable),
            (json!({ "limits": both, "requests": { "cpu": "0" } }), QosClass::Burstable),
            (json!({ "requests": { "cpu": "0" } }), QosClass::BestEffort),
            (json!({ "requests": { "cpu": "1m" } }), QosClass::Burstable),
            (json!({ "limits": { "cpu": "1" } }), QosClass::Burstable),
        ] {
            let pod = pod(json!([{ "name": "a", "resources": resources }]));
            assert_eq!(qos_class(&pod), class, "{resources}");
        }
        let mixed = pod(json!([{ "name": "a", "resources": { "limits": both } }, { "name": "b" }]));
        assert_eq!(qos_class(&mixed), QosClass::Burstable);
    }

    #[test]
    fn limits_become_numbers() {
        let pod = pod(json!([
            { "name": "a", "resources": { "limits": { "cpu": "250m", "memory": "64Mi" }, "requests": { "cpu": "100m" } } },
            { "name": "b", "resources": { "requests": { "cpu": "1" } } },
        ]));
        let containers = &pod.spec.as_ref().unwrap().containers;
        let a = of_container(&pod, &containers[0], 640 << 20);
        assert_eq!((a.cpu_limit, a.cpu_request, a.memory_limit), (Some(250), Some(100), Some(64 << 20)));
        assert_eq!(a.oom_score_adj, Some(900), "asks for a tenth of the node");
        let whole = of_pod(&pod);
        assert_eq!((whole.cpu_request, whole.cpu_limit, whole.memory_limit), (Some(1100), None, None));
    }

    fn with_spec(spec: serde_json::Value) -> Pod {
        serde_json::from_value(json!({ "spec": spec })).unwrap()
    }

    #[test]
    fn a_container_without_a_request_has_the_least_weight() {
        let pod = pod(json!([{ "name": "a" }]));
        assert_eq!(of_container(&pod, &crate::pod::containers(&pod)[0], 1 << 30).cpu_request, Some(0));
    }

    #[test]
    fn overhead_is_added_to_requests_and_to_limits_that_exist() {
        let container = json!({ "name": "a", "resources": { "limits": { "cpu": "1" } } });
        let pod = with_spec(json!({ "containers": [container], "overhead": { "cpu": "250m", "memory": "1Mi" } }));
        let whole = of_pod(&pod);
        assert_eq!((whole.cpu_request, whole.cpu_limit, whole.memory_limit), (Some(1250), Some(1250), None));
    }

    #[test]
    fn pod_level_resources_apply_one_by_one() {
        let containers = json!([{ "name": "a", "resources": { "limits": { "cpu": "1" } } }]);
        let pod = with_spec(json!({ "containers": containers, "resources": { "limits": { "memory": "100Mi" } } }));
        let whole = of_pod(&pod);
        assert_eq!((whole.cpu_request, whole.cpu_limit, whole.memory_limit), (Some(1000), Some(1000), Some(100 << 20)));
        let own = of_container(&pod, &crate::pod::containers(&pod)[0], 1000 << 20);
        assert_eq!((own.memory_limit, own.oom_score_adj), (Some(100 << 20), Some(900)));
        let empty = with_spec(json!({ "containers": containers, "resources": {} }));
        assert_eq!(qos_class(&empty), QosClass::Burstable);
    }

    #[test]
    fn sidecars_and_node_critical_pods_are_killed_late() {
        let main = json!({ "name": "a", "resources": { "requests": { "memory": "500Mi" } } });
        let sidecar = json!({ "name": "s", "restartPolicy": "Always" });
        for (class, expected) in [("", 500), ("system-node-critical", -997)] {
            let pod =
                with_spec(json!({ "containers": [main], "initContainers": [sidecar], "priorityClassName": class }));
            assert_eq!(oom_score_adj(&pod, &crate::pod::init_containers(&pod)[0], 1000 << 20), expected);
        }
    }

    #[test]
    fn a_container_without_a_limit_leaves_the_pod_without_one() {
        let limited = |memory: &str| json!({ "name": "c", "resources": { "limits": { "memory": memory } } });
        for (second, whole) in [("1Mi", Some(2 << 20)), ("0", None)] {
            assert_eq!(of_pod(&pod(json!([limited("1Mi"), limited(second)]))).memory_limit, whole, "{second}");
        }
    }

    #[test]
    fn a_pod_gets_what_it_needs_at_its_hungriest() {
        let container = |cpu: &str, policy: Option<&str>| {
            let resources = json!({ "limits": { "cpu": cpu } });
            json!({ "name": "c", "restartPolicy": policy, "resources": resources })
        };
        let sidecar = container("1", Some("Always"));
        for (init, expected) in [(json!([container("3", None)]), 3000), (json!([sidecar, container("3", None)]), 4000)]
        {
            let spec = json!({ "containers": [container("2", None)], "initContainers": init });
            let pod: Pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
            let whole = of_pod(&pod);
            assert_eq!((whole.cpu_request, whole.cpu_limit), (Some(expected), Some(expected)), "{init}");
        }
    }

    #[test]
    fn huge_pages_add_up_and_a_container_may_use_those_of_its_pod() {
        let limits = |name: &str, amount: &str| serde_json::json!({ "limits": { name: amount } });
        let container = |amount| serde_json::json!({ "name": "a", "resources": limits("hugepages-2Mi", amount) });
        let spec = serde_json::json!({
            "resources": limits("hugepages-1Gi", "1Gi"),
            "containers": [container("2Mi"), container("4Mi"), container("0")],
        });
        let pod: Pod = serde_json::from_value(serde_json::json!({ "spec": spec })).unwrap();
        assert_eq!(huge_pages_of_pod(&pod), BTreeMap::from([(2 << 20, 6 << 20), (1 << 30, 1 << 30)]));
        let last = &crate::pod::containers(&pod)[2];
        assert_eq!(huge_pages_of_container(&pod, last), BTreeMap::from([(1 << 30, 1 << 30)]));
    }
}

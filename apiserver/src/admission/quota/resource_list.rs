//! Resource lists, and the total requests of a pod.

use std::collections::BTreeMap;

use apimachinery::facts::resources::{self, raise};
pub(crate) use apimachinery::facts::resources::{Amounts, add};
use apimachinery::{
    Map, Node, Object,
    collect::CollectMap as _,
    quantity::Quantity,
    view::{
        Any, Entries, View as _,
        core::v1::{Container, Pod, PodSpec, PodStatus, ResourceRequirements},
    },
};

/// The quantities of a map; what cannot be read counts as nothing, validation reports it.
pub(crate) fn amounts(map: Entries<'_, Any<'_>>) -> Amounts {
    map.iter().filter_map(|(name, amount)| Some((name.to_owned(), amount.as_quantity()?))).collect_map()
}

/// Amounts as a node of the kind that holds them.
pub(crate) fn node(amounts: &Amounts) -> Map {
    amounts.iter().map(|(name, amount)| (name.as_str(), Node::from(amount.to_string()))).collect()
}

/// `a=1,b=2`
pub(crate) fn text(amounts: &Amounts) -> String {
    let pairs: Vec<String> = amounts.iter().map(|(name, amount)| format!("{name}={amount}")).collect();
    pairs.join(",")
}

/// A whole number of things.
pub(crate) fn count(number: usize) -> Quantity {
    Quantity::from(u32::try_from(number).unwrap_or(u32::MAX))
}

/// One of the two lists of a pod's or a container's resources.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Requests,
    Limits,
}

impl Side {
    fn of(self, resources: ResourceRequirements<'_>) -> Amounts {
        amounts(if self == Self::Requests { resources.requests() } else { resources.limits() })
    }
}

/// What a pod asks for or may use at most, with its overhead.
pub(crate) fn of_pod(pod: &Object, side: Side) -> Amounts {
    with_overhead(without_overhead(pod, side), pod, side)
}

/// What a pod's spec states, which is what a LimitRange bounds.
pub(crate) fn without_overhead(pod: &Object, side: Side) -> Amounts {
    total(Pod::of(pod).spec(), PodStatus::default(), side)
}

/// Like [`of_pod`], but a pod that shrinks holds its old amounts until its node reports the new ones.
pub(crate) fn held_by_pod(pod: &Object, side: Side) -> Amounts {
    with_overhead(total(Pod::of(pod).spec(), Pod::of(pod).status(), side), pod, side)
}

fn total(spec: PodSpec<'_>, status: PodStatus<'_>, side: Side) -> Amounts {
    let statuses = status.container_statuses().iter().chain(status.init_container_statuses());
    let reported: BTreeMap<_, _> = statuses.map(|status| (status.name(), status.resources())).collect_map();
    let of = |container: Container<'_>| {
        let mut own = side.of(container.resources());
        raise(&mut own, &side.of(reported.get(container.name()).copied().unwrap_or_default()));
        own
    };
    let init =
        spec.init_containers().iter().map(|container| (container.restart_policy() == Some("Always"), of(container)));

    let mut pod_level = side.of(spec.resources());
    let mut actual = side.of(status.resources());
    actual.retain(|name, _| pod_level.contains_key(name));
    raise(&mut pod_level, &actual);

    resources::total(init, spec.containers().iter().map(of), pod_level)
}

fn with_overhead(mut all: Amounts, pod: &Object, side: Side) -> Amounts {
    let mut overhead = amounts(Pod::of(pod).spec().overhead());
    // A resource without a limit does not get one through the overhead.
    overhead.retain(|name, _| side == Side::Requests || all.contains_key(name));
    add(&mut all, &overhead);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_asks_for_what_it_needs_at_its_hungriest() {
        let pod = |text: &str| {
            let ty = apimachinery::schema::object_type("", "v1", "Pod").unwrap();
            let json = apimachinery::codec::yaml::to_json(text).unwrap();
            apimachinery::codec::json::decode(ty, &json, apimachinery::codec::json::Options::CHECKED).unwrap().object
        };
        for (spec, requests) in [
            ("containers: [{resources: {requests: {cpu: 1, memory: 1Gi}}}, {resources: {requests: {cpu: 500m}}}]", {
                "cpu=1500m,memory=1Gi"
            }),
            ("containers: [{resources: {requests: {cpu: 1}}}], initContainers: [{resources: {requests: {cpu: 3}}}]", {
                "cpu=3"
            }),
            (
                "containers: [{resources: {requests: {cpu: 1}}}], initContainers: [{restartPolicy: Always, resources: {requests: {cpu: 1}}}, {resources: {requests: {cpu: 2}}}]",
                { "cpu=3" },
            ),
            ("containers: [{resources: {requests: {cpu: 1}}}], overhead: {cpu: 100m, memory: 1Mi}", {
                "cpu=1100m,memory=1Mi"
            }),
            ("containers: [{resources: {requests: {cpu: 1}}}], resources: {requests: {cpu: 4}}", "cpu=4"),
        ] {
            let pod = pod(&format!("spec: {{{spec}}}"));
            assert_eq!(text(&of_pod(&pod, Side::Requests)), requests, "{spec}");
        }
        let limited = pod("spec: {containers: [{resources: {limits: {cpu: 1}}}], overhead: {cpu: 100m, memory: 1Mi}}");
        assert_eq!(text(&of_pod(&limited, Side::Limits)), "cpu=1100m");
        let shrinking = pod(
            "spec: {containers: [{name: c, resources: {requests: {cpu: 1}}}], resources: {requests: {memory: 1Gi}}}
status: {containerStatuses: [{name: c, resources: {requests: {cpu: 2}}}], resources: {requests: {memory: 2Gi}}}",
        );
        assert_eq!(text(&of_pod(&shrinking, Side::Requests)), "cpu=1,memory=1Gi");
        assert_eq!(text(&held_by_pod(&shrinking, Side::Requests)), "cpu=2,memory=2Gi");
    }
}

//! Resource lists, and the total requests of a pod.

use std::collections::BTreeMap;

use api::{Map, Node, Object, pod_resources::at_most, quantity::Quantity};
use apimachinery::collect::CollectMap as _;

/// Quantities by resource name, in the order of the names.
pub(crate) type Amounts = BTreeMap<String, Quantity>;

/// The quantities of a map; what cannot be read counts as nothing, validation reports it.
pub(crate) fn amounts(map: Option<&Node>) -> Amounts {
    let entries = map.and_then(Node::as_map).into_iter().flat_map(Map::iter);
    entries.filter_map(|(name, text)| Some((name.to_owned(), text.as_str()?.parse().ok()?))).collect_map()
}

/// The same from JSON.
pub(crate) fn from_json(map: &serde_json::Value) -> Amounts {
    let entries = map.as_object().into_iter().flatten();
    entries.filter_map(|(name, text)| Some((name.clone(), text.as_str()?.parse().ok()?))).collect_map()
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

/// No thing at all.
pub(crate) fn nothing() -> Quantity {
    Quantity::default()
}

/// Adds amounts to others.
pub(crate) fn add(all: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let present = all.entry(name.clone()).or_insert_with(nothing);
        *present = *present + *amount;
    }
}

fn raise(all: &mut Amounts, other: &Amounts) {
    for (name, amount) in other {
        let present = all.entry(name.clone()).or_insert(*amount);
        *present = (*present).max(*amount);
    }
}

/// What a pod asks for (`list` is `requests`) or may use at most (`limits`), with its overhead. What the pod says for itself counts
/// instead of what its containers say.
pub(crate) fn of_pod(pod: &Object, list: &str) -> Amounts {
    total(pod, list, None)
}

/// The same, but a pod that shrinks holds its old amounts until its node reports the new ones.
pub(crate) fn held_by_pod(pod: &Object, list: &str) -> Amounts {
    total(pod, list, pod.at("status"))
}

fn total(pod: &Object, list: &str, status: Option<&Node>) -> Amounts {
    let path = format!("resources.{list}");
    let statuses = |name| status.map_or(&[][..], |status| status.items_at(name));
    let statuses = statuses("containerStatuses").iter().chain(statuses("initContainerStatuses"));
    let reported: BTreeMap<&str, &Node> = statuses.map(|status| (status.str_at("name"), status)).collect_map();
    let of = |container: &Node| {
        let mut own = amounts(container.at(&path));
        raise(&mut own, &amounts(reported.get(container.str_at("name")).and_then(|status| status.at(&path))));
        own
    };
    let init = pod.body.items_at("spec.initContainers").iter();
    let init = init.map(|container| (container.str_at("restartPolicy") == "Always", of(container)));
    let mut all = at_most(init, pod.body.items_at("spec.containers").iter().map(of), add, raise);
    let actual = amounts(status.and_then(|status| status.at(&path)));
    for (name, amount) in amounts(pod.at(&format!("spec.{path}"))) {
        let amount = actual.get(&name).map_or(amount, |actual| amount.max(*actual));
        all.insert(name, amount);
    }
    let overhead = amounts(pod.at("spec.overhead"));
    if list == "requests" {
        add(&mut all, &overhead);
    } else {
        // What has no limit gets none by the overhead.
        for (name, amount) in &mut all {
            *amount = *amount + overhead.get(name).copied().unwrap_or_else(nothing);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_asks_for_what_it_needs_at_its_hungriest() {
        let pod = |text: &str| {
            let ty = api::schema::object_type("", "v1", "Pod").unwrap();
            let json = api::yaml::to_json(text).unwrap();
            api::json::decode(ty, &json, api::json::Options::CHECKED).unwrap().object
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
            assert_eq!(text(&of_pod(&pod, "requests")), requests, "{spec}");
        }
        let limited = pod("spec: {containers: [{resources: {limits: {cpu: 1}}}], overhead: {cpu: 100m, memory: 1Mi}}");
        assert_eq!(text(&of_pod(&limited, "limits")), "cpu=1100m");
        let shrinking = pod(
            "spec: {containers: [{name: c, resources: {requests: {cpu: 1}}}], resources: {requests: {memory: 1Gi}}}
status: {containerStatuses: [{name: c, resources: {requests: {cpu: 2}}}], resources: {requests: {memory: 2Gi}}}",
        );
        assert_eq!(text(&of_pod(&shrinking, "requests")), "cpu=1,memory=1Gi");
        assert_eq!(text(&held_by_pod(&shrinking, "requests")), "cpu=2,memory=2Gi");
    }
}

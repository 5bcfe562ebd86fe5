//! LimitRanger: applies a namespace's default requests and limits to pods, and enforces its ranges on pods and claims.

use std::cmp::Ordering;

use apimachinery::{
    Object, Struct,
    quantity::Quantity,
    stored::Part,
    view::{
        Any, EntriesMut, View as _,
        core::v1::{ContainerMut, LimitRangeItem, LimitRangeSpec, PersistentVolumeClaim, Pod},
    },
};

use super::{Change, Operation};
use crate::{
    admission::quota::resource_list::{Amounts, Side, amounts, without_overhead},
    error::Result,
    registry::storage::part_of,
};

const ANNOTATION: &str = "kubernetes.io/limit-ranger";

/// The specs of the namespace's LimitRanges, in the order of their names.
fn ranges(change: &Change<'_>) -> Result<Vec<Struct>> {
    let stored = change.storage.lookup_all("", "limitranges", change.namespace)?;
    stored.iter().map(|range| part_of(range, Part::Spec, LimitRangeSpec::TYPE)).collect()
}

fn limits(ranges: &[Struct]) -> Vec<LimitRangeItem<'_>> {
    ranges.iter().flat_map(|range| LimitRangeSpec::of(range).limits()).collect()
}

fn concerns(change: &Change<'_>) -> bool {
    match change.operation {
        Operation::Create => change.is("", "pods") || change.is("", "persistentvolumeclaims"),
        Operation::Update => change.is_part("pods", "resize") || change.is("", "persistentvolumeclaims"),
        Operation::Delete | Operation::Connect => false,
    }
}

/// Gives containers what they do not ask for.
pub(super) fn mutate(change: &Change<'_>, pod: &mut Object) -> Result<()> {
    if !change.creates("", "pods") {
        return Ok(());
    }
    let (mut requests, mut given) = (Amounts::new(), Amounts::new());
    for limit in limits(&ranges(change)?).into_iter().filter(|limit| limit.type_() == "Container") {
        for (name, amount) in amounts(limit.default_request()) {
            requests.entry(name).or_insert(amount);
        }
        for (name, amount) in amounts(limit.default()) {
            given.entry(name).or_insert(amount);
        }
    }
    if requests.is_empty() && given.is_empty() {
        return Ok(());
    }
    give(pod, &requests, &given);
    Ok(())
}

fn give(pod: &mut Object, requests: &Amounts, limits: &Amounts) {
    let mut notes = Vec::new();
    let mut give_to = |mut container: ContainerMut<'_>, what: &str| {
        let requested = fill(container.resources().requests(), requests);
        let limited = fill(container.resources().limits(), limits);
        for (word, set) in [("request", requested), ("limit", limited)] {
            if !set.is_empty() {
                notes.push(format!("{} {word} for {what} {}", set.join(", "), container.view().name()));
            }
        }
    };
    let mut editor = Pod::edit(&mut *pod);
    editor.spec().containers().iter_mut().for_each(|container| give_to(container, "container"));
    editor.spec().init_containers().iter_mut().for_each(|container| give_to(container, "init container"));
    if !notes.is_empty() {
        pod.set_annotation(ANNOTATION, &format!("LimitRanger plugin set: {}", notes.join("; ")));
    }
}

/// Sets what is absent, and says what that was.
fn fill<'a>(mut present: EntriesMut<'a, Any<'a>>, amounts: &Amounts) -> Vec<String> {
    let mut set = Vec::new();
    for (name, amount) in amounts {
        if present.member(name).set_default(amount.to_string()) {
            set.push(name.clone());
        }
    }
    set
}

/// Refuses what lies outside the limits.
pub(super) fn validate(change: &Change<'_>, object: &Object) -> Result<()> {
    // A claim that is older than a range must be able to lose its finalizers.
    if !concerns(change) || change.old.is_some_and(Object::is_deleting) {
        return Ok(());
    }
    let ranges = ranges(change)?;
    let limits = limits(&ranges);
    let complaints = if change.kind.plural == "pods" { pod(&limits, object) } else { claim(&limits, object) };
    let why = match complaints.as_slice() {
        [] => return Ok(()),
        [one] => one.clone(),
        many => format!("[{}]", many.join(", ")),
    };
    Err(change.forbidden(object.name(), &why))
}

fn pod(limits: &[LimitRangeItem<'_>], pod: &Object) -> Vec<String> {
    let spec = Pod::of(pod).spec();
    let mut complaints = Vec::new();
    for &limit in limits {
        match limit.type_() {
            "Container" => {
                for container in spec.containers().iter().chain(spec.init_containers()) {
                    let resources = container.resources();
                    check(limit, &amounts(resources.requests()), &amounts(resources.limits()), &mut complaints);
                }
            }
            "Pod" => {
                let requests = without_overhead(pod, Side::Requests);
                check(limit, &requests, &without_overhead(pod, Side::Limits), &mut complaints);
            }
            _ => {}
        }
    }
    complaints
}

fn claim(limits: &[LimitRangeItem<'_>], claim: &Object) -> Vec<String> {
    let requests = amounts(PersistentVolumeClaim::of(claim).spec().resources().requests());
    let mut complaints = Vec::new();
    for &limit in limits.iter().filter(|limit| limit.type_() == "PersistentVolumeClaim") {
        for beyond in [Ordering::Less, Ordering::Greater] {
            complaints.extend(outside(limit, beyond, &[("request", &requests)]));
        }
    }
    complaints
}

fn check(limit: LimitRangeItem<'_>, requests: &Amounts, limits: &Amounts, complaints: &mut Vec<String>) {
    complaints.extend(outside(limit, Ordering::Less, &[("request", requests), ("limit", limits)]));
    complaints.extend(outside(limit, Ordering::Greater, &[("limit", limits), ("request", requests)]));
    for (name, most) in amounts(limit.max_limit_request_ratio()) {
        ratio(&name, limit.type_(), most, requests.get(&name), limits.get(&name), complaints);
    }
}

/// What lies below the minima (`Less`) or above the maxima (`Greater`). Each bounded resource must be in the first of the `sides`.
fn outside(limit: LimitRangeItem<'_>, beyond: Ordering, sides: &[(&str, &Amounts)]) -> Vec<String> {
    let (word, bounds) = if beyond == Ordering::Less { ("minimum", limit.min()) } else { ("maximum", limit.max()) };
    let complaint = |(name, bound): (String, Quantity)| {
        let rule = format!("{word} {name} usage per {} is {bound}", limit.type_());
        sides.iter().enumerate().find_map(|(index, (side, stated))| match stated.get(&name) {
            None if index == 0 => Some(format!("{rule}.  No {side} is specified")),
            Some(amount) if amount.cmp(&bound) == beyond => Some(format!("{rule}, but {side} is {amount}")),
            _ => None,
        })
    };
    amounts(bounds).into_iter().filter_map(complaint).collect()
}

#[expect(clippy::cast_precision_loss, reason = "a ratio is shown with six digits")]
fn ratio(
    name: &str,
    kind: &str,
    most: Quantity,
    asked: Option<&Quantity>,
    limited: Option<&Quantity>,
    complaints: &mut Vec<String>,
) {
    let maximum = format!("{name} max limit to request ratio per {kind} is {most}");
    match (asked.filter(|asked| !asked.is_zero()), limited.filter(|limited| !limited.is_zero())) {
        (None, _) => complaints.push(format!("{maximum}, but no request is specified or request is 0")),
        (_, None) => complaints.push(format!("{maximum}, but no limit is specified or limit is 0")),
        (Some(asked), Some(limited)) => {
            let provided = limited.milli_value() as f64 / asked.milli_value() as f64;
            if provided > most.milli_value() as f64 / 1000.0 {
                complaints.push(format!("{maximum}, but provided ratio is {provided:.6}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn object(text: &str) -> Object {
        let ty = apimachinery::schema::object_type("", "v1", "Pod").unwrap();
        let json = apimachinery::codec::yaml::to_json(text).unwrap();
        apimachinery::codec::json::decode(ty, &json, apimachinery::codec::json::Options::CHECKED).unwrap().object
    }

    #[test]
    fn a_pod_gets_what_it_does_not_ask_for() {
        let mut pod = object(
            "spec: {containers: [{name: a, resources: {requests: {cpu: 2}}}, {name: b}], initContainers: [{name: i, resources: {requests: {cpu: 1}, limits: {cpu: 1}}}]}",
        );
        let cpu = |amount: &str| Amounts::from([("cpu".to_owned(), amount.parse().unwrap())]);
        give(&mut pod, &cpu("100m"), &cpu("3"));
        assert_eq!(pod.str_at("spec.containers.0.resources.requests.cpu"), "2");
        assert_eq!(pod.str_at("spec.containers.0.resources.limits.cpu"), "3");
        assert_eq!(pod.str_at("spec.containers.1.resources.requests.cpu"), "100m");
        assert_eq!(
            pod.annotation(ANNOTATION),
            Some(
                "LimitRanger plugin set: cpu limit for container a; cpu request for container b; cpu limit for container b"
            )
        );
    }

    #[test]
    fn what_lies_outside_is_told() {
        let of = |limit: Value, resources: &str| {
            pod(
                &[LimitRangeItem::of(&limit)],
                &object(&format!("spec: {{containers: [{{name: a, resources: {resources}}}]}}")),
            )
        };
        let container = |bound: &str, amount: &str| json!({ "type": "Container", bound: { "cpu": amount } });
        for (limit, resources, expected) in [
            (container("min", "1"), "{requests: {cpu: 2}}", ""),
            (
                container("min", "1"),
                "{requests: {cpu: 500m}}",
                "minimum cpu usage per Container is 1, but request is 500m",
            ),
            (container("min", "1"), "{}", "minimum cpu usage per Container is 1.  No request is specified"),
            (container("max", "1"), "{limits: {cpu: 2}}", "maximum cpu usage per Container is 1, but limit is 2"),
            (
                container("max", "1"),
                "{requests: {cpu: 1}}",
                "maximum cpu usage per Container is 1.  No limit is specified",
            ),
            (container("maxLimitRequestRatio", "2"), "{requests: {cpu: 1}, limits: {cpu: 3}}", {
                "cpu max limit to request ratio per Container is 2, but provided ratio is 3.000000"
            }),
            (json!({ "type": "Pod", "max": { "memory": "1Gi" } }), "{limits: {memory: 2Gi}}", {
                "maximum memory usage per Pod is 1Gi, but limit is 2Gi"
            }),
        ] {
            assert_eq!(of(limit, resources).join(", "), expected);
        }
    }
}

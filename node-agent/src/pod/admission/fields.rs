//! Ensures that no pod field is silently ignored, by applying [`table`] to a pod.
//!
//! A test walks the schema of `PodSpec` and fails on a field that the table lacks. docs/reference/pod-fields.md is
//! generated from the table.

mod table;

use std::collections::BTreeSet;

use apimachinery::schema::types::CORE_V1_POD_SPEC;
use apimachinery::schema::{FieldKind, Type};
use apimachinery::view::{View as _, core::v1::PodSpec};
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use crate::pod::{Rejection, all_containers, spec_of};

/// The reason in the status and the Events of a pod that asks for what this node does not implement.
pub(crate) const REASON: &str = "Unsupported";

/// What becomes of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Support {
    /// The node does what Kubernetes' does. The fields below this one have entries of their own.
    Honoured,
    /// It is not the node's to act on; the text says whose it is.
    Elsewhere(&'static str),
    /// The pod runs, and a Warning Event says with this text that the field had no effect.
    NotEnforced(&'static str),
    /// The pod stays Pending; the text says what to do.
    Refused(&'static str),
}

/// The fields of a pod that are not honoured, each as a sentence.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    refused: Vec<String>,
    not_enforced: Vec<String>,
}

impl Findings {
    /// Why the pod cannot start.
    pub(crate) fn refusal(&self) -> Option<Rejection> {
        summary(&self.refused).map(|message| Rejection::new(REASON, message))
    }

    /// What the pod's owner should know though the pod runs.
    pub(crate) fn warning(&self) -> Option<String> {
        summary(&self.not_enforced)
    }
}

/// A pod may have thousands of findings; the first ones are named.
fn summary(sentences: &[String]) -> Option<String> {
    sentences.chunks(5).next().map(|first| first.join("; "))
}

/// Looks at every field that the pod sets. Volumes that no container uses are not set up, so they do not count.
pub(crate) fn check(pod: &Pod) -> Findings {
    let mut findings = Findings::default();
    let mut spec = match serde_json::to_value(&pod.spec) {
        Ok(spec) => spec,
        Err(error) => return Findings { refused: vec![format!("the spec cannot be checked: {error}")], ..findings },
    };
    let used = used_volumes(pod);
    for mut volume in PodSpec::edit(&mut spec).volumes().iter_mut() {
        if !used.contains(volume.view().name()) {
            volume.set_json(Value::Null);
        }
    }
    walk(&CORE_V1_POD_SPEC, &spec, "spec", &mut findings);
    findings
}

fn used_volumes(pod: &Pod) -> BTreeSet<&str> {
    let ephemeral = spec_of(pod).ephemeral_containers.iter().flatten();
    let mounts = all_containers(pod).map(|container| &container.volume_mounts);
    let mounts = mounts.chain(ephemeral.map(|container| &container.volume_mounts));
    mounts.flatten().flatten().map(|mount| mount.name.as_str()).collect()
}

fn walk(schema: Type, value: &Value, path: &str, findings: &mut Findings) {
    for (name, value) in value.as_object().into_iter().flatten() {
        let Some((_, field)) = schema.field(name) else { continue };
        let is_set = value.as_array().is_none_or(|items| !items.is_empty());
        match table::support(schema.name, name) {
            Some(Support::Refused(advice)) if is_set => {
                findings.refused.push(format!("{path}.{name} is not supported: {advice}"));
            }
            Some(Support::NotEnforced(effect)) if value.as_object().is_none_or(|fields| !fields.is_empty()) => {
                findings.not_enforced.push(format!("{path}.{name} is not enforced: {effect}"));
            }
            Some(Support::Honoured) => match (inner_type(&field.kind), value) {
                (Some(inner), Value::Array(items)) => {
                    for (index, item) in items.iter().enumerate() {
                        walk(inner, item, &format!("{path}.{name}[{index}]"), findings);
                    }
                }
                (Some(inner), _) => walk(inner, value, &format!("{path}.{name}"), findings),
                (None, _) => {}
            },
            _ => {}
        }
    }
}

/// The struct that a field holds, alone or in a list.
fn inner_type(kind: &FieldKind) -> Option<Type> {
    match kind {
        FieldKind::Struct(inner) => Some(inner),
        FieldKind::List(item) => inner_type(item),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

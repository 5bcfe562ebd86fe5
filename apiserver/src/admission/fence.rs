//! Checks the annotation `kontiki.io/fence` on pods and pod templates. Kubernetes has no such plugin.

use api::{
    Object,
    status::Status,
    validation::{Errors, Path},
};
use apimachinery::fence::{self, ANNOTATION};

use super::Change;
use crate::error::Result;

pub(super) fn admit(change: &Change<'_>, object: &Object) -> Result<()> {
    let path = match (change.kind.group, change.kind.plural) {
        ("", "pods") => "metadata.annotations",
        ("", "replicationcontrollers")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
        | ("batch", "jobs") => "spec.template.metadata.annotations",
        ("batch", "cronjobs") => "spec.jobTemplate.spec.template.metadata.annotations",
        _ => return Ok(()),
    };
    // A value that is stored already stops no other change.
    let stored = change.old.and_then(|old| value(old, path));
    let Some(new) = value(object, path).filter(|new| stored != Some(*new)) else { return Ok(()) };
    // The control plane takes such a pod for fenced from its start, and its node may have started it without a fence.
    let is_unreported = |old: &Object| !old.str_at("spec.nodeName").is_empty() && old.at("status.startTime").is_none();
    let why = match fence::parse(new) {
        None => "must be \"true\" or \"false\"",
        Some(true) if change.old.is_some_and(is_unreported) => {
            "cannot be added before the pod's node has reported the pod: try again then, or create the pod with it"
        }
        Some(_) => return Ok(()),
    };
    let mut errors = Errors::default();
    errors.invalid(&Path::Root.field(path).key(ANNOTATION), new, why);
    Err(Status::invalid(change.kind.grouped_kind(), object.name(), &errors).into())
}

fn value<'a>(object: &'a Object, annotations: &str) -> Option<&'a str> {
    object.at(annotations)?.as_map()?.get(ANNOTATION)?.as_str()
}

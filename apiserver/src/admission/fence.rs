//! Checks the annotation `kontiki.io/fence` on pods and pod templates. Kubernetes has no such plugin.

use apimachinery::{
    Object,
    validation::{Errors, Path},
    view::{View as _, core::v1::Pod},
};
use kontiki_api::fence::{self, ANNOTATION};

use super::{Change, pod_security::pod_in};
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
    let value = |object| pod_in(change.kind, object)?.metadata().annotations().get(ANNOTATION);
    // A value that is stored already stops no other change.
    let Some(new) = value(object).filter(|new| change.old.and_then(value) != Some(*new)) else { return Ok(()) };
    // The control plane takes such a pod for fenced from its start, and its node may have started it without a fence.
    let is_unreported = |old: Pod<'_>| !old.spec().node_name().is_empty() && !old.status().start_time().is_set();
    let why = match fence::parse(new) {
        None => "must be \"true\" or \"false\"",
        Some(true) if is_unreported(Pod::like(change.old)) => {
            "cannot be added before the pod's node has reported the pod: try again then, or create the pod with it"
        }
        Some(_) => return Ok(()),
    };
    let mut errors = Errors::default();
    errors.invalid(&Path::Root.field(path).key(ANNOTATION), new, why);
    change.refuse_invalid(object, &errors)
}

//! The two fields that name a pod's service account: `serviceAccountName` and the older `serviceAccount`.

use apimachinery::{
    object::Object,
    value::{Node, Struct},
    view::{View as _, core::v1::PodSpec},
};

use super::copy_field;

/// The service account, under either name of its field.
pub(crate) fn service_account(spec: &Struct) -> &str {
    let spec = PodSpec::of(spec);
    match spec.service_account_name() {
        "" => spec.service_account(),
        name => name,
    }
}

/// The first release stored only the service account field that was written. Such a template stays as it is until its account
/// changes: a second field would count as a change of the template, and so replace pods or be refused.
pub(super) fn keep_account_fields(kind: &str, new: &mut Object, old: &Object) {
    let path = match kind {
        "DaemonSet" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" | "StatefulSet" => {
            "spec.template.spec"
        }
        "CronJob" => "spec.jobTemplate.spec.template.spec",
        "PodTemplate" => "template.spec",
        _ => return,
    };
    if let Some(before) = old.at(path).and_then(Node::as_struct)
        && let Some(spec) = new.body.at_mut(path).and_then(Node::as_struct_mut)
        && service_account(spec) == service_account(before)
    {
        copy_field(spec, before, "serviceAccountName");
        copy_field(spec, before, "serviceAccount");
    }
}

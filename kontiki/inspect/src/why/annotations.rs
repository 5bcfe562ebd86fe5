//! The annotations of a stored object that have no effect. The API warned of them only when they were written.

use api::annotations::{CHECKED_MAX, Place, mentions_kontiki, mistake};
use k8s_openapi::{api::core::v1::PodTemplateSpec, apimachinery::pkg::apis::meta::v1::ObjectMeta};

use super::{Cause, Finding, fields::OrEmpty as _, object::Object};

/// Makes them the finding of an object that is healthy otherwise, and details of any other finding.
pub(super) fn add_mistakes(finding: Finding, object: &Object) -> Finding {
    // An owner may copy its own annotations to what it creates, and is the place to correct them. A claim, though, keeps
    // those that it was created with.
    let is_owned = !object.metadata().owner_references.or_empty().is_empty();
    if is_owned && !matches!(object, Object::PersistentVolumeClaim(_)) {
        return finding;
    }
    let of_pods = pod_template(object).and_then(|template| template.metadata.as_ref());
    let is_also_on_pods = |key: &str| of_pods.is_some_and(|metadata| ours(metadata).any(|(other, _)| other == key));
    let own = ours(object.metadata()).filter(|(key, _)| !is_also_on_pods(key));
    let own = own.map(|entry| (&*finding.object.r#type.kind, entry));
    let all = own.chain(of_pods.into_iter().flat_map(ours).map(|entry| ("Pod", entry)));
    let describe = |(kind, (key, value))| Some(format!("{key} {}", mistake(Place::Annotations(kind), key, value)?));
    let mistakes: Vec<String> = all.filter_map(describe).collect();
    let finding = match finding.is_healthy() && !mistakes.is_empty() {
        true => Finding::new(&finding.object, Cause::Annotation, "has an annotation that has no effect")
            .fix(format!("correct or remove it with `kubectl edit {}`", finding.object.arguments())),
        false => finding,
    };
    mistakes.into_iter().fold(finding, Finding::detail)
}

fn ours(metadata: &ObjectMeta) -> impl Iterator<Item = (&str, &str)> {
    let all = metadata.annotations.iter().flatten().map(|(key, value)| (key.as_str(), value.as_str()));
    all.filter(|(key, _)| mentions_kontiki(key)).take(CHECKED_MAX)
}

fn pod_template(object: &Object) -> Option<&PodTemplateSpec> {
    match object {
        Object::Deployment(deployment) => Some(&deployment.spec.template),
        Object::StatefulSet(set) => Some(&set.spec.template),
        Object::DaemonSet(set) => Some(&set.spec.template),
        Object::Job(job) => Some(&job.spec.as_ref()?.template),
        Object::CronJob(cron_job) => Some(&cron_job.spec.job_template.spec.as_ref()?.template),
        _ => None,
    }
}

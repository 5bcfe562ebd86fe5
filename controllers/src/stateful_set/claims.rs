//! PersistentVolumeClaims of a StatefulSet: one per template and ordinal, kept according to the retention policy.

use k8s_openapi::api::apps::v1::StatefulSetSpec;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::json;

use super::identity::pod_name;
use super::{Set, name};
use crate::framework::plan::{Action, Burst, Plan, PlannedRequest, normal, warning};
use crate::meta;

fn templates(spec: &StatefulSetSpec) -> impl Iterator<Item = &PersistentVolumeClaim> {
    spec.volume_claim_templates.iter().flatten()
}

fn claim_name(template: &PersistentVolumeClaim, pod: &str) -> String {
    format!("{}-{pod}", meta::name(template))
}

/// Whether a claim has a name as those of the pods of a set.
pub(super) fn may_belong(claim: &str, set: &str) -> bool {
    let ends_so = |(before, _): (&str, &str)| before.strip_suffix(set).is_some_and(|before| before.ends_with('-'));
    claim.rsplit_once('-').is_some_and(ends_so)
}

/// The volumes of a pod: a template's volume is replaced by the claim of the same name.
pub(super) fn volumes(spec: &StatefulSetSpec, pod: &str, volumes: Option<Vec<Volume>>) -> Option<Vec<Volume>> {
    let claimed = templates(spec).map(|template| Volume {
        name: template.metadata.name.clone().unwrap_or_default(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim_name(template, pod),
            read_only: None,
        }),
        ..Volume::default()
    });
    let mut all: Vec<Volume> = claimed.collect();
    let others = volumes.into_iter().flatten().filter(|volume| all.iter().all(|claimed| claimed.name != volume.name));
    let others: Vec<Volume> = others.collect();
    all.extend(others);
    (!all.is_empty()).then_some(all)
}

/// Those of a pod's claims that are there.
fn existing<'a>(set: &Set<'a>, ordinal: i64) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    let pod = pod_name(set, ordinal);
    templates(set.spec()).filter_map(move |template| set.claims.get(&*claim_name(template, &pod)).copied())
}

/// Whether all of a pod's claims are there.
pub(super) fn exist(set: &Set<'_>, ordinal: i64) -> bool {
    existing(set, ordinal).count() == templates(set.spec()).count()
}

/// Creates those of a pod's claims that are not there.
pub(super) fn missing(set: &Set<'_>, ordinal: i64, burst: &mut Burst) -> Vec<PlannedRequest> {
    let pod = pod_name(set, ordinal);
    let absent = templates(set.spec()).filter(|template| !set.claims.contains_key(&*claim_name(template, &pod)));
    burst.take(absent.map(|template| create(set, template, &pod)))
}

/// Whether a pod of this ordinal owns one of its claims.
pub(super) fn go_with_pod(set: &Set<'_>, ordinal: i64) -> bool {
    let pod = pod_name(set, ordinal);
    let mut owners = existing(set, ordinal).flat_map(|claim| claim.metadata.owner_references.iter().flatten());
    owners.any(|owner| owner.kind == "Pod" && owner.name == pod)
}

/// Whether a new pod has to wait: a claim leaves, or leaves with an earlier pod of the name.
pub(super) fn hinder(set: &Set<'_>, ordinal: i64) -> bool {
    existing(set, ordinal).any(|claim| claim.metadata.deletion_timestamp.is_some())
        || (when_scaled(set) == "Delete" && go_with_pod(set, ordinal))
}

fn when_scaled<'a>(set: &Set<'a>) -> &'a str {
    let policy = set.spec().persistent_volume_claim_retention_policy.as_ref();
    policy.and_then(|policy| policy.when_scaled.as_deref()).unwrap_or("Retain")
}

fn when_deleted<'a>(set: &Set<'a>) -> &'a str {
    let policy = set.spec().persistent_volume_claim_retention_policy.as_ref();
    policy.and_then(|policy| policy.when_deleted.as_deref()).unwrap_or("Retain")
}

fn create(set: &Set<'_>, template: &PersistentVolumeClaim, pod: &str) -> PlannedRequest {
    let mut labels = template.metadata.labels.clone().unwrap_or_default();
    labels.extend(set.spec().selector.match_labels.clone().unwrap_or_default());
    let chosen = claim_name(template, pod);
    let mut owners = template.metadata.owner_references.clone().unwrap_or_default();
    if !owners.iter().any(|owner| owner.controller == Some(true)) {
        owners.extend(set_owns(set));
    }

    let claim = PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(chosen.clone()),
            namespace: set.metadata().namespace.clone(),
            labels: (!labels.is_empty()).then_some(labels),
            generate_name: template.metadata.generate_name.clone(),
            annotations: template.metadata.annotations.clone(),
            finalizers: template.metadata.finalizers.clone(),
            owner_references: (!owners.is_empty()).then_some(owners),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    };
    let about = meta::reference(set.view.stateful_set);
    let set_name = name(set.view.stateful_set);
    let done = format!("Create Claim {chosen} Pod {pod} in StatefulSet {set_name} success");
    let failed = format!("Create Claim {chosen} for Pod {pod} in StatefulSet {set_name} failed error: ");
    PlannedRequest::from(Action::create(&claim)).say(normal(&about, "SuccessfulCreate", done)).complain(warning(
        &about,
        "FailedCreate",
        failed,
    ))
}

fn set_owns(set: &Set<'_>) -> Option<OwnerReference> {
    let owns = when_deleted(set) == "Delete";
    owns.then(|| meta::controller_reference(set.view.stateful_set))
}

/// Who takes a claim along: a pod that is scaled away, the set, or nobody.
fn owner(set: &Set<'_>, ordinal: i64) -> Option<OwnerReference> {
    let takes_claims = !set.range.contains(&ordinal) && when_scaled(set) == "Delete";
    let Some(pod) = set.pods.get(&ordinal).filter(|_| takes_claims) else { return set_owns(set) };
    let header = pod.object.header();
    let metadata =
        ObjectMeta { name: Some(header.name.to_string()), uid: Some(header.uid.to_string()), ..ObjectMeta::default() };
    Some(meta::controller_reference_as("v1", "Pod", &metadata))
}

/// Makes the owners of an ordinal's claims what the retention policy wants. Its pod need not exist.
pub(super) fn settle_owners(set: &Set<'_>, ordinal: i64) -> Plan {
    Plan::of(existing(set, ordinal).map(|claim| settle_owner(set, claim, ordinal)))
}

fn settle_owner(set: &Set<'_>, claim: &PersistentVolumeClaim, ordinal: i64) -> Plan {
    let mut plan = Plan::default();
    let pod = pod_name(set, ordinal);
    let is_ours = |owner: &&OwnerReference| {
        (owner.kind == "StatefulSet" && owner.name == name(set.view.stateful_set))
            || (owner.kind == "Pod" && owner.name == pod)
    };
    let (ours, others): (Vec<_>, Vec<_>) = claim.metadata.owner_references.iter().flatten().partition(is_ours);

    // Of an earlier set or pod: it goes with that.
    let pod_uid = set.pods.get(&ordinal).map(|pod| &*pod.object.header().uid);
    let uids = [set.metadata().uid.as_deref(), pod_uid];
    if ours.iter().any(|owner| !uids.contains(&Some(owner.uid.as_str()))) {
        return plan;
    }

    let has_another = others.iter().any(|owner| owner.controller == Some(true));
    let has_policy = [when_scaled(set), when_deleted(set)].contains(&"Delete");
    if has_another && has_policy && pod_uid.is_none() {
        let message =
            format!("Claim {} has another controller, so the retention policy does not apply", meta::name(claim));
        plan.warn(&meta::reference(set.view.stateful_set), "ConflictingController", message);
    }

    let wanted = owner(set, ordinal).filter(|_| !has_another);
    if !ours.into_iter().eq(&wanted) {
        let owners: Vec<&OwnerReference> = others.into_iter().chain(&wanted).collect();
        plan.request(Action::update(claim, json!({"metadata": {"ownerReferences": owners}})));
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::may_belong;

    #[test]
    fn claims_are_told_by_their_names() {
        for (claim, set, expect) in [
            ("data-web-0", "web", true),
            ("more-data-web-12", "web", true),
            ("data-web-0", "eb", false),
            ("web-0", "web", false),
            ("data-web", "web", false),
            ("data", "web", false),
        ] {
            assert_eq!(may_belong(claim, set), expect, "{claim} {set}");
        }
    }
}

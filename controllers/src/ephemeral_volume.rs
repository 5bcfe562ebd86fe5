//! Generic ephemeral volumes: creates the claim `<pod>-<volume>`, which the pod owns and the garbage collector deletes with it.

use client::Key;
use client::storage::claim_name;
use k8s_openapi::api::core::v1::{PersistentVolumeClaimTemplate, Pod};
use serde_json::{Value, json};

use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PODS};
use crate::framework::caches::storage::{pod_with_storage, volumes_of};
use crate::framework::plan::{Action, Plan, PlannedRequest, warning};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::meta::{controller_reference, controller_uid, reference};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "ephemeral_volume",
    component: "ephemeral_volume",
    workers: 4,
    watches: &[Watch::of(PODS, of_new_pod), Watch::of(PERSISTENT_VOLUME_CLAIMS, of_deleted_claim)],
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let entry = context.caches.get(&PODS, &item.key).filter(|entry| !entry.object.header().deleting)?;
    let pod = pod_with_storage(&entry)?;
    let mut plan = Plan::default();
    let mut requests = Vec::new();
    for volume in volumes_of(&pod) {
        let Some(template) = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref()) else {
            continue;
        };
        let key = Key::new(item.key.namespace.clone(), claim_name(&item.key.name, volume)?);
        let complaint = |what: String| {
            let about = reference(&pod);
            warning(&about, "FailedBinding", format!("ephemeral volume {}: {what}", volume.name))
        };
        match context.caches.get(&PERSISTENT_VOLUME_CLAIMS, &key) {
            None => {
                let create = Action::Create { resource: PERSISTENT_VOLUME_CLAIMS, body: claim(&pod, &key, template) };
                requests.push(PlannedRequest::from(create).complain(complaint(format!("create PVC {}: ", key.name))));
            }
            Some(claim) if controller_uid(&claim.object) == pod.metadata.uid.as_deref() => {}
            Some(_) => plan.events.push(complaint(format!(
                "PVC {key} was not created for pod {} (pod is not owner). Delete that claim, or rename the volume",
                item.key
            ))),
        }
    }
    plan.together(requests);
    Some(plan)
}

fn claim(pod: &Pod, key: &Key, template: &PersistentVolumeClaimTemplate) -> Value {
    let metadata = template.metadata.clone().unwrap_or_default();
    let owner = controller_reference(pod);
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {
            "namespace": &*key.namespace, "name": &*key.name, "ownerReferences": [owner],
            "labels": metadata.labels, "annotations": metadata.annotations,
        },
        "spec": template.spec,
    })
}

/// A pod's volumes never change.
fn of_new_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let Some(after) = occurrence.after else { return };
    let is_new = occurrence.before.is_none_or(|before| before.object.header().uid != after.object.header().uid);
    if is_new && pod_with_storage(after).is_some() {
        itself(occurrence, wake);
    }
}

fn of_deleted_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.after.is_none() {
        wake.all(PODS, occurrence.caches.pods_using_claim(occurrence.key));
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::testing::check;

    fn given(pod_metadata: &str, owner: Option<&str>) -> String {
        let template = "{metadata: {labels: {kind: scratch}}, spec: {accessModes: [ReadWriteOnce]}}";
        let pod = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a, uid: u1, {pod_metadata}}}, \
             spec: {{containers: [], volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {template}}}}}]}}}}"
        );
        let claim = owner.map(|uid| {
            let owner = format!("{{apiVersion: v1, kind: Pod, name: p, uid: {uid}, controller: true}}");
            format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: p-v, namespace: a, ownerReferences: [{owner}]}}}}")
        });
        format!("{pod}\n---\n{}", claim.unwrap_or_default())
    }

    #[test]
    fn a_live_pod_gets_its_claim_once_and_never_takes_over_another() {
        let created = expect![[r#"
            create persistentvolumeclaims a/p-v labels={"kind":"scratch"}
        "#]];
        check(&CONTROLLER, "pods a/p", &given("", None), created);
        for given in [given("", Some("u1")), given("deletionTimestamp: '2026-01-01T00:00:00Z'", None)] {
            let nothing = expect![[r#"
                nothing to do
            "#]];
            check(&CONTROLLER, "pods a/p", &given, nothing);
        }
        let refused = expect![[r#"
            say Warning FailedBinding on p: ephemeral volume v: PVC a/p-v was not created for pod a/p (pod is not owner). Delete that claim, or rename the volume
        "#]];
        check(&CONTROLLER, "pods a/p", &given("", Some("earlier")), refused);
    }
}

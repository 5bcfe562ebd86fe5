//! ReplicationController: a [`crate::replica_set`] whose selector is a plain map of labels.

use apimachinery::codec::json;
use apimachinery::view::core::v1::ReplicationController;
use apimachinery::view::{self, Unstructured, View as _};
use k8s_openapi::api::apps::v1::ReplicaSet;
use serde_json::json;

use crate::framework::caches::Cached;
use crate::framework::caches::resources::{PODS, REPLICATION_CONTROLLERS};
use crate::framework::{Controller, Watch, itself};
use crate::replica_set::{Kind, gather, of_pod};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "replication_controller",
    component: "replication-controller",
    workers: 2,
    watches: &[Watch::of(REPLICATION_CONTROLLERS, itself), Watch::of(PODS, |change, wake| of_pod(&KIND, change, wake))],
    reconcile: |context, item| gather(&KIND, context, item),
};

static KIND: Kind = Kind { api_version: "v1", name: "ReplicationController", resource: REPLICATION_CONTROLLERS, read };

fn read(entry: &Cached) -> Option<ReplicaSet> {
    let mut object = json::to_value(&entry.object.json_without_managed_fields()).ok()?;
    let labels = ReplicationController::of(&object).spec().selector().as_json()?.clone();
    view::apps::v1::ReplicaSet::edit(&mut object).spec().selector().set_json(json!({"matchLabels": labels}));
    Unstructured::edit(&mut object).api_version().set("apps/v1");
    Unstructured::edit(&mut object).kind().set("ReplicaSet");
    client::decode::decode_as("v1", KIND.name, object.to_string().as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::framework::plan::Action;
    use crate::testing::{caches, check, plan_for};

    const ONE: &str = "
apiVersion: v1
kind: ReplicationController
metadata: {name: web, namespace: a, uid: c1, generation: 1}
spec: {replicas: 1, selector: {app: web}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c}]}}}
status: {replicas: 0}";

    fn pod(name: &str, app: &str, owners: &str) -> String {
        format!(
            "\n---\n{{apiVersion: v1, kind: Pod, spec: {{containers: []}}, \
             metadata: {{name: {name}, namespace: a, uid: {name}, labels: {{app: {app}}}, ownerReferences: [{owners}]}}}}"
        )
    }

    #[test]
    fn a_missing_pod_is_created_in_its_name() {
        let plan = plan_for(&caches(ONE), &CONTROLLER, "replicationcontrollers a/web");
        let Action::Create { body, .. } = &plan.requests().next().unwrap().action else { panic!("{plan}") };
        let owner = &body["metadata"]["ownerReferences"][0];
        assert_eq!((&owner["apiVersion"], &owner["kind"]), (&"v1".into(), &"ReplicationController".into()));
        let status = r#"patch replicationcontrollers/status a/web {"status":{"observedGeneration":1}}"#;
        assert!(plan.to_string().contains(status), "{plan}");
    }

    #[test]
    fn it_adopts_what_matches_and_releases_what_does_not() {
        let ours = "{apiVersion: v1, kind: ReplicationController, name: web, uid: c1, controller: true}";
        let given = ONE.to_owned() + &pod("orphan", "web", "") + &pod("relabelled", "other", ours);
        check(
            &CONTROLLER,
            "replicationcontrollers a/web",
            &given,
            expect![[r#"
                confirm replicationcontrollers a/web is alive
                patch pods a/relabelled {"metadata":{"ownerReferences":[],"resourceVersion":"10","uid":"relabelled"}}
                patch pods a/orphan {"metadata":{"ownerReferences":[{"apiVersion":"v1","blockOwnerDeletion":true,"controller":true,"kind":"ReplicationController","name":"web","uid":"c1"}],"resourceVersion":"10","uid":"orphan"}}
            "#]],
        );
    }
}

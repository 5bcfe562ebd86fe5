//! The class of a claim that names it in the deprecated annotation.

use serde_json::{Value, json};

use crate::harness::Fixture;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

async fn create(api: &Fixture, name: &str, annotation: &str, field: Option<&str>) {
    let resources = json!({ "requests": { "storage": "1Gi" } });
    let spec = json!({ "storageClassName": field, "accessModes": ["ReadWriteOnce"], "resources": resources });
    let metadata = json!({ "name": name, "annotations": { ANNOTATION: annotation } });
    api.post(CLAIMS, &json!({ "metadata": metadata, "spec": spec })).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_keeps_its_class_when_that_moves_to_the_field() {
    let api = Fixture::start().await;
    create(&api, "data", "fast", None).await;

    for (annotation, code) in [(json!(""), 422), (json!("slow"), 422), (json!("fast"), 200), (Value::Null, 200)] {
        let metadata = json!({ "annotations": { ANNOTATION: annotation } });
        let patch = json!({ "metadata": metadata, "spec": { "storageClassName": "fast" } });
        api.merge(&format!("{CLAIMS}/data?dryRun=All"), &patch).await.expect(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_class_in_the_annotation_decides_whether_a_claim_may_grow() {
    let api = Fixture::start().await;
    for (name, grows) in [("elastic", true), ("fixed", false)] {
        let class =
            json!({ "metadata": { "name": name }, "provisioner": "example.com/p", "allowVolumeExpansion": grows });
        api.post("/apis/storage.k8s.io/v1/storageclasses", &class).await.expect(201);
    }

    for (name, annotation, field, code) in
        [("a", "fixed", Some("elastic"), 403), ("b", "", Some("elastic"), 403), ("c", "elastic", None, 200)]
    {
        create(&api, name, annotation, field).await;
        api.merge(&format!("{CLAIMS}/{name}/status"), &json!({ "status": { "phase": "Bound" } })).await.expect(200);

        let larger = json!({ "spec": { "resources": { "requests": { "storage": "2Gi" } } } });
        api.merge(&format!("{CLAIMS}/{name}"), &larger).await.expect(code);
    }
}

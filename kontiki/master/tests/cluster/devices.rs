//! ResourceClaims through their whole life. The test stands in for a driver, which publishes its devices.

use serde_json::{Value, json};
use testing::eventually;

use crate::fixture::{Fixture, NODE_GRACE_LONG, SOON};

const API: &str = "/apis/resource.k8s.io/v1";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Two nodes, of which `n2` has two devices.
async fn start() -> Fixture {
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1", "n2"]).await;
    let selectors = json!([{"cel": {"expression": "device.driver == 'a.b'"}}]);
    let spec = json!({"selectors": selectors, "extendedResourceName": "example.com/gpu"});
    cluster.post(&format!("{API}/deviceclasses"), &json!({"metadata": {"name": "gpus"}, "spec": spec})).await;
    let pool = json!({"name": "n2", "generation": 1, "resourceSliceCount": 1});
    let spec = json!({"driver": "a.b", "nodeName": "n2", "pool": pool, "devices": [{"name": "d0"}, {"name": "d1"}]});
    cluster.post(&format!("{API}/resourceslices"), &json!({"metadata": {"name": "n2"}, "spec": spec})).await;
    cluster
}

fn devices(count: u32) -> Value {
    json!({"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpus", "count": count}}]}})
}

fn pod(name: &str, image: &str, claim: &Value) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": image}], "resourceClaims": [claim]}})
}

/// Waits until the text of the object's field contains `wanted`, and returns the object. An absent field is `null`.
async fn until(cluster: &Fixture, path: &str, pointer: &str, wanted: &str) -> Value {
    eventually(SOON, async || {
        let object = cluster.get(path).await;
        let text = object.pointer(pointer).unwrap_or(&Value::Null).to_string();
        if text.contains(wanted) { Ok(object) } else { Err(format!("{pointer} of {object:#}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_is_shared_released_for_a_waiting_pod_and_deleted_with_its_owner() {
    let cluster = start().await;
    let shared = format!("{CLAIMS}/shared");
    cluster.post(CLAIMS, &json!({"metadata": {"name": "shared"}, "spec": devices(2)})).await;
    for name in ["a", "b"] {
        cluster.post(PODS, &pod(name, "image:1", &json!({"name": "gpu", "resourceClaimName": "shared"}))).await;
    }
    for name in ["a", "b"] {
        until(&cluster, &format!("{PODS}/{name}"), "/spec/nodeName", "n2").await;
    }
    let claim = cluster.get(&shared).await;
    assert_eq!(claim["status"]["reservedFor"].as_array().unwrap().len(), 2, "{claim:#}");
    assert_eq!(claim["metadata"]["finalizers"], json!(["resource.kubernetes.io/delete-protection"]));

    let template = json!({"metadata": {"name": "one"}, "spec": {"spec": devices(1)}});
    cluster.post(&format!("{API}/namespaces/default/resourceclaimtemplates"), &template).await;
    cluster
        .post(PODS, &pod("job", "image:succeeds", &json!({"name": "gpu", "resourceClaimTemplateName": "one"})))
        .await;
    let job = until(&cluster, &format!("{PODS}/job"), "/status/conditions", "2 cannot allocate all claims").await;
    let generated = job["status"]["resourceClaimStatuses"][0]["resourceClaimName"].as_str().unwrap();
    cluster.exists(&format!("{CLAIMS}/{generated}")).await;

    cluster.delete(&shared).await;
    cluster.delete(&format!("{PODS}/a")).await;
    until(&cluster, &shared, "/status/reservedFor/1", "null").await;
    assert!(!cluster.get(&shared).await["status"]["allocation"].is_null(), "a pod still uses it");
    cluster.delete(&format!("{PODS}/b")).await;
    until(&cluster, &format!("{PODS}/job"), "/status/phase", "Succeeded").await;
    cluster.none_left(CLAIMS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extended_resource_gets_a_claim_and_a_taint_rule_evicts_its_pod() {
    let cluster = start().await;
    let container = json!({"name": "c", "image": "image:1", "resources": {"limits": {"example.com/gpu": "1"}}});
    cluster.post(PODS, &json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}})).await;
    let placed = until(&cluster, &format!("{PODS}/p"), "/spec/nodeName", "n2").await;
    let name = placed["status"]["extendedResourceClaimStatus"]["resourceClaimName"].as_str().unwrap();
    let claim = cluster.get(&format!("{CLAIMS}/{name}")).await;
    assert_eq!(claim["status"]["allocation"]["devices"]["results"][0]["device"], "d0", "{claim:#}");
    assert_eq!(claim["status"]["reservedFor"][0]["uid"], placed["metadata"]["uid"]);

    let spec = json!({"deviceSelector": {"device": "d0"}, "taint": {"key": "hot", "effect": "NoExecute"}});
    cluster.post(&format!("{API}/devicetaintrules"), &json!({"metadata": {"name": "hot"}, "spec": spec})).await;
    cluster.gone(&format!("{PODS}/p")).await;
    cluster.none_left(CLAIMS).await;
    until(&cluster, &format!("{API}/devicetaintrules/hot"), "/status/conditions", "EvictionInProgress").await;
}

//! A new cluster has its default objects, and gets them back.

use serde_json::{Value, json};

use crate::harness::{Fixture, SOON};

#[tokio::test(flavor = "multi_thread")]
async fn system_objects_and_the_kubernetes_service_are_there() {
    let api = Fixture::start().await;
    for name in ["default", "kube-system", "kube-public", "kube-node-lease"] {
        let namespace = api.get(&format!("/api/v1/namespaces/{name}")).await.expect(200);
        assert_eq!(namespace["status"]["phase"], "Active");
    }
    let service = api.get("/api/v1/namespaces/default/services/kubernetes").await.expect(200);
    assert_eq!(service["spec"]["clusterIP"], "10.96.0.1");
    let slice = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
    let slice = testing::eventually(SOON, async || {
        let slice = api.get(slice).await;
        if slice.code == 200 { Ok(slice.json()) } else { Err(slice.text()) }
    })
    .await;
    assert_eq!(slice["endpoints"][0]["addresses"][0], "127.0.0.1");
    assert_eq!(slice["ports"][0]["port"], api.port);
    let trusted = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    assert_eq!(api.get(trusted).await.expect(200)["data"]["client-ca-file"], "the authority");
    let roles = api.get("/apis/rbac.authorization.k8s.io/v1/clusterroles").await.expect(200);
    let names: Vec<&str> =
        roles["items"].as_array().unwrap().iter().filter_map(|role| role["metadata"]["name"].as_str()).collect();
    for name in ["cluster-admin", "admin", "edit", "view", "system:basic-user", "system:node"] {
        assert!(names.contains(&name), "{name}");
    }
    // These hold nothing up, and may come a moment later.
    let binding = testing::eventually(SOON, async || {
        let path = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:controller:job-controller";
        let binding = api.get(path).await;
        if binding.code == 200 { Ok(binding.json()) } else { Err(binding.text()) }
    })
    .await;
    assert_eq!(binding["subjects"][0]["name"], "job-controller");
    let names = api.get("/api/v1/namespaces/kube-system/services/kube-dns").await.expect(200);
    assert_eq!(names["spec"]["clusterIP"], "10.96.0.10");
}

const API: &str = "/api/v1/namespaces/default/services/kubernetes";
const DNS: &str = "/api/v1/namespaces/kube-system/services/kube-dns";
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";

async fn until(api: &Fixture, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    testing::eventually(SOON, async || {
        let found = api.get(path).await;
        if found.code == 200 && holds(&found.json()) { Ok(found.json()) } else { Err(found.text()) }
    })
    .await
}

async fn existing(api: &Fixture, path: &str) -> Value {
    until(api, path, |_| true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_objects_come_back() {
    let api = Fixture::start().await;
    let paths = [
        API,
        DNS,
        SLICE,
        "/api/v1/namespaces/default/endpoints/kubernetes",
        "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication",
        "/apis/apiregistration.k8s.io/v1/apiservices/v1.apps",
        "/apis/networking.k8s.io/v1/servicecidrs/kubernetes",
        &format!("{SCHEMAS}/probes"),
        &format!("{RBAC}/clusterroles/view"),
        &format!("{RBAC}/clusterrolebindings/system:controller:job-controller"),
        &format!("{RBAC}/namespaces/kube-system/roles/extension-apiserver-authentication-reader"),
    ];
    let mut before = Vec::new();
    for path in paths {
        before.push(existing(&api, path).await);
        api.delete(path).await.expect(200);
    }
    for (path, before) in paths.into_iter().zip(before) {
        let after = until(&api, path, |after| after["metadata"]["uid"] != before["metadata"]["uid"]).await;
        for field in ["spec", "rules", "subjects", "data", "endpoints"] {
            assert_eq!(after[field], before[field], "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn harmful_edits_are_undone_and_others_stay() {
    let api = Fixture::start().await;
    let edit = async |path: &str, patch: Value| {
        existing(&api, path).await;
        api.merge(path, &patch).await.expect(200)
    };
    let own = |annotation: &str| json!({ "annotations": { annotation: "false" } });
    let binding = |name: &str| format!("{RBAC}/clusterrolebindings/system:{name}");
    let kept = [
        (DNS.to_owned(), json!({ "spec": { "selector": { "app": "dns" } } })),
        (
            binding("discovery"),
            json!({ "metadata": own("rbac.authorization.kubernetes.io/autoupdate"), "subjects": [] }),
        ),
        (
            format!("{SCHEMAS}/probes"),
            json!({ "metadata": own("apf.kubernetes.io/autoupdate-spec"), "spec": { "matchingPrecedence": 7 } }),
        ),
        (format!("{RBAC}/clusterroles/view"), json!({ "rules": [] })),
    ];
    let mut edited = Vec::new();
    for (path, patch) in &kept {
        edited.push(edit(path, patch.clone()).await);
    }
    let spec = json!({ "type": "NodePort", "ports": [{ "port": 1 }], "selector": { "a": "b" }, "sessionAffinity": "ClientIP" });
    edit(API, json!({ "spec": spec })).await;
    edit(SLICE, json!({ "endpoints": [] })).await;
    edit(&binding("basic-user"), json!({ "subjects": [{ "kind": "User", "name": "jane" }] })).await;
    let schema = format!("{SCHEMAS}/global-default");
    edit(&schema, json!({ "spec": { "matchingPrecedence": 7 } })).await;

    let spec = &until(&api, API, |service| service["spec"]["ports"][0]["port"] == 443).await["spec"];
    assert_eq!(
        json!([spec["type"], spec["selector"], spec["sessionAffinity"]]),
        json!(["ClusterIP", null, "ClientIP"])
    );
    until(&api, SLICE, |slice| slice["endpoints"][0].is_object()).await;
    let both = until(&api, &binding("basic-user"), |it| it["subjects"][1]["name"] == "system:authenticated").await;
    assert_eq!(both["subjects"][0]["name"], "jane");
    until(&api, &schema, |schema| schema["spec"]["matchingPrecedence"] != 7).await;
    for ((path, _), edited) in kept.iter().zip(edited) {
        let now = existing(&api, path).await;
        assert!(["spec", "rules", "subjects"].iter().all(|field| now[field] == edited[field]), "{now}");
    }

    edit(API, json!({ "spec": { "type": "ExternalName", "externalName": "example.com" } })).await;
    until(&api, API, |service| service["spec"]["clusterIP"] == "10.96.0.1").await;
}

/// Gives the address of a built-in Service to another one. The built-in one may come back first.
async fn take_address(api: &Fixture, of: &str, name: &str) -> Value {
    let address = existing(api, of).await["spec"]["clusterIP"].take();
    let service = json!({ "metadata": { "name": name }, "spec": { "clusterIP": address, "ports": [{ "port": 80 }] } });
    testing::eventually(SOON, async || {
        api.delete(of).await;
        let created = api.post("/api/v1/namespaces/default/services", &service).await;
        if created.code == 201 { Ok(()) } else { Err(created.text()) }
    })
    .await;
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_address_holds_up_no_other_object_and_no_master() {
    let api = Fixture::start().await;
    take_address(&api, API, "first").await;
    let usual = take_address(&api, DNS, "tenth").await;
    let moved = existing(&api, DNS).await["spec"]["clusterIP"].take();
    assert_ne!(moved, usual);

    // Once this is back, the leader has seen the new address.
    let role = format!("{RBAC}/clusterroles/view");
    api.delete(&role).await.expect(200);
    existing(&api, &role).await;
    api.delete("/api/v1/namespaces/default/services/tenth").await.expect(200);
    api.delete(DNS).await.expect(200);
    assert_eq!(existing(&api, DNS).await["spec"]["clusterIP"], moved, "running pods ask there");

    let next = api.another().await;
    assert_eq!(next.get("/readyz").await.code, 200);
    next.delete("/api/v1/namespaces/default/services/first").await.expect(200);
    existing(&next, API).await;
}

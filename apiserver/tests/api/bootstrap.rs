//! A new cluster has its default objects.

use http::Method;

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

#[tokio::test(flavor = "multi_thread")]
async fn the_service_for_names_takes_no_address_away() {
    let api = Fixture::start().await;
    let (own, other) = ("/api/v1/namespaces/kube-system/services", "/api/v1/namespaces/default/services");
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:controller:job-controller";
    // All that a cluster begins with is there.
    testing::eventually(SOON, async || {
        let binding = api.get(roles).await;
        if binding.code == 200 { Ok(()) } else { Err(binding.text()) }
    })
    .await;
    api.send(Method::DELETE, &format!("{own}/kube-dns"), "application/json", "").await.expect(200);
    let mine = r#"{"metadata":{"name":"mine"},"spec":{"clusterIP":"10.96.0.10","ports":[{"port":80}]}}"#;
    api.send(Method::POST, other, "application/json", mine).await.expect(201);

    let next = api.another().await;

    let names = testing::eventually(SOON, async || {
        let names = next.get(&format!("{own}/kube-dns")).await;
        if names.code == 200 { Ok(names.json()) } else { Err(names.text()) }
    })
    .await;
    let address = names["spec"]["clusterIP"].as_str().unwrap();
    assert!(address.starts_with("10.96.0.") && address != "10.96.0.10", "{address}");
}

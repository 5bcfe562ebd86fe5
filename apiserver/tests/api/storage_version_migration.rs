//! StorageVersionMigrations rewrite objects, and kinds that nothing acts on say so.

use serde_json::{Value, json};

use crate::harness::{Fixture, SOON};

const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// The condition that ends the migration.
async fn migrate(api: &Fixture, group: &str, resource: &str) -> Value {
    let spec = json!({ "resource": { "group": group, "resource": resource } });
    api.post(MIGRATIONS, &json!({ "metadata": { "name": resource }, "spec": spec })).await.expect(201);
    testing::eventually(SOON, async || {
        let status = api.get(&format!("{MIGRATIONS}/{resource}")).await.expect(200)["status"].take();
        let has_ended = status["conditions"][0]["status"] == "False" && status["resourceVersion"].is_string();
        if has_ended { Ok(status["conditions"][1].clone()) } else { Err(status) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_lets_a_crd_drop_its_old_version() {
    let api = Fixture::start().await;
    api.server.start_storage_version_migrator();
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let version =
        |name: &str, storage: bool| json!({ "name": name, "served": true, "storage": storage, "schema": schema });
    let spec = json!({
        "group": "example.com", "scope": "Namespaced", "names": { "plural": "things", "kind": "Thing" },
        "versions": [version("v1", true), version("v2", false)],
    });
    api.post(DEFINITIONS, &json!({ "metadata": { "name": "things.example.com" }, "spec": spec })).await.expect(201);
    let (things, definition) =
        ("/apis/example.com/v1/namespaces/default/things", format!("{DEFINITIONS}/things.example.com"));
    for number in 0..40 {
        let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": format!("t{number}") }, "a": 1 });
        testing::eventually(SOON, async || match api.post(things, &thing).await {
            response if response.code == 201 => Ok(()),
            response => Err(response.text()),
        })
        .await;
    }
    let stored_as = |version: &str| {
        let rows = api.store.view().prefix(b"/registry/example.com/things/", b"", usize::MAX, 0).unwrap().kvs;
        let field = format!(r#""kind":"Thing","apiVersion":"example.com/{version}""#);
        rows.iter().filter(|row| String::from_utf8_lossy(&row.value).contains(&field)).count()
    };
    let both = json!({ "spec": { "versions": [version("v1", false), version("v2", true)] } });
    let only_new = json!({ "spec": { "versions": [version("v2", true)] } });
    api.merge(&definition, &both).await.expect(200);
    assert!(api.merge(&definition, &only_new).await.refusal(422).contains("storedVersions"));
    assert_eq!(stored_as("v1"), 40);

    assert_eq!(migrate(&api, "example.com", "things").await["type"], "Succeeded");
    assert_eq!(stored_as("v2"), 40);
    let thing = api.get(&format!("{things}/t39")).await.expect(200);
    assert_eq!([&thing["a"], &thing["metadata"]["generation"]], [&json!(1); 2]);
    api.merge(&definition, &only_new).await.expect(200);

    // Built-in kinds have one stored version, so nothing is written.
    let role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:discovery";
    let before = api.get(role).await.expect(200);
    assert_eq!(migrate(&api, "rbac.authorization.k8s.io", "clusterroles").await["type"], "Succeeded");
    assert_eq!(api.get(role).await.expect(200), before);
    let early = json!({ "metadata": { "name": "early" }, "spec": { "resource": { "resource": "nothings" } } });
    let early = api.post(MIGRATIONS, &early).await.expect(201);
    let failed = migrate(&api, "authentication.k8s.io", "tokenreviews").await;
    assert_eq!(api.get(&format!("{MIGRATIONS}/early")).await.expect(200), early, "its CRD may still come");
    assert_eq!(
        [&failed["type"], &failed["message"]],
        ["Failed", "the server stores no resource tokenreviews.authentication.k8s.io"]
    );

    let parent = json!({ "resource": "services", "namespace": "default", "name": "a" });
    let address = json!({ "metadata": { "name": "192.0.2.1" }, "spec": { "parentRef": parent } });
    let address = api.post("/apis/networking.k8s.io/v1/ipaddresses", &address).await;
    assert!(address.warnings.concat().contains("stores this IPAddress but does not act on it"), "{address:?}");
}

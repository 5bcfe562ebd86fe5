//! The garbage collector and its evidence: CRDs that change, and caches that are behind.

use std::sync::Arc;
use std::time::Duration;

use client::{Selection, Source, SourceEvent};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use http::Method;
use kontiki_master::components::Components;
use serde_json::{Value, json};
use testing::eventually;
use tokio::sync::watch;

use crate::fixture::{Fixture, NODE_GRACE_LONG, SOON, send};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const REST: Duration = Duration::from_secs(1);

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

fn owned(name: &str, owner: &Value) -> Value {
    let metadata = &owner["metadata"];
    let reference = json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"]});
    json!({"metadata": {"name": name, "ownerReferences": [reference]}})
}

fn definition(served: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions = ["v1beta1", "v1"]
        .map(|name| json!({"name": name, "served": name == served, "storage": name == served, "schema": schema}));
    let names = json!({"plural": "databases", "kind": "Database"});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions});
    json!({"metadata": {"name": "databases.example.com"}, "spec": spec})
}

/// Returns once the garbage collector follows the Databases of this version.
async fn collect_a_probe(cluster: &Fixture, version: &str) {
    let databases = format!("/apis/example.com/{version}/namespaces/default/databases");
    cluster.exists(&databases).await;
    let owner = cluster.post(&databases, &named("probe")).await;
    cluster.post(CONFIG_MAPS, &owned("probe", &owner)).await;
    cluster.delete(&format!("{databases}/probe")).await;
    cluster.gone(&format!("{CONFIG_MAPS}/probe")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dependents_outlive_a_version_of_their_owners_crd_and_go_with_the_crd() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    let path = format!("{DEFINITIONS}/databases.example.com");
    cluster.post(DEFINITIONS, &definition("v1beta1")).await;
    collect_a_probe(&cluster, "v1beta1").await;
    let owner = cluster.post("/apis/example.com/v1beta1/namespaces/default/databases", &named("shop")).await;
    for number in 0..100 {
        cluster.post(SECRETS, &owned(&format!("part-{number}"), &owner)).await;
    }

    cluster.patch(&path, &definition("v1")).await;
    collect_a_probe(&cluster, "v1").await;
    assert_eq!(cluster.get(SECRETS).await["items"].as_array().unwrap().len(), 100);

    cluster.delete(&path).await;
    cluster.none_left(SECRETS).await;
    eventually(SOON, async || {
        let events = cluster.get("/api/v1/namespaces/default/events").await.to_string();
        if events.contains("Deleted, because its owners are gone: Database shop") { Ok(()) } else { Err(events) }
    })
    .await;
}

/// A source whose streams stop at an object with the label `held`, until they are released.
struct Holding {
    source: Arc<dyn Source>,
    is_released: watch::Receiver<bool>,
}

impl Source for Holding {
    fn list_and_watch(&self, selection: Selection) -> BoxStream<'static, SourceEvent> {
        let is_released = self.is_released.clone();
        let hold = move |event: SourceEvent| {
            let mut is_released = is_released.clone();
            async move {
                if matches!(&event, SourceEvent::Applied(object) if object.header().label("held").is_some()) {
                    is_released.wait_for(|is_released| *is_released).await.ok();
                }
                event
            }
        };
        self.source.list_and_watch(selection).then(hold).boxed()
    }

    fn request_bookmarks(&self) -> Option<i64> {
        self.source.request_bookmarks()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_cache_costs_neither_an_adopted_nor_an_orphaned_object() {
    let (release, is_released) = watch::channel(false);
    let hold = |components: &mut Components| {
        components.controllers.source =
            Arc::new(Holding { source: components.controllers.source.clone(), is_released });
    };
    let cluster = Fixture::start_with(&[], hold, &[]).await;
    let former = cluster.post(SECRETS, &named("former")).await;
    let next = cluster.post(SECRETS, &named("next")).await;
    cluster.post(CONFIG_MAPS, &owned("adopted", &former)).await;
    cluster.post(CONFIG_MAPS, &owned("garbage", &former)).await;

    // The cache of ConfigMaps stops before the adoption.
    let mut adoption = owned("adopted", &next);
    adoption["metadata"]["labels"] = json!({"held": ""});
    cluster.patch(&format!("{CONFIG_MAPS}/adopted"), &adoption).await;
    cluster.delete(&format!("{SECRETS}/former")).await;
    cluster.gone(&format!("{CONFIG_MAPS}/garbage")).await;

    let parent = cluster.post(SECRETS, &named("parent")).await;
    cluster.post(CONFIG_MAPS, &owned("orphaned", &parent)).await;
    let orphan = json!({"propagationPolicy": "Orphan"});
    send(&cluster.client, Method::DELETE, &format!("{SECRETS}/parent"), Some(&orphan)).await.unwrap();
    cluster.quiet_for(REST).await;

    release.send_replace(true);
    cluster.gone(&format!("{SECRETS}/parent")).await;
    cluster.quiet_for(REST).await;
    for name in ["adopted", "orphaned"] {
        assert_eq!(cluster.get(&format!("{CONFIG_MAPS}/{name}")).await["metadata"]["name"], name);
    }
}

//! A cache of the local replica catches up without a list, as a new leader's does.

use client::{Cache, Key, Resource, Selection};
use serde_json::json;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::fixture::{Fixture, NODE_GRACE_LONG, SOON};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_that_has_reached_a_revision_shows_every_earlier_write() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    let source = &cluster.source;
    // One resource that changes, one that does not, and one that is not served.
    let caches = [("", "configmaps"), ("", "limitranges"), ("example.com", "widgets")].map(|(group, plural)| {
        let cache = Cache::new(Selection::all(Resource::new(group, "v1", plural)), |_| ());
        tokio::spawn(cache.clone().run(source.clone(), CancellationToken::new()));
        cache
    });
    let catch_up = async || {
        let revision = source.request_bookmarks().unwrap();
        for cache in &caches[..2] {
            timeout(SOON, cache.reach(revision)).await.unwrap();
        }
    };
    for number in 0..20 {
        let name = format!("c{number}");
        let key = Key::new("default", name.as_str());
        cluster.post(CONFIG_MAPS, &json!({"metadata": {"name": name}})).await;
        catch_up().await;
        assert!(caches[0].get(&key).is_some());
        cluster.delete(&format!("{CONFIG_MAPS}/{name}")).await;
        catch_up().await;
        assert!(caches[0].get(&key).is_none());
    }
    assert!(!caches[2].has_synced(), "what is not served is unknown, and not empty");
}

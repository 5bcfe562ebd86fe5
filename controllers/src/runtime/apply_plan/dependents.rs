//! Confirms that an object has no dependents. No request can ask that, so every cache has to catch up with the store.

use client::{Cache, Resource};
use futures_util::future::join_all;
use serde::Deserialize;
use tokio::time::timeout;

use super::Failed;
use crate::framework::caches::resources::CUSTOM_RESOURCE_DEFINITIONS;
use crate::framework::caches::{Cached, Caches, Digest};
use crate::runtime::{Acting, CATCH_UP};

/// The little of a CRD that says what it serves. Its schemas are too large to decode.
#[derive(Deserialize)]
struct Definition {
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
struct Spec {
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Version {
    #[serde(default)]
    served: bool,
}

#[derive(Default, Deserialize)]
struct Status {
    conditions: Option<Vec<Condition>>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

pub(super) async fn confirm_none(acting: &Acting, uid: &str) -> Result<(), Failed> {
    let caches = &acting.caches;
    let revision = acting.source.request_bookmarks();
    let waits = caches.all().into_iter().map(|(resource, cache)| catch_up(caches, resource, cache, revision));
    join_all(waits).await.into_iter().collect::<Result<(), Failed>>()?;

    let definitions = caches.of(&CUSTOM_RESOURCE_DEFINITIONS).list();
    if let Some(definition) = definitions.iter().find(|definition| lacks_cache(caches, definition)) {
        return Err(Failed::unconfirmed(format!("{} have not been listed yet", definition.object.header().name)));
    }

    match caches.dependents(uid).first() {
        Some((resource, dependent)) => {
            Err(Failed::unconfirmed(format!("{resource} {} still names it as owner", dependent.object.header().name)))
        }
        None => Ok(()),
    }
}

async fn catch_up(
    caches: &Caches,
    resource: Resource,
    cache: Cache<Digest>,
    revision: Option<i64>,
) -> Result<(), Failed> {
    // An aggregated server has its own revisions, and must not hold up the cluster when it is down.
    if caches.is_aggregated(&resource) {
        timeout(CATCH_UP, cache.synced()).await.ok();
        return Ok(());
    }

    let caught_up = match revision {
        Some(revision) => timeout(CATCH_UP, cache.reach(revision)).await,
        None => timeout(CATCH_UP, cache.relist()).await,
    };
    caught_up.map_err(|_| Failed::unconfirmed(format!("the cache of {resource} is behind")))
}

/// Whether a CRD can have objects, and they have no listed cache.
fn lacks_cache(caches: &Caches, entry: &Cached) -> bool {
    let header = entry.object.header();
    let Some((plural, group)) = header.name.split_once('.') else { return false };
    let Ok(Definition { spec, status }) = client::decode::decode(entry.object.json()) else { return true };

    let mut conditions = status.conditions.iter().flatten();
    let is_established = conditions.any(|it| it.r#type == "Established" && it.status == "True");
    let is_shadowed = caches.aggregated().iter().any(|api| api.group == group);
    let is_served = spec.versions.iter().any(|version| version.served);
    if header.deleting || !is_established || is_shadowed || !is_served {
        return false;
    }

    caches.served_resource(group, plural).is_none_or(|resource| !caches.of(&resource).has_synced())
}

//! Gives dynamic admission the policies and webhook configurations of the local replica, on every master.

use std::{sync::Arc, time::Duration};

use apimachinery::stored::StoredObject;
use futures_util::{StreamExt, stream::select_all};

use crate::{
    admission::dynamic::{
        Revisions,
        hooks::{Configurations, GROUP, RESOURCES},
    },
    server::Server,
    watch::source::SourceEvent,
};

/// Changes that arrive together are put in force together.
const BATCH: usize = 256;
const RETRY: Duration = Duration::from_millis(20);

/// Follows the configurations until shutdown.
pub(crate) async fn follow(server: Arc<Server>) {
    server.shutdown.run_until_cancelled(run(&server)).await;
}

async fn run(server: &Server) {
    // A master that was down may have missed a policy.
    while server.storage.barrier().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    // Parameters and equivalent versions may be custom resources.
    if server.custom.changes.subscribe().wait_for(|count| *count > 0).await.is_err() {
        return;
    }
    let mut sources = Vec::new();
    for (index, plural) in RESOURCES.into_iter().enumerate() {
        let Some(events) = server.hubs.source(GROUP, "v1", plural) else { return };
        sources.push(events.map(move |event| (index, event)).boxed());
    }
    let mut batches = select_all(sources).ready_chunks(BATCH);
    let (mut configurations, mut revisions) = (Configurations::default(), Revisions::default());
    let mut listed = [false; RESOURCES.len()];
    while let Some(batch) = batches.next().await {
        for (index, event) in batch {
            listed[index] |= matches!(event, SourceEvent::Reset(..));
            revisions[index] = apply(server, &mut configurations, index, event);
        }
        if listed.iter().all(|listed| *listed) {
            server.admission.publish(configurations.hooks(), revisions);
        }
    }
}

/// Applies an event of the resource at `index`, and returns its revision.
fn apply(server: &Server, configurations: &mut Configurations, index: usize, event: SourceEvent) -> i64 {
    match event {
        SourceEvent::Applied(object) => {
            insert(configurations, index, &object);
            object.revision()
        }
        SourceEvent::Deleted(object, revision) => {
            configurations.retain(index, &|name| *name != *object.header().name);
            // A row that is overwritten with something unreadable is reported as deleted.
            if server.storage.lookup(GROUP, RESOURCES[index], "", &object.header().name).is_err() {
                configurations.mark_unreadable(index, &object.header().name);
            }
            revision
        }
        SourceEvent::Reset(objects, revision) => {
            configurations.retain(index, &|_| false);
            objects.iter().for_each(|object| insert(configurations, index, object));
            revision
        }
    }
}

fn insert(configurations: &mut Configurations, index: usize, stored: &StoredObject) {
    let Some(kind) = api::kind::lookup(GROUP, "v1", RESOURCES[index]) else { return };
    match stored.to_object(kind.ty) {
        Ok(object) => configurations.insert(index, &object),
        Err(error) => {
            tracing::error!(%error, name = &*stored.header().name, "a {} cannot be read", kind.kind);
            configurations.mark_unreadable(index, &stored.header().name);
        }
    }
}

//! Gives flow control the FlowSchemas and PriorityLevelConfigurations of the local replica, on every master.

use std::{pin::pin, sync::Arc};

use apimachinery::stored::StoredObject;
use futures_util::StreamExt;

use crate::{
    request::flow_control::{ObjectKind, Objects, defaults::GROUP},
    server::Server,
    watch::source::SourceEvent,
};

/// Changes that arrive together are put in force together.
const BATCH: usize = 256;

/// Follows one kind until shutdown.
pub(crate) async fn follow(server: Arc<Server>, kind: ObjectKind) {
    let Some(events) = server.hubs.source(GROUP, "v1", kind.plural()) else { return };
    let (mut batches, mut objects) = (pin!(events.ready_chunks(BATCH)), Objects::new());
    while let Some(Some(batch)) = server.shutdown.run_until_cancelled(batches.next()).await {
        for event in batch {
            match event {
                SourceEvent::Applied(object) => insert(&mut objects, &object),
                SourceEvent::Deleted(object, _) => drop(objects.remove(&*object.header().name)),
                SourceEvent::Reset(all, _) => {
                    objects.clear();
                    all.iter().for_each(|object| insert(&mut objects, object));
                }
            }
        }
        server.flow_control.replace(kind, objects.clone());
    }
}

fn insert(objects: &mut Objects, object: &StoredObject) {
    let name = object.header().name.to_string();
    match apimachinery::codec::json::to_value(object.json()) {
        Ok(value) => drop(objects.insert(name, value)),
        Err(error) => tracing::error!(%error, name, "a flow control object cannot be read"),
    }
}

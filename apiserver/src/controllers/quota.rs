//! The quota controller: on the leader, watches the store and recomputes usage, for new quotas and after resources are
//! freed.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use store::{WatchBatch, WatchItem, WatchRange, WatchStream, watch::Step};
use tokio::time::sleep;

use crate::admission::quota::{all, count};
use crate::{
    error::Result,
    registry::{
        resource::ROOT,
        storage::{Commit, Committed, Expected},
    },
    request::user::Fence,
    server::Server,
};

/// Changes that come within this time are counted together.
const GATHER: Duration = Duration::from_millis(500);

/// Keeps the books for as long as this master acts.
pub(crate) async fn run(server: &Arc<Server>, fence: Fence) {
    loop {
        let (mut rows, mut dirty) = match start(server) {
            Ok(started) => started,
            Err(error) => return tracing::error!(%error, "cannot read quotas"),
        };
        loop {
            keep(server, fence, &mut dirty).await;
            match gather(server, &mut rows, &mut dirty).await {
                Ok(()) => {}
                // The history is gone: look at everything again.
                Err(store::Error::Compacted { .. }) => break,
                Err(error) => return tracing::debug!(%error, "the watch of the store ended"),
            }
        }
    }
}

/// The changes from now on, and every namespace that has quotas now.
fn start(server: &Server) -> Result<(WatchStream, BTreeSet<String>)> {
    let view = server.storage.view();
    let mut namespaces = BTreeSet::new();
    if let Some(quotas) = server.storage.resources().get("", "resourcequotas") {
        for row in view.prefix(quotas.root.as_bytes(), b"", usize::MAX, 0)?.kvs {
            namespaces.extend(namespace_of(&row.key, &quotas.root));
        }
    }
    let range = WatchRange::prefix(ROOT, view.revision() + 1);
    Ok((server.storage.store().watch(range), namespaces))
}

fn namespace_of(key: &[u8], root: &str) -> Option<String> {
    let (namespace, _) = std::str::from_utf8(key).ok()?.strip_prefix(root)?.split_once('/')?;
    Some(namespace.to_owned())
}

/// Waits for changes, and then a little for more of them: asleep, or it would wake for every write of the cluster.
async fn gather(server: &Server, rows: &mut WatchStream, dirty: &mut BTreeSet<String>) -> Result<(), store::Error> {
    if dirty.is_empty()
        && let WatchItem::Events(batch) = rows.next().await?
    {
        note(&batch, dirty);
    }
    sleep(GATHER).await;
    let present = server.storage.view().revision();
    loop {
        if let Step::Events(batch) = rows.step()? {
            note(&batch, dirty);
        }
        if rows.reached() >= present {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

fn note(batch: &WatchBatch, dirty: &mut BTreeSet<String>) {
    for event in batch.events.iter() {
        // `/registry/[group/]plural/namespace/name`: the part before the last is the namespace, if there is one.
        let namespace = std::str::from_utf8(event.key()).unwrap_or_default().rsplit('/').nth(1);
        dirty.extend(namespace.filter(|namespace| !dirty.contains(*namespace)).map(str::to_owned));
    }
}

/// Counts in every namespace that may have changed; those stay in which a write came between.
async fn keep(server: &Arc<Server>, fence: Fence, dirty: &mut BTreeSet<String>) {
    let mut again = BTreeSet::new();
    for namespace in std::mem::take(dirty) {
        match books(server, fence, &namespace).await {
            Ok(true) => {}
            Ok(false) => drop(again.insert(namespace)),
            Err(error) => {
                tracing::debug!(%error, namespace, "cannot recompute the quota usage of a namespace");
                again.insert(namespace);
            }
        }
    }
    *dirty = again;
}

/// Brings the quotas of a namespace up to date; false when somebody else changed one meanwhile.
async fn books(server: &Server, fence: Fence, namespace: &str) -> Result<bool> {
    let storage = &server.storage;
    let Some(resource) = storage.resources().get("", "resourcequotas") else { return Ok(true) };
    let view = storage.view();
    let mut done = true;
    for quota in all(storage, &view, namespace)? {
        let Some(value) = quota.with(&count(storage, &view, namespace, &quota)?, server.config.env.now()) else {
            continue;
        };
        let commit = Commit {
            key: &quota.key,
            expected: Expected::Revision(quota.revision),
            value: Some(&value),
            fence: Some(fence),
            ..Commit::of(&resource)
        };
        done &= matches!(storage.commit_or_rehearse(commit, false).await?, Committed::Done(_));
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_name_their_namespace() {
        assert_eq!(namespace_of(b"/registry/resourcequotas/a/b", "/registry/resourcequotas/").as_deref(), Some("a"));
        assert_eq!(namespace_of(b"/registry/resourcequotas/a", "/registry/resourcequotas/"), None);
    }
}

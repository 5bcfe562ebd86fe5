//! Heartbeats: renewals of a node's Lease that the leader keeps in memory (docs/decisions/0089).
//!
//! A heartbeat takes every step of a write but the last. Any other request for these Leases has them stored first, so a client only
//! ever reads stored objects.

use std::{sync::Arc, time::Duration};

use apimachinery::{
    Object,
    view::{View as _, coordination::v1::Lease},
};
use kontiki_api::{fence::HEARTBEAT_ANNOTATION, heartbeat::NAMESPACE};
use store::Store;
use tokio::{sync::watch, time::sleep};

use super::context::RequestContext;
use crate::request::options::WriteOptions;

pub(crate) const GROUP: &str = "coordination.k8s.io";
pub(crate) const PLURAL: &str = "leases";
/// How often the Leases are stored while they are watched. With a renewal every 3 s, a Lease of 10 s never looks expired.
const WHILE_WATCHED: Duration = Duration::from_secs(5);

pub(super) fn concerns_node_leases(context: &RequestContext) -> bool {
    let kind = context.resource.kind;
    kind.plural == PLURAL && kind.group == GROUP && matches!(context.namespace(), NAMESPACE | "")
}

/// Whether a write says that it is a heartbeat, and changes nothing but the time of the renewal.
pub(super) fn is_heartbeat(context: &RequestContext, options: &WriteOptions, old: &Object, new: &Object) -> bool {
    let promises = |lease: &Object| lease.annotation(HEARTBEAT_ANNOTATION).is_some_and(|time| !time.is_empty());
    let is_renewed = |lease: &Object| Lease::of(lease).spec().renew_time().is_set();
    options.heartbeat
        && !options.dry_run
        && concerns_node_leases(context)
        && context.fence().is_none()
        && is_renewed(old)
        && is_renewed(new)
        // The controllers read the promise to enforce fences from the stored Lease.
        && promises(old) == promises(new)
        && without_times(old) == without_times(new)
}

fn without_times(lease: &Object) -> Object {
    let mut lease = lease.clone();
    let mut editor = Lease::edit(&mut lease);
    editor.spec().renew_time().unset();
    editor.metadata().managed_fields().unset();
    editor.metadata().resource_version().unset();
    lease.set_annotation(HEARTBEAT_ANNOTATION, "");
    lease
}

/// Whether the request reads or changes Leases whose last heartbeats may not be stored.
pub(crate) fn needs_stored(context: &RequestContext) -> bool {
    let is_heartbeat = || context.verb() == "patch" && context.query().is_true("heartbeat");
    concerns_node_leases(context) && context.verb() != "create" && !is_heartbeat()
}

/// Has those heartbeats stored. If that fails the request is still served, as it would be after a change of leader.
pub(crate) async fn store_for(context: &RequestContext) {
    let is_one = !context.namespace().is_empty() && !context.name().is_empty();
    let key = is_one.then(|| context.target().key());
    flush(context.server.storage.store(), key.as_deref()).await;
}

async fn flush(store: &Store, key: Option<&str>) {
    if store.has_quorum()
        && let Err(error) = store.flush_deferred(key.map(str::as_bytes)).await
    {
        tracing::debug!(%error, "cannot store the nodes' heartbeats");
    }
}

/// Counts a watch of the nodes' Leases for as long as it is held.
pub(crate) struct Watched(Arc<watch::Sender<usize>>);

impl Watched {
    /// `None` for other watches.
    pub(crate) fn by(context: &RequestContext) -> Option<Self> {
        let watches = concerns_node_leases(context).then_some(&context.server.lease_watches)?;
        watches.send_modify(|count| *count += 1);
        Some(Self(watches.clone()))
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// Has the heartbeats stored every few seconds while a client of this master watches them.
pub(crate) async fn store_while_watched(store: &Store, mut watches: watch::Receiver<usize>) {
    while watches.wait_for(|count| *count > 0).await.is_ok() {
        sleep(WHILE_WATCHED).await;
        flush(store, None).await;
    }
}

//! Publishes this master's memory budget, asks its node to reserve it, and tells of the writes that it refuses in Events.

use std::{sync::Arc, time::Duration};

use apimachinery::view::{View as _, core::v1::Event};
use http::Method;
use serde_json::json;
use tokio::time::sleep;

use super::bootstrap::writer::Writer;
use crate::{
    registry::memory::{AMPLE_BUDGET, Notice, record},
    request::user::Fence,
    server::Server,
};

const POLL: Duration = Duration::from_secs(1);
const EVENT_PAUSE: Duration = Duration::from_secs(5);

/// Runs on every master until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    server.shutdown.run_until_cancelled(async { tokio::join!(publish(&server), tell(&server)) }).await;
}

async fn publish(server: &Server) {
    let (store, memory, files) = (server.storage.store(), &server.memory, server.memory.files.get());
    // The replica of a new master is empty at first.
    while keep_to_reservation(server).is_none() || store.read_index().await.is_err() {
        store::polls::wait(POLL).await;
    }
    let revise = || memory.revise(store).is_some_and(|own| own.objects == own.object_share());
    let (mut fits, mut asked) = (revise(), 0);
    memory.forget_growth();
    if !fits {
        tracing::warn!("the objects are too large for the memory budget: see `kontiki doctor`");
    }
    while let Some((limits, wanted)) = keep_to_reservation(server) {
        // Only a restart asks for less, so that allocatable does not follow every deletion.
        asked = wanted.max(asked);
        let text = format!("{asked}\n");
        if let Some([file, _]) = files
            && !tokio::fs::read_to_string(file).await.is_ok_and(|present| present == text)
            && let Err(error) = tokio::fs::write(file, text).await
        {
            tracing::warn!(%error, ?file, "cannot ask the node for memory: make the file writable");
        }
        if record::publish(limits, store).await.is_ok() && fits && files.is_none() {
            return;
        }
        store::polls::wait(POLL).await;
        fits = fits || revise();
    }
}

/// Fits the store, requests and watches into what the node has reserved. Returns the limits and the wanted reservation.
pub(crate) fn keep_to_reservation(server: &Server) -> Option<(record::Limits, u64)> {
    let text = server.memory.files.get().map(|[_, file]| std::fs::read_to_string(file));
    let (limits, wanted) = server.memory.keep_to(|former| match text? {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        text => text.ok().and_then(|text| text.trim().parse().ok()).or(former),
    })?;
    server.flow_control.shrink(AMPLE_BUDGET.div_ceil(limits.budget.max(1)));
    server.hubs.space.set_limit(limits.budget / 16);
    Some((limits, wanted))
}

async fn tell(server: &Arc<Server>) {
    loop {
        server.memory.noticed.notified().await;
        for notice in server.memory.take_notices() {
            write_event(server, notice).await;
        }
        sleep(EVENT_PAUSE).await;
    }
}

/// A namespace has one Event for each reason, which names the latest writer.
async fn write_event(server: &Arc<Server>, notice: Notice) {
    let Notice { reason, message, api_version, kind, namespace, name } = notice;
    let involved = json!({ "apiVersion": api_version, "kind": kind, "namespace": namespace, "name": name });
    let namespace = if namespace.is_empty() { "default" } else { &namespace };
    let (name, now) =
        (format!("kontiki.{}", reason.to_lowercase()), apimachinery::time::format(server.config.env.now()));
    let object = server.storage.local_object(Event::TYPE, "", "events", namespace, &name);
    let former = Event::of(object.as_ref());
    let event = json!({
        "metadata": { "name": name }, "type": "Warning", "reason": reason, "message": message, "involvedObject": involved,
        "source": { "component": "kontiki-apiserver", "host": server.config.name },
        "firstTimestamp": former.first_timestamp().as_str().unwrap_or(&now), "lastTimestamp": now,
        "count": former.count().max(0) + 1,
    });
    let events = format!("/api/v1/namespaces/{namespace}/events");
    let (method, path) =
        if object.is_none() { (Method::POST, events) } else { (Method::PUT, format!("{events}/{name}")) };
    let term = server.storage.store().leadership().borrow().term;
    let (code, body) =
        Writer::new(server.clone(), Fence { term }).send(method, &path, "application/json", &event).await;
    if object.is_none() {
        tracing::warn!(reason, refusal = message, "the memory budget refuses writes");
    }
    if !code.is_success() {
        tracing::debug!(%code, body, "cannot write the Event of a refusal");
    }
}

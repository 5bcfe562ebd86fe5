//! Publishes this master's memory budget, and tells of the writes that it refuses in Events.

use std::{sync::Arc, time::Duration};

use api::view::{View as _, core::v1::Event};
use http::Method;
use serde_json::json;
use tokio::time::sleep;

use super::bootstrap::writer::Writer;
use crate::{
    registry::memory::{Notice, record},
    request::user::Fence,
    server::Server,
};

const RETRY: Duration = Duration::from_secs(1);
/// How often objects that were too many for the budget are checked for whether they fit.
const REVISE: Duration = Duration::from_secs(30);
const EVENT_PAUSE: Duration = Duration::from_secs(5);

/// Runs on every master until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    server.shutdown.run_until_cancelled(async { tokio::join!(publish(&server), tell(&server)) }).await;
}

async fn publish(server: &Server) {
    let (store, mut has_caught_up, mut has_warned) = (server.storage.store(), false, false);
    loop {
        // The replica of a new master is empty at first.
        let limits = store.read_index().await.ok().and_then(|_| server.memory.revise(store));
        if limits.is_some() && !std::mem::replace(&mut has_caught_up, true) {
            server.memory.forget_growth();
        }
        match limits {
            Some(limits) if record::publish(limits, store).await.is_ok() => {
                if limits.objects == limits.object_share() {
                    return;
                }
                if !std::mem::replace(&mut has_warned, true) {
                    let budget = limits.budget;
                    tracing::warn!(budget, "the objects are too large for the memory budget: see `kontiki doctor`");
                }
                sleep(REVISE).await;
            }
            _ => sleep(RETRY).await,
        }
    }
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
        (format!("kontiki.{}", reason.to_lowercase()), api::time::format(server.config.surroundings.now()));
    let stored = server.storage.local("", "events", namespace, &name);
    let object = stored.and_then(|stored| stored.to_object(Event::TYPE).ok());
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

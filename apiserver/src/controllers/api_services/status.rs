//! The leader writes each APIService's condition Available from its own checks.

use std::time::Duration;

use api::groups::apiregistration::v1::api_service::KIND;
use apimachinery::view::{View as _, apiregistration::v1::APIService};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    controllers::bootstrap::writer::{Writer, status_path},
    remote::aggregation::{AVAILABLE, LOCAL, Spec, Verdict, condition},
    server::Server,
};

const RETRY: Duration = Duration::from_millis(500);
/// A failure is reported only once the APIService has not been written for this long: its Service is usually applied with it.
const SETTLE: Duration = Duration::from_secs(3);
/// A message may name another endpoint each time, so it alone causes a write only this often.
const MESSAGE_PERIOD: Duration = Duration::from_secs(30);

/// Runs while this master leads.
pub(crate) async fn keep(writer: &Writer, server: &Server) {
    let mut changes = server.aggregation.changes.subscribe();
    loop {
        changes.mark_unchanged();
        let mut stored = Vec::new();
        server.storage.visit_local(KIND.group, KIND.plural, "", |_, object| {
            stored.extend(object.to_object(APIService::TYPE).ok());
            true
        });
        let mut done = true;
        for api_service in &stored {
            done &= settle(writer, server, APIService::of(api_service)).await;
        }
        let changed =
            if done { changes.changed().await } else { timeout(RETRY, changes.changed()).await.unwrap_or(Ok(())) };
        if changed.is_err() {
            return;
        }
    }
}

/// Writes the condition if it differs; false if that is still to be done.
async fn settle(writer: &Writer, server: &Server, api_service: APIService<'_>) -> bool {
    let name = api_service.metadata().name();
    let Some((verdict, age)) = verdict_of(server, name, api_service) else { return true };
    let status = if verdict.is_available() { "True" } else { "False" };
    let old = condition(api_service).unwrap_or_default();
    let has_same_reason = old.status() == status && old.reason() == verdict.reason;
    if has_same_reason && old.message() == verdict.message {
        return true;
    }
    let wait = if has_same_reason { MESSAGE_PERIOD } else { SETTLE };
    // `Local` on an APIService that has been given a Service is wrong at once.
    if !verdict.is_available() && old.reason() != LOCAL && age < wait {
        return false;
    }
    let now = apimachinery::time::format(server.config.env.now());
    let since = old.last_transition_time().as_str().filter(|_| old.status() == status).unwrap_or(&now);
    let new = json!({
        "type": AVAILABLE, "status": status, "reason": verdict.reason, "message": verdict.message, "lastTransitionTime": since,
    });
    let before = api_service.status().conditions();
    let mut conditions: Vec<Value> = before.iter().map(|condition| condition.to_json()).collect();
    match before.iter().position(|condition| condition.type_() == AVAILABLE) {
        Some(index) => conditions[index] = new,
        None => conditions.push(new),
    }
    let version = api_service.metadata().resource_version();
    let patch = json!({ "metadata": { "resourceVersion": version }, "status": { "conditions": conditions } });
    let path = status_path(&KIND, name);
    let (code, body) = writer.patch(&path, &patch).await;
    if !code.is_success() {
        tracing::debug!(name, %code, body, "cannot write the status of an APIService");
    }
    code.is_success()
}

/// The verdict, and how long ago the APIService was written; `None` until its server has been checked.
fn verdict_of(server: &Server, name: &str, api_service: APIService<'_>) -> Option<(Verdict, Duration)> {
    let Some(spec) = Spec::of(api_service) else { return Some((Verdict::local(), Duration::MAX)) };
    let backends = server.aggregation.backends.load();
    let state = backends.get(name).filter(|backend| backend.spec == spec)?.state.lock();
    state.verdict.clone().map(|verdict| (verdict, state.written.elapsed()))
}

//! Writes `status.typeChecking` of ValidatingAdmissionPolicies, on the leader.

use std::{sync::Arc, time::Duration};

use api::{
    groups::admissionregistration::{type_checking, v1::validating_admission_policy::KIND},
    kind::Kind,
};
use apimachinery::{
    Object,
    view::{View as _, admissionregistration::v1::ValidatingAdmissionPolicy},
};
use http::StatusCode;
use serde_json::{Value, json};

use crate::{
    admission::dynamic::evaluation::off_request_thread,
    controllers::{
        bootstrap::writer::{Writer, status_path},
        leading::while_leading,
    },
    server::Server,
};

/// A changed policy is checked after this time, so that a CRD from the same manifest is served by then.
const DELAY: Duration = Duration::from_secs(1);

/// Does the leader's part whenever this master is the one that acts, until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    let server = &server;
    let lead = |fence| async move { keep(server, &Writer::new(server.clone(), fence)).await };
    while_leading(server, &server.shutdown, lead).await;
}

async fn keep(server: &Server, writer: &Writer) {
    let mut changes = server.admission.changes();
    loop {
        changes.mark_unchanged();
        let outdated = outdated(server);
        if outdated.is_empty() {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        tokio::time::sleep(DELAY).await;
        for policy in &outdated {
            write_status(server, writer, policy).await;
        }
    }
}

/// The policies whose generation has not been checked.
fn outdated(server: &Server) -> Vec<Object> {
    let mut policies = Vec::new();
    server.storage.visit_local(KIND.group, KIND.plural, "", |_, stored| {
        let is_outdated = |policy: &Object| {
            ValidatingAdmissionPolicy::of(policy).status().observed_generation() < policy.generation().max(1)
        };
        policies.extend(stored.to_object(KIND.ty).ok().filter(is_outdated));
        true
    });
    policies
}

async fn write_status(server: &Server, writer: &Writer, policy: &Object) {
    let warnings = off_request_thread(|| warnings(server, policy));
    let patch = json!({
        "metadata": { "resourceVersion": policy.resource_version() },
        "status": { "observedGeneration": policy.generation(), "typeChecking": { "expressionWarnings": warnings } },
    });
    let path = status_path(&KIND, policy.name());
    let (code, body) = writer.patch(&path, &patch).await;
    if !code.is_success() && ![StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&code) {
        tracing::warn!(path, %code, body, "cannot write the status of a ValidatingAdmissionPolicy");
    }
}

fn warnings(server: &Server, policy: &Object) -> Vec<Value> {
    let resources = server.storage.resources().iter();
    let served: Vec<&'static Kind> =
        resources.filter(|resource| resource.served).map(|resource| resource.kind).collect();
    let catalog = server.custom.catalog();
    let schema = |kind: &Kind| {
        let custom = catalog.custom_in(kind.group, kind.version).find(|custom| custom.kind.plural == kind.plural)?;
        apimachinery::codec::json::to_value(custom.schema.as_bytes()).ok()
    };
    let warnings = type_checking::warnings(policy, &served, &schema).into_iter();
    warnings.map(|(field, warning)| json!({ "fieldRef": field, "warning": warning })).collect()
}

//! The CRD controller on the leader: accepts names, establishes CRDs and finalizes their deletion.
//!
//! Decisions come from the local replica. Writes go through the pipeline, fenced by the term and conditional on the
//! revision that was read, so a deposed or stale leader changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::custom::Definition;
use api::groups::apiextensions::v1::custom_resource_definition::{CLEANUP_FINALIZER, KIND, settle};
use api::kind::KINDS;
use apimachinery::{
    Object,
    codec::json,
    view::{View as _, apiextensions::v1::CustomResourceDefinition},
};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    controllers::{
        bootstrap::writer::{Writer, object_path},
        crd_registry::without_schemas,
        leading::while_leading,
    },
    registry::resource::Resource,
    server::Server,
};

/// How soon something is tried again that is not done yet.
const RETRY: Duration = Duration::from_millis(250);

/// Does the leader's part whenever this master is the one that acts, until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    let server = &server;
    let lead = |fence| async move { keep(server, &Writer::new(server.clone(), fence)).await };
    while_leading(server, &server.shutdown, lead).await;
}

/// Definitions as they were last written here, for as long as the replica's feed has not come that far.
type Ahead = BTreeMap<String, Arc<Object>>;

async fn keep(server: &Server, writer: &Writer) {
    let mut changes = server.custom.changes.subscribe();
    let mut ahead = Ahead::new();
    loop {
        changes.mark_unchanged();
        let is_done = pass(server, writer, &mut ahead).await;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = sleep(RETRY), if !is_done => {}
        }
    }
}

/// Looks at every definition once; false when one is not as it should be yet.
async fn pass(server: &Server, writer: &Writer, ahead: &mut Ahead) -> bool {
    let mut definitions = (*server.custom.definitions()).clone();
    let is_ahead =
        |name: &String, own: &mut Arc<Object>| definitions.get(name).is_some_and(|seen| revision(seen) < revision(own));
    ahead.retain(is_ahead);
    // Two that want the same name must not both get it.
    definitions.extend(ahead.iter().map(|(name, own)| (name.clone(), own.clone())));
    let names: Vec<String> = definitions.keys().cloned().collect();
    let mut done = true;
    for name in names {
        let Some(definition) = definitions.get(&name).cloned() else { continue };
        let others = definitions.values().map(Arc::as_ref);
        let built_in = KINDS.iter().copied().filter(|kind| kind.group != KIND.group);
        let settled = settle(&definition, others, built_in, &apimachinery::time::format(server.config.env.now()));
        if CustomResourceDefinition::of(&settled).status() != CustomResourceDefinition::of(&*definition).status() {
            // The write comes back as a change, and so does whatever was in its way.
            match write_status(writer, &settled).await {
                Some(written) => {
                    definitions.insert(name.clone(), written.clone());
                    ahead.insert(name, written);
                }
                None => done = false,
            }
            continue;
        }
        if definition.is_deleting() && definition.finalizers().any(|finalizer| finalizer == CLEANUP_FINALIZER) {
            done &= clean_up(server, writer, &definition).await;
        }
    }
    done
}

fn revision(definition: &Object) -> i64 {
    definition.resource_version().parse().unwrap_or_default()
}

/// The definition as it was written; `None` when it was not.
async fn write_status(writer: &Writer, settled: &Object) -> Option<Arc<Object>> {
    let status = CustomResourceDefinition::of(settled).status().to_json();
    let body = replace(writer, settled, "/status", "/status", &status).await?;
    let decoded = json::decode(KIND.ty, body.as_bytes(), json::Options::LENIENT).ok()?;
    Some(without_schemas(decoded.object))
}

/// Replaces a field of a definition through a subresource, unless the definition has changed. Returns the response if it did.
async fn replace(
    writer: &Writer,
    definition: &Object,
    subresource: &str,
    field: &str,
    value: &Value,
) -> Option<String> {
    let path = object_path(&KIND, "", definition.name()) + subresource;
    let patch = json!([
        { "op": "replace", "path": "/metadata/resourceVersion", "value": definition.resource_version() },
        { "op": "add", "path": field, "value": value },
    ]);
    match writer.send(Method::PATCH, &path, "application/json-patch+json", &patch).await {
        (code, body) if code.is_success() => Some(body),
        // Somebody else wrote it, or it is gone: what this replica has is old.
        (StatusCode::CONFLICT | StatusCode::NOT_FOUND, _) => None,
        (code, body) => {
            tracing::warn!(path, %code, body, "cannot write a CustomResourceDefinition");
            None
        }
    }
}

/// Deletes all objects of a definition, then lets it go; false while some are left. No new ones can appear, because
/// every create is conditional on the definition's revision.
async fn clean_up(server: &Server, writer: &Writer, definition: &Object) -> bool {
    let read = Definition::new(definition);
    if read.is_established() {
        let Some(resource) = server.storage.resources().get(read.group(), read.plural()) else { return false };
        match delete_objects(server, writer, &resource).await {
            Ok(0) => {}
            Ok(_) | Err(_) => return false,
        }
    }
    let rest: Vec<&str> = definition.finalizers().filter(|finalizer| *finalizer != CLEANUP_FINALIZER).collect();
    replace(writer, definition, "", "/metadata/finalizers", &rest.into()).await.is_some()
}

/// Deletes every object that is not on its way out yet; says how many there were.
async fn delete_objects(server: &Server, writer: &Writer, resource: &Resource) -> crate::error::Result<usize> {
    server.storage.barrier().await?;
    let page = server.storage.view().prefix(resource.root.as_bytes(), b"", usize::MAX, 0)?;
    for row in &page.kvs {
        let object = server.storage.decode(resource, row)?;
        if !object.header().deleting {
            writer.delete(&object_path(resource.kind, &object.header().namespace, &object.header().name)).await;
        }
    }
    Ok(page.kvs.len())
}

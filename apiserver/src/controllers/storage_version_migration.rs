//! Runs StorageVersionMigrations on the leader: every object of the resource is written unchanged, which stores it in the
//! current version unless it is stored so already. A new leader starts an unfinished migration again.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use api::{
    custom::Definition,
    groups::{
        apiextensions::v1::custom_resource_definition::KIND as DEFINITIONS,
        storagemigration::v1::storage_version_migration::KIND,
    },
};
use apimachinery::{
    percent,
    view::{
        View as _,
        meta::v1::{Condition, Status},
        storagemigration::v1::StorageVersionMigration as Migration,
    },
};
use futures_util::{StreamExt as _, future::join_all};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use store::mvccpb::KeyValue;
use tokio::time::sleep;

use crate::{
    controllers::{
        bootstrap::writer::{Writer, object_path, status_path},
        leading::while_leading,
    },
    error::Error,
    registry::resource::Resource,
    server::Server,
};

const JSON: &str = "application/json";
/// Objects that are rewritten at once.
const PAGE: usize = 16;
/// For this long an unknown resource is no failure: its CRD may be about to be created.
const DISCOVERY_TIME: jiff::SignedDuration = jiff::SignedDuration::from_mins(1);
const RETRY: Duration = Duration::from_secs(2);

/// Why a migration does not go on.
enum Stop {
    Retry(String),
    Fail(String),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Retry(error.to_string())
    }
}

/// The storage key from which each migration goes on, by its UID.
type Cursors = BTreeMap<String, Vec<u8>>;

/// Does the leader's part whenever this master is the one that acts, until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    let server = &server;
    let lead = |fence| async move { Migrator { server, writer: Writer::new(server.clone(), fence) }.keep().await };
    while_leading(server, &server.shutdown, lead).await;
}

struct Migrator<'a> {
    server: &'a Server,
    writer: Writer,
}

impl Migrator<'_> {
    async fn keep(&self) {
        let Some(events) = self.server.hubs.source(KIND.group, KIND.version, KIND.plural) else { return };
        let (mut events, mut cursors) = (pin!(events.ready_chunks(128)), Cursors::new());
        while events.next().await.is_some() {
            loop {
                let mut open = Vec::new();
                self.server.storage.visit_local(KIND.group, KIND.plural, "", |_, migration| {
                    open.extend(migration.to_object(Migration::TYPE).ok().filter(|it| !is_over(it)));
                    true
                });
                cursors.retain(|uid, _| open.iter().any(|migration| migration.uid() == uid));
                let mut is_done = true;
                for migration in &open {
                    let cursor = cursors.entry(migration.uid().to_owned()).or_default();
                    is_done &= self.advance(Migration::of(migration), cursor).await;
                }
                if is_done {
                    break;
                }
                sleep(RETRY).await;
            }
        }
    }

    /// False if it has to be tried again.
    async fn advance(&self, migration: Migration<'_>, cursor: &mut Vec<u8>) -> bool {
        const RUNNING: &str = "StorageVersionMigrationInProgress";
        let target = migration.spec().resource();
        let created = migration.metadata().creation_timestamp().as_time();
        let now = self.server.config.env.now();
        let is_young = created.is_some_and(|created| now.duration_since(created) < DISCOVERY_TIME);
        if is_young && self.server.storage.resources().get(target.group(), target.resource()).is_none() {
            return false;
        }
        let is_new = migration.status().resource_version().is_empty();
        if is_new && !self.report(migration, "Running", RUNNING, "the objects are being rewritten").await {
            return false;
        }
        match self.migrate(migration, cursor).await {
            Ok(()) => {
                let message = "all objects are stored in the current version";
                self.report(migration, "Succeeded", "StorageVersionMigrationSucceeded", message).await
            }
            Err(Stop::Fail(why)) => self.report(migration, "Failed", "StorageVersionMigrationFailed", &why).await,
            Err(Stop::Retry(why)) => {
                self.report(migration, "Running", RUNNING, &format!("retrying: {why}")).await;
                false
            }
        }
    }

    /// The migration as it is now, unless it is over or gone.
    fn current(&self, migration: Migration<'_>) -> Option<apimachinery::Object> {
        let name = migration.metadata().name();
        let current = self.server.storage.local_object(Migration::TYPE, KIND.group, KIND.plural, "", name)?;
        (current.uid() == migration.metadata().uid() && !is_over(&current)).then_some(current)
    }

    /// Makes one condition true; any other than `Running` makes that false.
    async fn report(&self, migration: Migration<'_>, kind: &str, reason: &str, message: &str) -> bool {
        let Some(current) = self.current(migration) else { return true };
        let before = Migration::of(&current).status();
        let now = apimachinery::time::format(self.server.config.env.now());
        let mut patch =
            json!({ "metadata": { "uid": current.uid() }, "status": { "conditions": before.conditions().to_json() } });
        let mut after = Migration::edit(&mut patch);
        for (kind, status) in [("Running", if kind == "Running" { "True" } else { "False" }), (kind, "True")] {
            let same = before.conditions().iter().find(|it| it.type_() == kind && it.status() == status);
            let since = same.map_or(Some(now.as_str()), |same| same.last_transition_time().as_str());
            after.status().conditions().retain(|it| Condition::of(it).type_() != kind);
            let message = format!("{message:.1024}");
            after.status().conditions().push_json(
                json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since }),
            );
        }
        if before.resource_version().is_empty() {
            after.status().resource_version().set(self.server.storage.view().revision().to_string());
        }
        self.writer.patch(&status_path(&KIND, current.name()), &patch).await.0.is_success()
    }

    async fn migrate(&self, migration: Migration<'_>, cursor: &mut Vec<u8>) -> Result<(), Stop> {
        let storage = &self.server.storage;
        let group = migration.spec().resource().group();
        let plural = migration.spec().resource().resource();
        let name = if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") };
        storage.barrier().await?;
        let definition = self.definition(&name)?;
        let resource =
            storage.resources().get(group, plural).filter(|it| it.kind.stored && it.kind.verbs.contains(&"patch"));
        let resource = resource.ok_or_else(|| Stop::Fail(format!("the server stores no resource {name}")))?;
        while self.current(migration).is_some() {
            let page =
                storage.view().prefix(resource.root.as_bytes(), cursor.as_slice(), PAGE, 0).map_err(Error::from)?;
            let rows: Vec<&KeyValue> = page.kvs.iter().filter(|row| row.key[..] != cursor[..]).collect();
            let Some(last) = rows.last().map(|row| row.key.to_vec()) else {
                cursor.clear();
                return match definition {
                    Some(definition) => self.forget_versions(&resource, &definition).await,
                    None => Ok(()),
                };
            };
            let rewrites: Vec<_> = rows.into_iter().map(|row| self.rewrite(&resource, row)).collect();
            join_all(rewrites).await.into_iter().collect::<Result<(), Stop>>()?;
            *cursor = last;
        }
        Err(Stop::Retry("the migration is gone".to_owned()))
    }

    /// The resource's CRD, once this server serves its latest revision.
    fn definition(&self, name: &str) -> Result<Option<Arc<apimachinery::Object>>, Stop> {
        let storage = &self.server.storage;
        let definitions = storage.resources().get(DEFINITIONS.group, DEFINITIONS.plural);
        let Some(row) = definitions.and_then(|it| storage.view().get(it.key("", name).as_bytes())) else {
            return Ok(None);
        };
        let served = self.server.custom.definitions().get(name).cloned();
        let is_current = |it: &Arc<apimachinery::Object>| {
            it.resource_version().parse::<i64>() == Ok(row.mod_revision) && Definition::new(it).is_established()
        };
        served.filter(is_current).map(Some).ok_or_else(|| Stop::Retry(format!("the CRD {name} is not established yet")))
    }

    async fn rewrite(&self, resource: &Resource, row: &KeyValue) -> Result<(), Stop> {
        let (kind, key) = (resource.kind, String::from_utf8_lossy(&row.key));
        let id = key.get(resource.root.len()..).unwrap_or_default();
        let (namespace, name) = id.split_once('/').unwrap_or(("", id));
        let path = object_path(kind, namespace, &percent::encode(name));
        // The control plane's patches skip conversion webhooks, and a PUT of some built-in kinds would recreate a deleted object.
        let response = match kind.custom {
            None => self.writer.patch(&path, &json!({})).await,
            Some(_) => match self.writer.send(Method::GET, &path, JSON, &Value::Null).await {
                (StatusCode::OK, object) => self.writer.send_body(Method::PUT, &path, JSON, object.into()).await,
                failure => failure,
            },
        };
        match response {
            // The other write has stored it, which is checked at the end.
            (StatusCode::CONFLICT, _) => Ok(()),
            (code, _) if code.is_success() || code == StatusCode::NOT_FOUND => Ok(()),
            (code, body) => {
                let status: Value = serde_json::from_str(&body).unwrap_or_default();
                let message = Status::of(&status).message();
                let why = format!("{id}: {}", if message.is_empty() { code.as_str() } else { message });
                let may_pass = code.is_server_error() || code == StatusCode::TOO_MANY_REQUESTS;
                Err(if may_pass { Stop::Retry(why) } else { Stop::Fail(why) })
            }
        }
    }

    /// Leaves only the storage version in the CRD's `status.storedVersions`, after checking that every object has it.
    async fn forget_versions(&self, resource: &Resource, definition: &apimachinery::Object) -> Result<(), Stop> {
        let (storage, read) = (&self.server.storage, Definition::new(definition));
        let version = read.versions().find(|version| version.is_storage()).map(|version| version.name());
        let version = version.unwrap_or_default();
        let api_version = format!("{}/{version}", read.group());
        storage.barrier().await?;
        let rows = storage.view().prefix(resource.root.as_bytes(), b"", usize::MAX, 0).map_err(Error::from)?.kvs;
        for row in &rows {
            let json = storage.text(row)?;
            if !apimachinery::codec::json::peek_type_meta(&json).is_ok_and(|meta| *meta.api_version == *api_version) {
                return Err(Stop::Retry(format!("{} is not stored as {version}", String::from_utf8_lossy(&row.key))));
            }
            tokio::task::coop::consume_budget().await;
        }
        let patch = json!({
            "metadata": { "resourceVersion": definition.resource_version() }, "status": { "storedVersions": [version] },
        });
        match self.writer.patch(&status_path(&DEFINITIONS, definition.name()), &patch).await {
            (code, _) if code.is_success() => Ok(()),
            (code, _) => Err(Stop::Retry(format!("the CRD's status cannot be written: {code}"))),
        }
    }
}

fn is_over(migration: &apimachinery::Object) -> bool {
    let conditions = Migration::of(migration).status().conditions();
    conditions.iter().any(|it| it.status() == "True" && matches!(it.type_(), "Succeeded" | "Failed"))
}

//! The leader's part in flow control: the `Dangling` condition of FlowSchemas.

use std::time::Duration;

use apimachinery::view::{
    View as _,
    flowcontrol::v1::{FlowSchema, FlowSchemaCondition},
};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::writer::Writer;
use crate::{
    request::flow_control::{
        ObjectKind,
        defaults::{self, GROUP},
        level_of, name,
    },
    server::Server,
};

/// Conditions are written when nothing has changed for this long, so a schema that is applied just before its level never dangles.
const QUIET: Duration = Duration::from_millis(500);
const QUIET_WAIT_MAX: Duration = Duration::from_secs(5);

/// Runs for as long as this master leads.
pub(super) async fn keep_conditions(writer: &Writer, server: &Server) {
    let mut changes = server.flow_control.changes();
    loop {
        let latest = Instant::now() + QUIET_WAIT_MAX;
        while matches!(timeout(QUIET, changes.changed()).await, Ok(Ok(()))) && Instant::now() < latest {}
        let (levels, mut written) = (server.flow_control.stored(ObjectKind::PriorityLevel), true);
        for schema in server.flow_control.stored(ObjectKind::FlowSchema).values() {
            written &= set_condition(writer, server, schema, !levels.contains_key(level_of(schema))).await;
        }
        if written && changes.changed().await.is_err() {
            return;
        }
    }
}

/// False when it has to be tried again.
async fn set_condition(writer: &Writer, server: &Server, schema: &Value, dangling: bool) -> bool {
    let mut condition = defaults::dangling_condition(level_of(schema), dangling);
    let wanted = FlowSchemaCondition::of(&condition);
    let before = FlowSchema::of(schema).status().conditions();
    let present = before.iter().find(|present| present.type_() == "Dangling");
    let present = present.filter(|present| present.status() == wanted.status());
    if present.is_some_and(|present| present.message() == wanted.message()) {
        return true;
    }
    let now = || apimachinery::time::format(server.config.env.now()).into();
    let since = present.map_or_else(now, |present| present.last_transition_time().to_json());
    FlowSchemaCondition::edit(&mut condition).last_transition_time().set_json(since);
    let others = before.iter().filter(|other| other.type_() != "Dangling");
    let conditions: Vec<Value> = others.map(|other| other.to_json()).chain([condition]).collect();
    let path = format!("/apis/{GROUP}/v1/flowschemas/{}/status", name(schema));
    let patch = json!({ "status": { "conditions": conditions } });
    let (code, _) = writer.patch(&path, &patch).await;
    code.is_success() || code == StatusCode::NOT_FOUND
}

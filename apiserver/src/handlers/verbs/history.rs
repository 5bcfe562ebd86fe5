//! GET of one object with `?history=COUNT`: its retained versions, newest first, also after its deletion.
//!
//! A watch from an old revision shows the same, so the caller needs the verb `watch` as well as `get`. The cost is one
//! index lookup for each version.

use api::status::Status;
use apimachinery::codec::json;
use axum::response::Response;
use http::StatusCode;
use serde::Serialize;
use store::mvccpb::KeyValue;

use crate::{
    error::Result,
    request::{negotiation::Encoding, query::Query},
    response::headers,
    rest::context::RequestContext,
};

const COUNT_MAX: usize = 1000;
/// A response ends before the version that would exceed this, but has at least two.
pub(crate) const BYTES_MAX: usize = 4 << 20;

/// A response, before the list `versions` is appended.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct History {
    kind: &'static str,
    api_version: &'static str,
    /// Every change after this revision is retained.
    compacted_revision: i64,
    compacted_time: Option<String>,
    /// Older versions are retained, and `historyBefore` gets them.
    more: bool,
    /// Older versions are retained, but cannot be read: their key has been rotated away.
    unreadable: bool,
}

/// One version. Unless it is a deletion, the stored object is appended as `object`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    revision: i64,
    /// `created`, `modified` or `deleted`.
    r#type: &'static str,
    /// When this master applied it, if it was running.
    observed_time: Option<String>,
}

pub(crate) fn is_requested(context: &RequestContext) -> bool {
    context.subresource.is_none() && context.query().get("history").is_some()
}

pub(super) async fn history(context: &RequestContext) -> Result<Response> {
    context.authorize_also("watch").await?;
    let (count, before) = options(context.query())?;
    let view = context.server.storage.view_at_least(None).await?;
    let hidden_until = context.first_readable_after(0, "watch").await.unwrap_or(0);
    let key = context.target().key();
    let now = context.env().now();
    let time_of = |revision| context.server.timeline.time_of(revision, now).map(apimachinery::time::format);
    let mut history = History {
        kind: "History",
        api_version: "kontiki.io/v1",
        compacted_revision: view.compacted(),
        compacted_time: time_of(view.compacted()),
        more: false,
        unreadable: false,
    };
    let mut versions = Vec::new();
    let mut bytes = 0;
    for row in view.versions(key.as_bytes(), before - 1).take_while(|row| row.mod_revision > hidden_until) {
        bytes += row.value.len();
        if versions.len() == count || (bytes > BYTES_MAX && versions.len() >= 2) {
            history.more = true;
            break;
        }
        let Ok(object) = (row.version > 0).then(|| object(context, row)).transpose() else {
            history.unreadable = true;
            break;
        };
        let r#type = match row.version {
            0 => "deleted",
            1 => "created",
            _ => "modified",
        };
        let revision = row.mod_revision;
        let version = Version { revision, r#type, observed_time: time_of(revision) };
        let mut version = serde_json::to_string(&version).map_err(Status::internal)?;
        if let Some(object) = object {
            json::append_member(&mut version, "object", &object);
        }
        versions.push(version);
    }

    let mut body = serde_json::to_string(&history).map_err(Status::internal)?;
    json::append_member(&mut body, "versions", &format!("[{}]", versions.join(",")));
    Ok(headers::whole(StatusCode::OK, Encoding::JSON, body.into_bytes(), context.headers()))
}

/// The most versions to return, and the revision that all of them precede.
fn options(query: &Query) -> Result<(usize, i64)> {
    let count = query.get("history").and_then(|text| text.parse().ok()).filter(|count| (1..=COUNT_MAX).contains(count));
    let count = count.ok_or_else(|| Status::bad_request(format!("history must be a count from 1 to {COUNT_MAX}")))?;
    let before =
        query.get("historyBefore").map_or(Some(i64::MAX), |text| text.parse().ok().filter(|before| *before > 0));
    Ok((count, before.ok_or_else(|| Status::bad_request("historyBefore must be a revision"))?))
}

fn object(context: &RequestContext, row: &KeyValue) -> Result<String> {
    let mut json = Vec::new();
    context.server.storage.decode(&context.resource, row)?.write_json_at(&mut json, row.mod_revision);
    // A damaged row must not spoil the whole response.
    json::visit_members(&json, |_, _| {}).map_err(Status::internal)?;
    Ok(String::from_utf8(json).map_err(Status::internal)?)
}

//! Writes objects as the API server itself, through the pipeline and with the leader fence.

use std::sync::Arc;

use api::kind::Kind;
use apimachinery::{
    schema::split_api_version,
    view::{CommonStatus, Unstructured, View as _},
};
use axum::body::Body;
use http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::repair::{self, Repair};
use crate::{
    discovery::version_path,
    pipeline,
    request::user::{API_SERVER, Fence, MASTERS, UserInfo},
    server::Server,
};

/// Makes objects what they should be.
pub(crate) struct Writer {
    server: Arc<Server>,
    fence: Fence,
    user: Arc<UserInfo>,
}

impl Writer {
    pub(crate) fn new(server: Arc<Server>, fence: Fence) -> Self {
        Self { server, fence, user: UserInfo::new(API_SERVER, [MASTERS]) }
    }

    /// Creates the object or repairs the present one, and gives it its first status. False when that has to be tried again.
    pub(super) async fn ensure(&self, mut desired: Value) -> bool {
        let Some((collection, name)) = self.address(&desired) else {
            tracing::error!(%desired, "a system object has no address");
            return false;
        };
        let object = format!("{collection}/{name}");
        let status = Unstructured::of(&desired).status().as_json().cloned();
        Unstructured::edit(&mut desired).status().unset();
        let present = self.get(&desired);
        let written = match present.as_ref().map(|(present, revision)| (repair::of(present, &desired), revision)) {
            None => accepted(&object, self.send(Method::POST, &collection, "application/json", &desired).await),
            Some((Repair::Nothing, _)) => true,
            Some((Repair::Patch(mut patch), revision)) => {
                Unstructured::edit(&mut patch).metadata().resource_version().set(revision.to_string());
                accepted(&object, self.patch(&object, &patch).await)
            }
            Some((Repair::Replace, revision)) => {
                let options = json!({ "preconditions": { "resourceVersion": revision.to_string() } });
                accepted(&object, self.send(Method::DELETE, &object, "application/json", &options).await)
                    && accepted(&object, self.send(Method::POST, &collection, "application/json", &desired).await)
            }
        };
        let is_first = present.is_none_or(|(present, _)| Unstructured::of(&present).status().conditions().is_empty());
        match status {
            // Later conditions are a controller's.
            Some(status) if written && is_first => {
                let path = format!("{object}/status");
                let patch = json!({ "status": with_times(status, self.server.config.env.now()) });
                accepted(&path, self.patch(&path, &patch).await)
            }
            _ => written,
        }
    }

    /// Deletes an object.
    pub(crate) async fn delete(&self, path: &str) {
        let (code, body) = self.send(Method::DELETE, path, "application/json", &Value::Null).await;
        if !code.is_success() && code != StatusCode::NOT_FOUND {
            tracing::warn!(path, %code, body, "cannot delete a system object");
        }
    }

    /// The present object and its revision.
    fn get(&self, desired: &Value) -> Option<(Value, i64)> {
        let [group, plural, namespace, name] = self.identity(desired)?;
        let object = self.server.storage.local(group, plural, namespace, name)?;
        Some((apimachinery::codec::json::to_value(object.json()).ok()?, object.revision()))
    }

    /// The object's key in the store.
    pub(super) fn key(&self, desired: &Value) -> Option<String> {
        let [group, plural, namespace, name] = self.identity(desired)?;
        Some(self.server.storage.resources().get(group, plural)?.key(namespace, name))
    }

    /// Group, plural, namespace and name.
    fn identity<'a>(&'a self, desired: &'a Value) -> Option<[&'a str; 4]> {
        let desired = Unstructured::of(desired);
        let (group, _) = split_api_version(desired.api_version());
        let mut resources = self.server.storage.resources().iter();
        let kind = resources.find(|own| own.kind.group == group && own.kind.kind == desired.kind())?.kind;
        Some([group, kind.plural, desired.metadata().namespace(), desired.metadata().name()])
    }

    /// The path of the object's collection, and its name.
    fn address(&self, desired: &Value) -> Option<(String, String)> {
        let desired = Unstructured::of(desired);
        let (group, version) = split_api_version(desired.api_version());
        let kind = api::kind::lookup_kind(group, version, desired.kind())?;
        let name = desired.metadata().name();
        (!name.is_empty()).then(|| (collection_path(kind, desired.metadata().namespace()), name.to_owned()))
    }

    /// Sends a merge patch; the response's code and body.
    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> (StatusCode, String) {
        self.send(Method::PATCH, path, "application/merge-patch+json", patch).await
    }

    /// Sends a request; its code and its body.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> (StatusCode, String) {
        let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
        self.send_body(method, path, content_type, body).await
    }

    /// The same for a body that is encoded already.
    pub(crate) async fn send_body(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Body,
    ) -> (StatusCode, String) {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::CONTENT_TYPE, content_type)
            .header(header::USER_AGENT, "kontiki-apiserver")
            .extension(self.user.clone())
            .extension(self.fence)
            .body(body);
        let Ok(request) = request else { return (StatusCode::BAD_REQUEST, format!("bad path {path}")) };
        let response = pipeline::handle(self.server.clone(), request).await;
        let code = response.status();
        let body = response.into_body().collect().await.map_or_default(|body| body.to_bytes());
        (code, String::from_utf8_lossy(&body).into_owned())
    }
}

fn collection_path(kind: &Kind, namespace: &str) -> String {
    let root = version_path(kind.group, kind.version);
    match namespace {
        "" => format!("{root}/{}", kind.plural),
        namespace => format!("{root}/namespaces/{namespace}/{}", kind.plural),
    }
}

/// The namespace is empty for a kind that has none.
pub(crate) fn object_path(kind: &Kind, namespace: &str, name: &str) -> String {
    format!("{}/{name}", collection_path(kind, namespace))
}

/// For a kind without namespaces.
pub(crate) fn status_path(kind: &Kind, name: &str) -> String {
    object_path(kind, "", name) + "/status"
}

/// Whether a write was accepted.
pub(super) fn accepted(object: &str, sent: (StatusCode, String)) -> bool {
    match sent {
        // Made by the leader before, whose write this replica has not seen.
        (StatusCode::CONFLICT, _) => false,
        (code, _) if code.is_success() => true,
        (code, body) => {
            tracing::warn!(object, %code, body, "cannot write a system object");
            false
        }
    }
}

/// A status whose conditions are as they are from now on.
fn with_times(mut status: Value, now: jiff::Timestamp) -> Value {
    let now = apimachinery::time::format(now);
    for mut condition in CommonStatus::edit(&mut status).conditions().iter_mut() {
        condition.last_transition_time().set(now.as_str());
    }
    status
}

//! The audit events of one request, from its arrival until its response ends or its client goes away.

use std::sync::Arc;

use api::status::Status;
use apimachinery::view::{View as _, meta};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{HeaderMap, StatusCode, request::Parts};
use http_body_util::BodyExt as _;
use serde_json::Value;

use super::{
    AuditMode, Auditor,
    body::{Captured, Metadata},
    event::{self, AuthenticationMetadata, Event},
    policy::{Decision, Level, Stage},
};
use crate::{
    access::authentication::impersonation::Impersonated,
    access::authentication::is_health,
    access::authorization::{Attributes, Authorizer, Verdict},
    access::fields::user_info,
    error::Result,
    request::flow_control::connections::Connection,
    request::{annotations::Annotations, info::RequestInfo, user::UserInfo},
};

/// Annotations with this prefix hold parts of the object.
const PATCH_ANNOTATION: &str = "patch.webhook.admission.k8s.io/";
const TRUNCATED_ANNOTATION: &str = "audit.k8s.io/truncated";

/// A request that the policy records. Dropping it writes the last event, unless that is done.
pub(crate) struct Record {
    auditor: Arc<Auditor>,
    decision: Decision,
    event: Event,
    annotations: Annotations,
    connection: Option<Arc<Connection>>,
    request: Option<Captured>,
    response: Option<Captured>,
    is_authenticated: bool,
    is_long_running: bool,
    is_secret: bool,
    is_complete: bool,
    waits_for_webhook: bool,
}

impl Record {
    /// `None` if the policy does not record the request. `user` is `None` if authentication failed.
    pub(super) fn new(
        auditor: &Arc<Auditor>,
        user: Option<&UserInfo>,
        info: &RequestInfo,
        parts: &mut Parts,
    ) -> Option<Box<Self>> {
        let nobody = UserInfo::default();
        let decision = auditor.policy.load().decide(user.unwrap_or(&nobody), info)?;
        let connection = parts.extensions.get::<Arc<Connection>>().cloned();
        let peer = connection.as_ref().and_then(|connection| connection.peer);
        let mut event = Event::new(decision.level, user.unwrap_or(&nobody), info, parts, peer);
        event.request_received_timestamp = apimachinery::time::format_micro(auditor.env.now());
        let annotations = Annotations::new();
        parts.extensions.insert(annotations.clone());
        Some(Box::new(Self {
            auditor: auditor.clone(),
            decision,
            event,
            annotations,
            connection,
            request: None,
            response: None,
            is_authenticated: user.is_some(),
            is_long_running: info.is_long_running(),
            is_secret: info.group().is_empty() && info.resource() == "secrets",
            is_complete: false,
            waits_for_webhook: auditor.webhook.is_some()
                && !auditor.authorizer.is_essential(user.unwrap_or(&nobody))
                && !is_health(info),
        }))
    }

    /// Writes the first event. In strict mode the request fails if that does.
    pub(super) async fn received(&mut self) -> Result<()> {
        if self.write(Stage::RequestReceived).await {
            return Ok(());
        }
        self.auditor.rejected.inc();
        Err(Status::internal("failed to store audit event").into())
    }

    pub(crate) fn impersonates(&mut self, impersonated: &Impersonated) {
        self.event.impersonated_user = Some(user_info(&impersonated.user));
        self.event.authentication_metadata =
            impersonated.constraint.clone().map(|verb| AuthenticationMetadata { impersonation_constraint: verb });
    }

    pub(crate) fn authorized(&self, authorizer: &Authorizer, user: &UserInfo, info: &RequestInfo, verdict: &Verdict) {
        let reason = authorizer.reason(user, &Attributes::from(info), verdict);
        self.annotations.add(|| ("authorization.k8s.io/decision", if verdict.allowed { "allow" } else { "forbid" }));
        self.annotations.add(|| ("authorization.k8s.io/reason", reason));
    }

    pub(crate) fn body(&mut self, bytes: &Bytes, headers: &HeaderMap) {
        let is_needed = self.decision.level >= Level::Request || self.has_object();
        self.request = (is_needed && !bytes.is_empty()).then(|| Captured::request(bytes, headers));
    }

    /// Writes the events of the response. `is_own`: it is of a resource that this server holds.
    pub(crate) async fn finish(mut self: Box<Self>, mut response: Response, is_own: bool) -> Response {
        self.note_status(response.status().as_u16(), response.extensions().get());
        if !self.is_authenticated {
            // As in Kubernetes, this is the only event of such a request.
            self.write(Stage::ResponseStarted).await;
            return response;
        }
        if self.is_long_running {
            self.write(Stage::ResponseStarted).await;
            return self.complete_with(response);
        }
        let has_object = is_own || response.extensions().get::<Status>().is_some();
        if self.decision.level == Level::RequestResponse && has_object {
            self.response = Captured::response(&mut response).await;
            if self.response.is_none() {
                self.annotations.add(|| (TRUNCATED_ANNOTATION, "true"));
            }
        }
        if self.request.iter().chain(&self.response).any(Captured::is_large) {
            let convert = move || {
                self.convert_bodies();
                self
            };
            let Ok(converted) = tokio::task::spawn_blocking(convert).await else { return response };
            self = converted;
        }
        self.write(Stage::ResponseComplete).await;
        response
    }

    /// Keeps the record until the stream ends.
    fn complete_with(mut self: Box<Self>, response: Response) -> Response {
        if let Some(connection) = self.connection.take()
            && response.status() == StatusCode::SWITCHING_PROTOCOLS
        {
            connection.hold(self);
            return response;
        }
        let hold = move |error: axum::Error| {
            let _held = &self;
            error
        };
        response.map(|body| Body::new(body.map_err(hold)))
    }

    fn has_object(&self) -> bool {
        matches!(self.event.verb, "create" | "update")
    }

    fn note_status(&mut self, code: u16, status: Option<&Status>) {
        let mut status = event::status(code, status);
        // The message about a body that cannot be read or is invalid quotes it.
        let may_quote = self.is_secret && self.decision.level < Level::Request && matches!(code, 400 | 422);
        if let (true, Value::Object(fields)) = (may_quote, &mut status) {
            fields.retain(|name, _| name != "message" && name != "details");
        }
        self.event.response_status = Some(status);
    }

    fn convert_bodies(&mut self) {
        let omits_managed_fields = self.decision.omits_managed_fields;
        if let Some(request) = self.request.take() {
            let object = request.json(omits_managed_fields);
            let metadata = object.as_deref().filter(|_| self.has_object()).map_or_default(Metadata::of);
            let fields =
                [("name", metadata.name), ("uid", metadata.uid), ("resourceVersion", metadata.resource_version)];
            for (field, value) in fields {
                if let (Some(reference), Some(value)) = (&mut self.event.object_ref, value.filter(|it| !it.is_empty()))
                {
                    reference.entry(field).or_insert(value);
                }
            }
            if self.decision.level >= Level::Request {
                // Whatever the server accepted is recorded, even if it is not quite JSON.
                let code = meta::v1::Status::of(self.event.response_status.as_ref()).code();
                let is_accepted = (1..300).contains(&code);
                self.event.request_object = object.or_else(|| is_accepted.then(|| request.text()));
            }
        }
        if let Some(response) = self.response.take() {
            self.event.response_object = response.json(omits_managed_fields);
            if self.event.response_object.is_none() {
                self.annotations.add(|| (TRUNCATED_ANNOTATION, "true"));
            }
        }
    }

    /// `None` if the policy omits the stage.
    fn line(&mut self, stage: Stage) -> Option<Vec<u8>> {
        self.is_complete |= !self.is_authenticated || matches!(stage, Stage::ResponseComplete | Stage::Panic);
        if self.decision.omitted_stages.contains(&stage) {
            return None;
        }
        self.convert_bodies();
        self.event.stage = stage;
        self.event.stage_timestamp = match stage {
            Stage::RequestReceived => self.event.request_received_timestamp.clone(),
            _ => apimachinery::time::format_micro(self.auditor.env.now()),
        };
        self.event.annotations = self.annotations.snapshot();
        if self.decision.level < Level::Request {
            self.event.annotations.retain(|key, _| !key.starts_with(PATCH_ANNOTATION));
        }
        Some(self.event.line())
    }

    /// False if a log or webhook in strict mode does not have the event.
    async fn write(&mut self, stage: Stage) -> bool {
        let Some(line) = self.line(stage) else { return true };
        let auditor = &self.auditor;
        let receipt = auditor.webhook.as_ref().and_then(|webhook| webhook.push(&line, self.waits_for_webhook));
        let log_permits = if auditor.mode == AuditMode::Batch {
            auditor.writer.push(line);
            true
        } else {
            auditor.writer.write(line).await || auditor.mode != AuditMode::BlockingStrict
        };
        match receipt {
            Some(receipt) => receipt.permits().await && log_permits,
            None => log_permits,
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if self.is_complete {
            return;
        }
        let stage = if std::thread::panicking() { Stage::Panic } else { Stage::ResponseComplete };
        if self.event.response_status.is_none() {
            let status = match stage {
                Stage::Panic => Status::internal("the request's handler panicked"),
                _ => Status::timeout("the client went away before the response; a write may have taken effect", 0),
            };
            self.note_status(status.http_code(), Some(&status));
        }
        if let Some(line) = self.line(stage) {
            if let Some(webhook) = &self.auditor.webhook {
                webhook.push(&line, false);
            }
            self.auditor.writer.push(line);
        }
    }
}

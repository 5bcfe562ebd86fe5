//! Executes a plan, without making any decision.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use apimachinery::view::meta::v1::ListMeta;
use apimachinery::view::{self, UnstructuredList, View as _};
use apimachinery::{codec::json, percent};
use client::EventRecorder;
use client::event_recorder::Event;
use client::kube_client::retry_after;
use futures_util::stream::{self, StreamExt};
use http::{Method, Request, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use tokio::time::timeout;

use super::expectations::{Expected, What};
use super::{Acting, object_path};
use crate::framework::Failure;
use crate::framework::plan::{Action, Concurrency, Plan, PlannedRequest, Precondition, Step, key_of};

pub(super) mod delete;
mod dependents;

/// Enough to fill a group commit, few enough not to crowd out others.
const CONCURRENT_REQUESTS: usize = 16;
/// A list page of whole objects.
const PAGE_OF_OBJECTS: usize = 100;
/// The server gives up earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(70);
const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

pub(super) struct Applied {
    pub(super) expected: Vec<Expected>,
    pub(super) failure: Option<Failed>,
}

pub(super) struct Failed {
    pub(super) failure: Failure,
    /// What a 429 has asked for.
    pub(super) retry_after: Option<Duration>,
}

impl Failed {
    fn unconfirmed(message: String) -> Self {
        Self { failure: Failure { reason: "Unconfirmed".to_owned(), message }, retry_after: None }
    }
}

impl From<kube::Error> for Failed {
    fn from(error: kube::Error) -> Self {
        Self { retry_after: retry_after(&error), failure: error.into() }
    }
}

pub(super) async fn apply_plan(acting: &Acting, recorder: &EventRecorder, plan: Plan) -> Applied {
    for event in plan.events {
        recorder.record(event);
    }
    let mut applied = Applied { expected: Vec::new(), failure: None };
    for mut step in plan.steps {
        if applied.failure.is_some() && !step.always {
            continue;
        }
        follow_own_writes(&mut step, &applied.expected);
        if let Err(failure) = run_step(acting, recorder, step, &mut applied.expected).await {
            applied.failure.get_or_insert(failure);
        }
    }
    applied
}

/// An object that the plan has patched, on the condition that it had not changed, is deleted at the revision of that patch.
fn follow_own_writes(step: &mut Step, written: &[Expected]) {
    for planned in &mut step.requests {
        let Action::Delete(deletion) = &mut planned.action else { continue };
        let last = written.iter().rfind(|it| it.key == deletion.observed.key && it.resource == deletion.resource);
        if let Some(Expected { what: What::Revision(revision), .. }) = last {
            deletion.observed.resource_version = revision.to_string();
        }
    }
}

async fn run_step(
    acting: &Acting,
    recorder: &EventRecorder,
    step: Step,
    expected: &mut Vec<Expected>,
) -> Result<(), Failed> {
    let mut requests = step.requests.into_iter();
    let mut batch = match step.concurrency {
        Concurrency::Together => requests.len(),
        Concurrency::SlowStart => 1,
    };
    while requests.len() > 0 {
        let now: Vec<PlannedRequest> = requests.by_ref().take(batch.max(1)).collect();
        let is_throttled = AtomicBool::new(false);
        let now = stream::iter(now).take_while(|_| std::future::ready(!is_throttled.load(Relaxed)));
        let mut outcomes =
            now.map(|planned| run_request(acting, recorder, planned)).buffer_unordered(CONCURRENT_REQUESTS);
        let mut failure = None;
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(seen) => expected.extend(seen),
                Err(_) if is_throttled.load(Relaxed) => {}
                Err(error) => {
                    is_throttled.store(error.retry_after.is_some(), Relaxed);
                    failure = Some(error);
                }
            }
        }
        if let Some(failure) = failure {
            return Err(failure);
        }
        batch = batch.saturating_mul(2);
    }
    Ok(())
}

async fn run_request(
    acting: &Acting,
    recorder: &EventRecorder,
    planned: PlannedRequest,
) -> Result<Option<Expected>, Failed> {
    let is_deletion = matches!(planned.action, Action::Delete(_));
    let outcome = send(acting, planned.action).await;
    match (&outcome, planned.on_success, planned.on_failure) {
        (Ok(_), Some(event), _) => recorder.record(event),
        // The object has changed, so the controller decides again.
        (Err(Failed { failure, .. }), ..) if is_deletion && failure.reason == "Conflict" => {}
        (Err(Failed { failure, .. }), _, Some(event)) => {
            let message = format!("{}{}", event.message, failure.message);
            recorder.record(Event { message, ..event });
        }
        _ => {}
    }
    outcome
}

async fn send(acting: &Acting, action: Action) -> Result<Option<Expected>, Failed> {
    let client = &acting.client;
    match action {
        Action::Create { resource, body } => {
            let path = resource.path(view::metadata(&body).namespace());
            let made = write(client, Method::POST, &path, &body).await?;
            let key = crate::meta::key(&made);
            Ok(revision(&made).map(|what| Expected { resource, key, what }))
        }
        Action::Patch { resource, key, subresource, patch } => {
            let path = object_path(&resource, &key, subresource);
            let made = gone_is_fine(write(client, Method::PATCH, &path, &patch).await)?;
            Ok(made.and_then(|made| revision(&made)).map(|what| Expected { resource, key, what }))
        }
        Action::Put { resource, key, subresource, body } => {
            let path = object_path(&resource, &key, subresource);
            let made = gone_is_fine(write(client, Method::PUT, &path, &body).await)?;
            Ok(made.and_then(|made| revision(&made)).map(|what| Expected { resource, key, what }))
        }
        Action::Delete(deletion) => {
            delete::one(acting, &deletion).await?;
            let what = What::Deleted { uid: deletion.observed.uid };
            Ok(Some(Expected { resource: deletion.resource, key: deletion.observed.key, what }))
        }
        Action::DeleteAll { resource, namespace, uid } => {
            delete::contents(acting, &resource, &namespace, &uid).await.map(|()| None)
        }
        Action::Confirm(precondition) => confirm(acting, precondition).await.map(|()| None),
    }
}

async fn confirm(acting: &Acting, precondition: Precondition) -> Result<(), Failed> {
    let client = &acting.client;
    let unconfirmed = |message: String| Err(Failed::unconfirmed(message));
    match precondition {
        Precondition::Empty { resource, namespace } => {
            let listed = get_metadata(client, &format!("{}?limit=1", resource.path(&namespace)), METADATA_LIST).await?;
            if !UnstructuredList::of(&listed).items().is_empty() {
                return unconfirmed(format!("namespace {namespace} still has {resource}"));
            }
        }
        Precondition::Absent { resource, key, uid } => {
            if delete::read(acting, &resource, &key, uid.as_deref()).await?.is_some() {
                return unconfirmed(format!("{resource} {key} is still there"));
            }
        }
        Precondition::Alive { resource, key, uid } => {
            let found = delete::read(acting, &resource, &key, Some(&uid)).await?;
            if found.is_none_or(|found| view::metadata(&found).deletion_timestamp().is_set()) {
                return unconfirmed(format!("{resource} {key} has been deleted"));
            }
        }
        Precondition::NoDependents { uid } => dependents::confirm_none(acting, &uid).await?,
        Precondition::Unused { key, by, uses } => {
            let first = format!("{}?limit={PAGE_OF_OBJECTS}", by.path(&key.namespace));
            let (mut next, mut user) = (Some(first.clone()), None);
            while let Some(path) = next {
                let note = |item: Value| {
                    if user.is_none() && uses(&item, &key) {
                        user = Some(key_of(view::metadata(&item)));
                    }
                };
                let token = visit_page(client, &path, "application/json", note).await?;
                if let Some(user) = user {
                    return unconfirmed(format!("{key} is used by {by} {user}"));
                }
                next = token.map(|token| format!("{first}&continue={}", percent::encode(&token)));
            }
        }
        Precondition::Unclaimed { resource, by, field, values } => {
            let listed = request(client, Method::GET, &resource.path(""), None).await?;
            for item in UnstructuredList::of(&listed).items() {
                let claimed = item.as_json().and_then(|item| item.pointer(field)?.as_array()).into_iter().flatten();
                let clash = claimed.filter_map(Value::as_str).any(|value| values.iter().any(|ours| ours == value));
                let other = key_of(item.metadata());
                if clash && other != by {
                    return unconfirmed(format!("{} is already taken by {other}", values.join(", ")));
                }
            }
        }
    }
    Ok(())
}

fn revision(metadata: &ObjectMeta) -> Option<What> {
    metadata.resource_version.as_ref()?.parse().ok().map(What::Revision)
}

/// `None` if the API says that the object does not exist. A 404 that names no object is about the path, and stays an error.
fn gone_is_fine<T>(outcome: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    let names_object = |status: &kube::core::Status| status.details.as_ref().is_some_and(|it| !it.name.is_empty());
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(kube::Error::Api(status)) if status.code == 404 && names_object(&status) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Passes each item of a list to `visit`. Returns the token of the next page.
async fn visit_page(
    client: &kube::Client,
    path: &str,
    accept: &str,
    mut visit: impl FnMut(Value),
) -> Result<Option<String>, kube::Error> {
    let request = Request::get(path).header(header::ACCEPT, accept).body(Vec::new()).map_err(kube::Error::HttpError)?;
    let text = timeout(REQUEST_TIMEOUT, client.request_text(request)).await.map_err(|_| timed_out())??;

    // The items are decoded one at a time: decoded, they take many times their size.
    let decode = |part: &str| {
        json::to_value(part.as_bytes()).map_err(|error| kube::Error::SerdeError(serde::de::Error::custom(error)))
    };
    let [metadata, items] = json::members(text.as_bytes(), ["metadata", "items"]).map_err(kube::Error::SerdeError)?;
    for item in json::elements(items).map_err(kube::Error::SerdeError)? {
        visit(decode(item)?);
    }

    let metadata = decode(metadata)?;
    let token = ListMeta::of(&metadata).continue_();
    Ok((!token.is_empty()).then(|| token.to_owned()))
}

/// Reads metadata only, which needs no conversion webhook.
async fn get_metadata(client: &kube::Client, path: &str, accept: &str) -> Result<Value, kube::Error> {
    let request = Request::get(path).header(header::ACCEPT, accept).body(Vec::new());
    execute(client, request.map_err(kube::Error::HttpError)?).await
}

pub(super) async fn request(
    client: &kube::Client,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<Value, kube::Error> {
    execute(client, build(method, path, body)?).await
}

/// Returns the identity of what was written. The rest of the response is not decoded.
async fn write(client: &kube::Client, method: Method, path: &str, body: &Value) -> Result<ObjectMeta, kube::Error> {
    let mut request = build(method, path, Some(body))?;
    request.extensions_mut().insert(client::decode::Unrepaired);
    let response = client.request_text(request);
    let text = timeout(REQUEST_TIMEOUT, response).await.map_err(|_| timed_out())??;
    Ok(client::decode::identity(text.as_bytes()))
}

fn build(method: Method, path: &str, body: Option<&Value>) -> Result<Request<Vec<u8>>, kube::Error> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let bytes = body.map_or_default(|body| body.to_string().into_bytes());
    Request::builder()
        .method(method)
        .uri(path)
        .header(header::CONTENT_TYPE, kind)
        .header(header::ACCEPT, "application/json")
        .body(bytes)
        .map_err(kube::Error::HttpError)
}

async fn execute(client: &kube::Client, request: Request<Vec<u8>>) -> Result<Value, kube::Error> {
    timeout(REQUEST_TIMEOUT, client.request(request)).await.map_err(|_| timed_out())?
}

fn timed_out() -> kube::Error {
    kube::Error::Service("the request timed out".into())
}

//! Executes a plan, without making any decision.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use apimachinery::codec::json;
use apimachinery::view::meta::v1::{DeleteOptions, ListMeta};
use apimachinery::view::{self, UnstructuredList, View as _};
use client::cache::Key;
use client::event_recorder::Note;
use client::kube_client::retry_after;
use client::{EventRecorder, Resource, percent_encode};
use futures_util::stream::{self, StreamExt};
use http::{Method, Request, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::expectations::{Expected, What};
use super::object_path;
use crate::framework::Failure;
use crate::framework::plan::{Act, Action, Confirm, Pace, Plan, Step, key_of};

/// Enough to fill a group commit, few enough not to crowd out others.
const CONCURRENT_ACTS: usize = 16;
/// A list page of a deletion of everything, and one of whole objects.
const PAGE: usize = 500;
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

impl From<kube::Error> for Failed {
    fn from(error: kube::Error) -> Self {
        Self { retry_after: retry_after(&error), failure: error.into() }
    }
}

pub(super) async fn apply_plan(client: &kube::Client, recorder: &EventRecorder, plan: Plan) -> Applied {
    for note in plan.notes {
        recorder.record(note);
    }
    let mut applied = Applied { expected: Vec::new(), failure: None };
    for step in plan.steps {
        if applied.failure.is_some() && !step.always {
            continue;
        }
        if let Err(failure) = run_step(client, recorder, step, &mut applied.expected).await {
            applied.failure.get_or_insert(failure);
        }
    }
    applied
}

async fn run_step(
    client: &kube::Client,
    recorder: &EventRecorder,
    step: Step,
    expected: &mut Vec<Expected>,
) -> Result<(), Failed> {
    let mut acts = step.acts.into_iter();
    let mut batch = match step.pace {
        Pace::Together => acts.len(),
        Pace::SlowStart => 1,
    };
    while acts.len() > 0 {
        let now: Vec<Act> = acts.by_ref().take(batch.max(1)).collect();
        let is_throttled = AtomicBool::new(false);
        let now = stream::iter(now).take_while(|_| std::future::ready(!is_throttled.load(Relaxed)));
        let mut outcomes = now.map(|act| run_act(client, recorder, act)).buffer_unordered(CONCURRENT_ACTS);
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

async fn run_act(client: &kube::Client, recorder: &EventRecorder, act: Act) -> Result<Option<Expected>, Failed> {
    let outcome = send(client, act.action).await;
    match (&outcome, act.on_success, act.on_failure) {
        (Ok(_), Some(note), _) => recorder.record(note),
        (Err(Failed { failure, .. }), _, Some(note)) => {
            let message = format!("{}{}", note.message, failure.message);
            recorder.record(Note { message, ..note });
        }
        _ => {}
    }
    outcome
}

async fn send(client: &kube::Client, action: Action) -> Result<Option<Expected>, Failed> {
    match action {
        Action::Create { resource, body } => {
            let path = resource.path(view::metadata(&body).namespace());
            let made = write(client, Method::POST, &path, &body).await?;
            let key = Key::new(made.namespace.as_deref().unwrap_or_default(), made.name.as_deref().unwrap_or_default());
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
        Action::Delete { resource, key, uid, grace_seconds, foreground } => {
            delete(client, &resource, &key, (&uid, grace_seconds, foreground)).await?;
            Ok(Some(Expected { resource, key, what: What::Deleted { uid } }))
        }
        Action::DeleteAll { resource, namespace } => delete_all(client, &resource, &namespace).await.map(|()| None),
        Action::Confirm(claim) => confirm(client, claim).await.map(|()| None),
    }
}

async fn delete(
    client: &kube::Client,
    resource: &Resource,
    key: &Key,
    (uid, grace_seconds, foreground): (&str, Option<i64>, bool),
) -> Result<(), Failed> {
    let policy = if foreground { "Foreground" } else { "Background" };
    let mut options = json!({
        "kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy, "preconditions": {"uid": uid},
    });
    if let Some(seconds) = grace_seconds {
        DeleteOptions::edit(&mut options).grace_period_seconds().set_json(seconds);
    }
    let path = object_path(resource, key, "");
    match write(client, Method::DELETE, &path, &options).await {
        Ok(_) => Ok(()),
        // Another object of that name lives there: ours is gone.
        Err(kube::Error::Api(status)) if status.code == 404 || is_uid_conflict(&status.message) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn is_uid_conflict(message: &str) -> bool {
    message.contains("Precondition failed: UID")
}

async fn delete_all(client: &kube::Client, resource: &Resource, namespace: &str) -> Result<(), Failed> {
    let mut waiting = Vec::new();
    visit_page(client, &format!("{}?limit={PAGE}", resource.path(namespace)), METADATA_LIST, |item| {
        let metadata = view::metadata(&item);
        if !metadata.deletion_timestamp().is_set() {
            waiting.push((key_of(metadata), metadata.uid().to_owned()));
        }
    })
    .await?;
    let deletions = stream::iter(waiting)
        .map(|(key, uid)| async move { delete(client, resource, &key, (&uid, None, false)).await });
    let outcomes: Vec<Result<(), Failed>> = deletions.buffer_unordered(CONCURRENT_ACTS).collect().await;
    outcomes.into_iter().collect()
}

async fn confirm(client: &kube::Client, claim: Confirm) -> Result<(), Failed> {
    let unconfirmed = |message: String| {
        Err(Failed { failure: Failure { reason: "Unconfirmed".to_owned(), message }, retry_after: None })
    };
    match claim {
        Confirm::Empty { resource, namespace } => {
            let listed = get_metadata(client, &format!("{}?limit=1", resource.path(&namespace)), METADATA_LIST).await?;
            if !UnstructuredList::of(&listed).items().is_empty() {
                return unconfirmed(format!("namespace {namespace} still has {resource}"));
            }
        }
        Confirm::Absent { resource, key, uid } => {
            let found = gone_is_fine(get_metadata(client, &object_path(&resource, &key, ""), METADATA).await)?;
            if found.is_some_and(|found| uid.is_none_or(|uid| view::metadata(&found).uid() == uid)) {
                return unconfirmed(format!("{resource} {key} is still there"));
            }
        }
        Confirm::Unused { key, by, uses } => {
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
                next = token.map(|token| format!("{first}&continue={}", percent_encode(&token)));
            }
        }
        Confirm::Unclaimed { resource, by, field, values } => {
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

fn gone_is_fine<T>(outcome: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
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
    request.extensions_mut().insert(client::readable::Unrepaired::default());
    let response = client.request_text(request);
    let text = timeout(REQUEST_TIMEOUT, response).await.map_err(|_| timed_out())??;
    Ok(client::readable::identity(text.as_bytes()))
}

fn build(method: Method, path: &str, body: Option<&Value>) -> Result<Request<Vec<u8>>, kube::Error> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let bytes = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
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

//! Executes a plan, without making any decision.

use std::time::Duration;

use apimachinery::view::meta::v1::ListMeta;
use apimachinery::view::{self, UnstructuredList, View as _};
use apimachinery::{codec::json, percent};
use client::EventRecorder;
use client::event_recorder::Event;
use client::kube_client::retry_after;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use http::{Method, Request, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::churn::Created;
use super::expectations::{Expected, What};
use super::repeats::fingerprint;
use super::{Acting, object_path};
use crate::framework::plan::{Action, Concurrency, Dependence, Plan, PlannedRequest, Precondition, Step, Work, key_of};
use crate::framework::{Failure, Failures, Verb};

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

#[derive(Default)]
pub(super) struct Applied {
    pub(super) expected: Vec<Expected>,
    pub(super) created: Vec<Created>,
    /// The sum of the successful writes' fingerprints.
    pub(super) fingerprints: Option<u64>,
    pub(super) failures: Failures,
    /// The first refusal for which the planner has named no Event.
    pub(super) unreported: Option<(Verb, Failure)>,
    /// The longest wait that a 429 has asked for.
    pub(super) retry_after: Option<Duration>,
    /// How many requests got such a 429.
    throttled: usize,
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

/// With a `pause`, every creation fails for that reason, and is not sent.
pub(super) async fn apply_plan(
    acting: &Acting,
    recorder: &EventRecorder,
    plan: Plan,
    pause: Option<&Failure>,
) -> Applied {
    for event in plan.events {
        recorder.record(event);
    }
    let permits = Semaphore::new(CONCURRENT_REQUESTS);
    let execution = Execution { acting, recorder, pause, permits, applied: Mutex::default() };
    execution.run_steps(plan.steps).await;
    execution.applied.into_inner()
}

/// A plan while it runs. Each method returns whether what it was given has succeeded.
struct Execution<'a> {
    acting: &'a Acting,
    recorder: &'a EventRecorder,
    pause: Option<&'a Failure>,
    /// One for each request in flight, however deeply the parts are nested.
    permits: Semaphore,
    applied: Mutex<Applied>,
}

impl Execution<'_> {
    fn run_steps(&self, steps: Vec<Step>) -> BoxFuture<'_, bool> {
        let run = async move {
            let mut is_intact = true;
            for Step { work, dependence } in steps {
                if !is_intact && dependence != Dependence::Independent {
                    continue;
                }
                let has_succeeded = match work {
                    Work::Request(request) => self.run_request(*request).await,
                    Work::Parts(parts, Concurrency::Together) => self.run_together(parts).await,
                    Work::Parts(parts, Concurrency::SlowStart) => self.run_in_growing_batches(parts).await,
                };
                if dependence == Dependence::Link {
                    is_intact = has_succeeded;
                }
            }
            is_intact
        };
        run.boxed()
    }

    /// Begins no further part once the server has asked to slow down.
    async fn run_together(&self, parts: Vec<Vec<Step>>) -> bool {
        let count = parts.len();
        let throttled = self.applied.lock().throttled;
        let begun = stream::iter(parts).take_while(|_| std::future::ready(self.applied.lock().throttled == throttled));
        let outcomes = begun.map(|steps| self.run_steps(steps)).buffer_unordered(CONCURRENT_REQUESTS);
        outcomes.filter(|has_succeeded| std::future::ready(*has_succeeded)).count().await == count
    }

    async fn run_in_growing_batches(&self, parts: Vec<Vec<Step>>) -> bool {
        let mut parts = parts.into_iter();
        let mut size = 1;
        while parts.len() > 0 {
            let batch = parts.by_ref().take(size).collect();
            if !self.run_together(batch).await {
                return false;
            }
            size *= 2;
        }
        true
    }

    async fn run_request(&self, mut planned: PlannedRequest) -> bool {
        let _permit = self.permits.acquire().await;
        follow_own_writes(&mut planned.action, &self.applied.lock().expected);
        let write = planned.action.write().map(|(verb, resource)| (verb, resource.clone()));
        let silent_verb = write.as_ref().filter(|_| planned.on_failure.is_none()).map(|(verb, _)| *verb);
        let created = Created::by(&planned.action);
        let fingerprint = fingerprint(&planned.action);
        let outcome = match (self.pause, &planned.action) {
            (Some(pause), Action::Create { .. }) => Err(Failed { failure: pause.clone(), retry_after: None }),
            _ => send_and_record(self.acting, self.recorder, planned).await,
        };

        let mut applied = self.applied.lock();
        match outcome {
            Ok(expected) => {
                applied.expected.extend(expected);
                applied.created.extend(created);
                applied.fingerprints = applied.fingerprints.into_iter().chain(fingerprint).reduce(u64::wrapping_add);
                true
            }
            Err(Failed { failure, retry_after }) => {
                if let Some(verb) = silent_verb.filter(|_| failure.is_refusal()) {
                    applied.unreported.get_or_insert_with(|| (verb, failure.clone()));
                }
                applied.failures.add(write, failure);
                applied.retry_after = applied.retry_after.max(retry_after);
                applied.throttled += usize::from(retry_after.is_some());
                false
            }
        }
    }
}

/// An object that the plan has patched, on the condition that it had not changed, is deleted at the revision of that patch.
fn follow_own_writes(action: &mut Action, written: &[Expected]) {
    let Action::Delete(deletion) = action else { return };
    let last = written.iter().rfind(|it| it.key == deletion.observed.key && it.resource == deletion.resource);
    if let Some(Expected { what: What::Revision(revision), .. }) = last {
        deletion.observed.resource_version = revision.to_string();
    }
}

async fn send_and_record(
    acting: &Acting,
    recorder: &EventRecorder,
    planned: PlannedRequest,
) -> Result<Option<Expected>, Failed> {
    let outcome = send(acting, planned.action).await;
    match (&outcome, planned.on_success, planned.on_failure) {
        (Ok(_), Some(event), _) => recorder.record(event),
        (Err(Failed { failure, .. }), ..) if failure.is_race() => {}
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use client::Key;
    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use crate::framework::caches::resources::PODS;

    fn patch(name: char) -> Action {
        Action::patch(PODS, Key::new("ns", name.to_string()), json!({}))
    }

    fn chain(names: &str) -> Plan {
        let mut plan = Plan::default();
        names.chars().for_each(|name| plan.request(patch(name)));
        plan
    }

    fn example() -> Plan {
        let mut plan = chain("a");
        plan.branch(chain("bc"));
        plan.independent(chain("de"));
        plan.together([chain("fg"), chain("h")]);
        plan.slow_start([chain("i"), chain("jk"), chain("l"), chain("m")]);
        plan.independent(patch('n'));
        plan.request(patch('o'));
        plan
    }

    /// The names that a server accepts, which refuses one.
    async fn apply(plan: Plan, refused: char) -> (String, Applied) {
        let accepted = Arc::new(Mutex::new(Vec::new()));
        let log = accepted.clone();
        let server = tower::service_fn(move |request: Request<Body>| {
            let name = request.uri().path().chars().last().unwrap();
            let code = if name == refused { 403 } else { 200 };
            log.lock().extend((name != refused).then_some(name));
            let body = Body::from(json!({"code": code, "reason": "Forbidden"}).to_string().into_bytes());
            std::future::ready(Ok::<_, Infallible>(http::Response::builder().status(code).body(body).unwrap()))
        });

        let acting = Acting::with_client(kube::Client::new(server, "default"));
        let applied = apply_plan(&acting, &EventRecorder::new("test", "host").0, plan, None).await;
        let mut accepted = accepted.lock().clone();
        accepted.sort_unstable();
        (String::from_iter(accepted), applied)
    }

    #[tokio::test]
    async fn a_refused_write_stops_only_those_that_need_it() {
        for (refused, expected) in [
            ('a', "den"),
            ('b', "adefghijklmno"),
            ('d', "abcfghijklmno"),
            ('f', "abcdehn"),
            ('i', "abcdefghn"),
            ('j', "abcdefghiln"),
            ('n', "abcdefghijklmo"),
        ] {
            let (accepted, applied) = apply(example(), refused).await;
            assert_eq!(accepted, expected, "{refused}");
            assert!(applied.failures.of(Verb::Update, &PODS).is_some());
            assert!(applied.failures.of(Verb::Create, &PODS).is_none());

            // The planners' tests rely on this model of the runtime.
            let modelled = example().despite(&format!("ns/{refused}")).replace("patch pods ns/", "");
            assert_eq!(modelled.replace(" {}\n", ""), expected);
        }
    }
}

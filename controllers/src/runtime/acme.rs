//! The loop that runs the ACME controller on the leader.
//!
//! An order takes minutes and talks to a CA, so it does not fit a pure `reconcile`. Each round of this loop instead
//!
//! 1. surveys the caches with [`survey`], which makes all decisions;
//! 2. starts the tasks that are due, which go on in the background;
//! 3. writes the AcmeCertificates that have changed, and the annotation and Events of each Ingress and Gateway;
//! 4. waits for a relevant change, the end of a task, or the time that the survey has named.
//!
//! # Guarantees
//!
//! - An order is stored and in the caches before the CA hears of it. If that fails, its namespace orders nothing for 30 seconds.
//! - Nothing is ordered or written for a namespace until the ledger of an earlier release has been migrated. The others go on.
//! - A namespace has one task at a time, and no two tasks have the same host. Only its task writes an AcmeCertificate meanwhile.
//! - Surveys take at most about a tenth of the time, and a cluster without certificates is not polled.
//!
//! # Assumptions
//!
//! The loop is dropped with its tasks when the leader changes, at any point, and the store then refuses its writes. It keeps
//! nothing that the next leader needs. That one starts with caches that show all earlier writes, and repeats an interrupted order
//! after a minute unless its certificate has reached the Secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ::ingress::acme::ANNOTATION;
use client::cache::{Change, Subscription};
use client::{Cache, EventRecorder, Key, Resource, panics};
use http::Method;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;

use self::tasks::Issuer;
use super::apply_plan::{delete, request};
use super::worker::log_span;
use super::{Acting, migration, object_path};
use crate::acme::requests::{Requester, can_request};
use crate::acme::{Options, Purpose, Survey, Task, WriteErrors, annotation, secret, survey};
use crate::framework::caches::resources::{
    ACME_CERTIFICATES, CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, HOST_CLAIMS, INGRESS_CLASSES, INGRESSES, NAMESPACES,
    SECRETS,
};
use crate::framework::caches::{Caches, Digest, mentions};
use crate::framework::plan::{Deletion, normal, warning};
use crate::ingress::challenges;
use crate::migration::{ACME, ACME_LEDGERS, acme_ledger};

mod authority;
mod store;
mod tasks;
mod transport;

/// The source that its Events name.
pub(super) const COMPONENT: &str = "acme-controller";
const TASKS_MAX: usize = 4;
/// The pause between two surveys is at least this, and at least [`PAUSE_FACTOR`] times as long as the last one took.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_FACTOR: u32 = 10;
/// The wait after a ledger could not be written, and after a panic.
const RETRY_SECONDS: i64 = 30;
const UNMIGRATED: &str = "this namespace's ACME state of an earlier release cannot be migrated: have its quotas and \
                          webhooks admit AcmeCertificates; the leader's log has the error";

/// The subscriptions that wake the loop.
#[derive(Default)]
struct Watches {
    changed: Arc<Notify>,
    subscriptions: BTreeMap<Resource, (Cache<Digest>, Subscription)>,
}

impl Watches {
    fn watch(&mut self, caches: &Caches, resource: Resource, concerns: fn(&Change<Digest>) -> bool) {
        let changed = self.changed.clone();
        self.subscriptions.entry(resource).or_insert_with_key(|resource| {
            let cache = caches.of(resource);
            let subscription = cache.subscribe(move |change| {
                if concerns(change) {
                    changed.notify_one();
                }
            });
            (cache, subscription)
        });
    }
}

fn concerns_requester(change: &Change<Digest>) -> bool {
    change.before.iter().chain(&change.after).any(|entry| mentions(entry, ANNOTATION))
}

fn concerns_secret(change: &Change<Digest>) -> bool {
    let mut both = change.before.iter().chain(&change.after);
    change.after.is_none() || both.any(|entry| entry.object.header().label(secret::LABEL).is_some())
}

/// The tasks that run. Each returns its Secret, and whether its ledger could be written.
#[derive(Default)]
struct Running {
    tasks: JoinSet<(Key, Result<(), String>)>,
    /// The hosts of each task, by its Secret.
    hosts: BTreeMap<Key, BTreeSet<String>>,
}

impl Running {
    /// No two orders have the same host at once: the CA could give them one authorization, which either might fulfil.
    fn start(&mut self, issuer: &Arc<Issuer>, task: Task) {
        let secret = task.secret.clone();
        let is_busy = self.hosts.keys().any(|other| other.namespace == secret.namespace);
        let overlaps = self.hosts.values().flatten().any(|host| task.hosts.contains_key(host));
        if self.hosts.len() < TASKS_MAX && !is_busy && !overlaps {
            self.hosts.insert(secret.clone(), task.hosts.keys().cloned().collect());
            let issuer = issuer.clone();
            let span = log_span(ACME, &ACME_CERTIFICATES, &secret);
            self.tasks.spawn(async move {
                let written = panics::catch_async(issuer.carry_out(task)).instrument(span).await;
                (secret, written.unwrap_or_else(|| Err(panics::explanation(COMPONENT))))
            });
        }
    }
}

/// Works until a task breaks.
pub(super) async fn run(acting: Arc<Acting>, options: Option<Options>, recorder: EventRecorder) {
    let caches = &acting.caches;
    for resource in [CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, INGRESS_CLASSES, INGRESSES, NAMESPACES, SECRETS] {
        caches.of(&resource).synced().await;
    }
    let mut watches = Watches::default();
    for resource in [ACME_CERTIFICATES, HOST_CLAIMS] {
        caches.of(&resource).synced().await;
        watches.watch(caches, resource, |_| true);
    }
    // The challenges of the last leader's orders are void.
    if let Some(void) = caches.get(&CONFIG_MAPS, &challenges::key()) {
        let deletion = Deletion::new(CONFIG_MAPS, &*void.object, "its orders have ended with the last leader");
        delete::one(&acting, &deletion).await.ok();
    }
    migration::advance(&ACME_LEDGERS, &acting, &recorder).await;
    let issuer = options.map(|options| Arc::new(Issuer::new(acting.clone(), options, recorder.clone())));
    let (mut running, mut errors) = (Running::default(), WriteErrors::new());
    let mut grown = caches.grown();
    loop {
        update_errors(&acting, &recorder, &mut errors).await;
        grown.mark_unchanged();
        watches.subscriptions.retain(|resource, (cache, _)| cache.is_same(&caches.of(resource)));
        for (resource, _) in caches.all().into_iter().filter(|(resource, _)| can_request(resource)) {
            watches.watch(caches, resource, concerns_requester);
        }
        let (began, now) = (Instant::now(), acting.clock.now().as_second());
        let options = issuer.as_ref().map(|issuer| &issuer.options);
        let Survey { requesters, tasks, writes, next } = panics::catch(|| survey(caches, options, &errors, now))
            .unwrap_or_else(|| Survey { next: Some(now + RETRY_SECONDS), ..Survey::default() });
        let pause = PAUSE.max(began.elapsed() * PAUSE_FACTOR);
        if let Some(issuer) = issuer.as_ref().filter(|_| next.is_some()) {
            // What changed since the survey was not heard of.
            if !watches.subscriptions.contains_key(&SECRETS) {
                watches.changed.notify_one();
            }
            watches.watch(caches, SECRETS, concerns_secret);
            without_unmigrated_hosts(caches, tasks).into_iter().for_each(|task| running.start(issuer, task));
        }
        store::apply(&acting, writes, |secret| running.hosts.contains_key(secret)).await;
        for requester in &requesters {
            report(&acting, &recorder, requester).await;
        }
        let wait = Duration::from_secs(next.map_or(0, |next| (next - now).max(1).unsigned_abs()));
        tokio::select! {
            biased;
            Some(ended) = running.tasks.join_next() => {
                let Ok((secret, written)) = ended else {
                    tracing::error!(controller = COMPONENT, "a task failed");
                    return;
                };
                running.hosts.remove(&secret);
                if let Err(why) = written {
                    let retry_at = acting.clock.now().as_second() + RETRY_SECONDS;
                    errors.insert(secret.namespace.to_string(), (retry_at, why));
                }
            }
            () = watches.changed.notified() => {}
            Ok(()) = grown.changed() => {}
            () = sleep(wait), if next.is_some() => {}
        }
        sleep(pause).await;
    }
}

/// Drops the errors that have expired, and gives one to each namespace whose old ledger still cannot be migrated.
async fn update_errors(acting: &Acting, recorder: &EventRecorder, errors: &mut WriteErrors) {
    let now = acting.clock.now().as_second();
    errors.retain(|_, (until, _)| *until > now);
    if acme_ledger::namespaces(&acting.caches).iter().all(|namespace| errors.contains_key(namespace)) {
        return;
    }

    migration::advance(&ACME_LEDGERS, acting, recorder).await;
    let retry_at = acting.clock.now().as_second() + RETRY_SECONDS;
    for namespace in acme_ledger::namespaces(&acting.caches) {
        errors.insert(namespace, (retry_at, UNMIGRATED.to_owned()));
    }
}

/// A survey does not see who has the certificate of a host in an old ledger, so no other namespace may begin to get one.
fn without_unmigrated_hosts(caches: &Caches, mut tasks: Vec<Task>) -> Vec<Task> {
    let certified = acme_ledger::certified_hosts(caches);
    tasks.retain(|task| task.purpose != Purpose::New || task.hosts.keys().all(|host| !certified.contains(host)));
    tasks
}

/// Writes a requester's notices to its annotation, and records an Event for each that is new.
async fn report(acting: &Acting, recorder: &EventRecorder, requester: &Requester) {
    let Requester { resource, metadata, notices, .. } = requester;
    let lines = Vec::from_iter(notices.0.iter().map(|(reason, message)| annotation::line(reason.as_str(), message)));
    let Some(patch) = annotation::patch(metadata, &lines) else { return };
    let key = Key::new(metadata.namespace.as_str(), metadata.name.as_str());
    let path = object_path(resource, &key, "");
    let span = log_span(ACME, resource, &key);
    let written = request(&acting.client, Method::PATCH, &path, Some(&patch)).instrument(span.clone()).await;
    // The object has changed, which brings another survey.
    if matches!(&written, Err(kube::Error::Api(status)) if [404, 409].contains(&status.code)) {
        return;
    }

    let _entered = span.enter();
    let about = requester.reference();
    for ((reason, message), _) in notices.0.iter().zip(&lines).filter(|(_, line)| !annotation::has_line(metadata, line))
    {
        let name = reason.as_str();
        let message = annotation::one_line(message);
        recorder.record(if reason.is_failure() {
            warning(&about, name, message)
        } else {
            normal(&about, name, message)
        });
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use kube::client::Body;
    use serde_json::json;

    use super::*;
    use crate::acme::ledger::Write;
    use crate::testing::see;

    /// With a server that refuses every request.
    fn refused() -> Acting {
        let server = tower::service_fn(|_: http::Request<Body>| {
            let body = Body::from(json!({"code": 403, "reason": "Forbidden"}).to_string().into_bytes());
            std::future::ready(Ok::<_, Infallible>(http::Response::builder().status(403).body(body).unwrap()))
        });
        Acting::with_client(kube::Client::new(server, "default"))
    }

    #[tokio::test]
    async fn a_log_line_names_its_certificate() {
        let logs = ::testing::logs::Logs::capture("warn");
        store::apply(&refused(), vec![Write::Delete(Key::new("a", "shop"), None)], |_| false).await;

        let resource = ACME_CERTIFICATES.to_string();
        let span = json!({"name": "reconcile", "controller": "acme", "resource": resource, "object": "a/shop"});
        assert_eq!(logs.spans_of("the state of an ACME certificate cannot be written"), Some(json!([span])));
    }

    #[tokio::test]
    async fn a_refused_migration_holds_back_only_its_namespace() {
        let acting = refused();
        for name in ["a", "b"] {
            see(&acting.caches, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        }
        let metadata = json!({"namespace": "kube-system", "name": "kontiki-acme-a"});
        let data = json!({"ledger.json": json!({"format": 8}).to_string()});
        see(&acting.caches, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}));

        let mut errors = WriteErrors::new();
        let (recorder, _writer) = EventRecorder::new("test", "host");
        let update = update_errors(&acting, &recorder, &mut errors);
        tokio::time::timeout(Duration::from_secs(60), update).await.unwrap();
        assert_eq!(Vec::from_iter(errors.into_keys()), ["a"]);
    }
}

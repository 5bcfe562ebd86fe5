//! The loop around the ACME controller: surveys the cluster, starts the tasks that are due, and writes the status lines.
//!
//! It sleeps until an object has the annotation. A change of leader ends its tasks; what the next one needs is in the ledgers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ::ingress::acme::{ANNOTATION, PENDING, SKIPPED, STATUS};
use ::ingress::translate::ingress::RECORD;
use client::cache::{Change, Subscription};
use client::{Cache, EventRecorder, Key, Resource, panics};
use http::Method;
use serde_json::json;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::tasks::Issuer;
use super::apply_plan::request;
use super::{Acting, object_path};
use crate::acme::applicants::{Applicant, can_apply};
use crate::acme::{Options, Survey, Task, Troubles, secret, survey};
use crate::framework::caches::resources::{
    CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, INGRESS_CLASSES, INGRESSES, NAMESPACES, SECRETS,
};
use crate::framework::caches::{Caches, Digest, mentions};
use crate::framework::plan::{normal, warning};
use crate::ingress::challenges;
use crate::meta::at_revision;

mod authority;
mod tasks;
mod transport;

/// The source that its Events name.
pub(super) const COMPONENT: &str = "acme-controller";
const TASKS_MAX: usize = 4;
/// Between two surveys, at least this and [`REST_FACTOR`] times as long as the last one took.
const REST: Duration = Duration::from_millis(200);
const REST_FACTOR: u32 = 10;
/// After a ledger could not be written, and after a panic.
const TROUBLE_SECONDS: i64 = 30;

/// What wakes the loop.
#[derive(Default)]
struct Alarm {
    rung: Arc<Notify>,
    subscriptions: BTreeMap<Resource, (Cache<Digest>, Subscription)>,
}

impl Alarm {
    fn watch(&mut self, caches: &Caches, resource: Resource, concerns: fn(&Change<Digest>) -> bool) {
        let rung = self.rung.clone();
        self.subscriptions.entry(resource).or_insert_with_key(|resource| {
            let cache = caches.of(resource);
            let subscription = cache.subscribe(move |change| {
                if concerns(change) {
                    rung.notify_one();
                }
            });
            (cache, subscription)
        });
    }
}

fn concerns_applicant(change: &Change<Digest>) -> bool {
    change.before.iter().chain(&change.after).any(|entry| mentions(entry, ANNOTATION))
}

fn concerns_secret(change: &Change<Digest>) -> bool {
    let mut both = change.before.iter().chain(&change.after);
    change.after.is_none() || both.any(|entry| entry.object.header().label(secret::LABEL).is_some())
}

fn concerns_config_map(change: &Change<Digest>) -> bool {
    &*change.key.name == RECORD || change.key.name.starts_with("kontiki-acme-")
}

/// The tasks that run. Each returns its namespace, and whether its ledger could be written.
#[derive(Default)]
struct Running {
    tasks: JoinSet<(String, Result<(), String>)>,
    /// Their hosts, by namespace.
    hosts: BTreeMap<String, BTreeSet<String>>,
}

impl Running {
    /// No two orders have the same host at once: the CA could give them one authorization, which either might fulfil.
    fn start(&mut self, issuer: &Arc<Issuer>, task: Task) {
        let namespace = task.secret.namespace.to_string();
        let overlaps = self.hosts.values().flatten().any(|host| task.hosts.contains_key(host));
        if self.hosts.len() < TASKS_MAX && !self.hosts.contains_key(&namespace) && !overlaps {
            self.hosts.insert(namespace.clone(), task.hosts.keys().cloned().collect());
            let issuer = issuer.clone();
            self.tasks.spawn(async move {
                let written = panics::catch_async(issuer.carry_out(task)).await;
                (namespace, written.unwrap_or_else(|| Err(panics::explanation(COMPONENT))))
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
    // The challenges of the last leader's orders.
    if caches.get(&CONFIG_MAPS, &challenges::key()).is_some() {
        request(&acting.client, Method::DELETE, &object_path(&CONFIG_MAPS, &challenges::key(), ""), None).await.ok();
    }
    let issuer = options.map(|options| Arc::new(Issuer::new(acting.clone(), options, recorder.clone())));
    let (mut alarm, mut running, mut troubles) = (Alarm::default(), Running::default(), Troubles::new());
    let mut grown = caches.grown();
    loop {
        grown.mark_unchanged();
        alarm.subscriptions.retain(|resource, (cache, _)| cache.is_same(&caches.of(resource)));
        for (resource, _) in caches.all().into_iter().filter(|(resource, _)| can_apply(resource)) {
            alarm.watch(caches, resource, concerns_applicant);
        }
        let (began, now) = (Instant::now(), acting.surroundings.now().as_second());
        troubles.retain(|_, (until, _)| *until > now);
        let options = issuer.as_ref().map(|issuer| &issuer.options);
        let Survey { applicants, tasks, next } = panics::catch(|| survey(caches, options, &troubles, now))
            .unwrap_or_else(|| Survey { next: Some(now + TROUBLE_SECONDS), ..Survey::default() });
        let rest = REST.max(began.elapsed() * REST_FACTOR);
        if let Some(issuer) = issuer.as_ref().filter(|_| next.is_some()) {
            // What changed since the survey was not heard of.
            if !alarm.subscriptions.contains_key(&SECRETS) {
                alarm.rung.notify_one();
            }
            alarm.watch(caches, SECRETS, concerns_secret);
            alarm.watch(caches, CONFIG_MAPS, concerns_config_map);
            tasks.into_iter().for_each(|task| running.start(issuer, task));
        }
        for applicant in &applicants {
            report(&acting, &recorder, applicant).await;
        }
        let wait = Duration::from_secs(next.map_or(0, |next| (next - now).max(1).unsigned_abs()));
        tokio::select! {
            biased;
            Some(ended) = running.tasks.join_next() => {
                let Ok((namespace, written)) = ended else {
                    tracing::error!(controller = COMPONENT, "a task failed");
                    return;
                };
                running.hosts.remove(&namespace);
                if let Err(why) = written {
                    troubles.insert(namespace, (acting.surroundings.now().as_second() + TROUBLE_SECONDS, why));
                }
            }
            () = alarm.rung.notified() => {}
            Ok(()) = grown.changed() => {}
            () = sleep(wait), if next.is_some() => {}
        }
        sleep(rest).await;
    }
}

/// Writes an object's status, and an Event for each line that is new.
async fn report(acting: &Acting, recorder: &EventRecorder, applicant: &Applicant) {
    let Applicant { resource, metadata, lines, .. } = applicant;
    let (old, new) = (metadata.annotations.get(STATUS), Some(lines.join("\n")).filter(|text| !text.is_empty()));
    if old == new.as_ref() {
        return;
    }
    let patch = at_revision(json!({"metadata": {"annotations": {STATUS: new}}}), metadata.resource_version.as_deref());
    let path = object_path(resource, &Key::new(metadata.namespace.as_str(), metadata.name.as_str()), "");
    let written = request(&acting.client, Method::PATCH, &path, Some(&patch)).await;
    // The object has changed, which brings another survey.
    if matches!(&written, Err(kube::Error::Api(status)) if [404, 409].contains(&status.code)) {
        return;
    }
    let about = applicant.reference();
    for line in lines.iter().filter(|line| old.is_none_or(|old| old.lines().all(|known| known != line.as_str()))) {
        let Some((reason, message)) = line.split_once(": ") else { continue };
        let is_harmless = [PENDING, SKIPPED].contains(&reason);
        recorder.record(if is_harmless { normal(&about, reason, message) } else { warning(&about, reason, message) });
    }
}

//! The Helm controller: installs, upgrades and uninstalls the HelmCharts of k3s' API, by running Helm in a Job.
//!
//! A chart has one Job at a time. It bears a hash of all inputs, and stays as the record of the outcome. Its account has rights
//! only until it has finished, so each attempt is a Job of its own. The chart's namespace alone decides which rights.

use std::time::Duration;

use client::built_in::Component;
use client::{Key, Resource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::framework::caches::resources::{
    CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, ENDPOINT_SLICES, JOBS, NAMESPACES, NODES, PODS, ROLE_BINDINGS, SECRETS,
    SERVICE_ACCOUNTS,
};
use crate::framework::caches::{Cached, Caches, decode_as, mentions};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal, warning};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch};
use crate::meta;

mod definitions;
mod job;
mod parts;
mod retries;
mod run;
mod status;

pub use crate::framework::options::helm::Options;
use k8s_openapi::api::core::v1::ObjectReference;
use parts::{BINDING_PREFIX, CHART_LABEL, Parts, Progress};
use run::{Operation, Run};
use status::State;

/// The job image of k3s, which has Helm 4.1.
pub const DEFAULT_IMAGE: &str = "docker.io/rancher/klipper-helm:v0.13.3-build20260727";

const GROUP: &str = "helm.cattle.io";
const CHARTS: Resource = Resource::new(GROUP, "v1", "helmcharts");
const CONFIGS: Resource = Resource::new(GROUP, "v1", "helmchartconfigs");
const CLUSTER_ROLE_BINDINGS: Resource = Resource::new("rbac.authorization.k8s.io", "v1", "clusterrolebindings");
/// By these two annotations, k3s' controllers share charts with others.
const MANAGED_BY: &str = "helmcharts.cattle.io/managed-by";
const UNMANAGED: &str = "helmcharts.helm.cattle.io/unmanaged";
const MANAGER: &str = "kontiki";
/// Where Helm keeps the release, as `NAMESPACE/DRIVER`.
const RELEASE: &str = "kontiki.io/helm-release";
const FINALIZER: &str = "kontiki.io/helm-uninstall";
const DISCOVERY_WAIT: Duration = Duration::from_millis(500);
/// Not every cause of a refusal is watched.
const RECHECK: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "helm",
    component: "helm-controller",
    workers: 1,
    watches: &[
        Watch { resource: None, keys: of_discovered },
        Watch::of(CUSTOM_RESOURCE_DEFINITIONS, of_definition),
        Watch::of(NAMESPACES, of_namespace),
        Watch::of(SECRETS, of_secret),
        // Only so that their cache is filled before a chart is refused for lack of one.
        Watch::of(CONFIG_MAPS, |_, _| {}),
        // The same, before a Job is placed.
        Watch::of(NODES, |_, _| {}),
        Watch::of(ENDPOINT_SLICES, |_, _| {}),
        Watch::of(JOBS, of_part),
        Watch::of(PODS, of_part),
        Watch::of(SERVICE_ACCOUNTS, of_part),
        Watch::of(ROLE_BINDINGS, of_part),
    ],
    reconcile: |context, item| Some(reconcile(context, item)),
};

/// The resources that get their caches from discovery.
fn of_discovered(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.resource.group == GROUP {
        wake.key(CHARTS, occurrence.key.clone());
    } else if let Some((namespace, name)) =
        occurrence.key.name.strip_prefix(BINDING_PREFIX).and_then(|rest| rest.split_once(':'))
    {
        wake.key(CHARTS, Key::new(namespace, name));
    }
}

fn of_definition(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.key.name.ends_with(GROUP) {
        wake.named(CUSTOM_RESOURCE_DEFINITIONS, GROUP);
    }
}

fn of_namespace(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    // It always exists, so every new leader comes by here.
    if &*occurrence.key.name == "kube-system" {
        wake.named(CUSTOM_RESOURCE_DEFINITIONS, GROUP);
    }
    if occurrence.after.is_some_and(|namespace| namespace.object.header().deleting) {
        wake.all(CHARTS, occurrence.caches.of(&CHARTS).in_namespace(&occurrence.key.name));
    }
}

fn of_secret(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    of_part(occurrence, wake);
    for resource in [CHARTS, CONFIGS] {
        for entry in occurrence.caches.of(&resource).in_namespace(&occurrence.key.namespace) {
            if mentions(&entry, &format!("\"{}\"", occurrence.key.name)) {
                wake.key(CHARTS, Key::of(&entry.object));
            }
        }
    }
}

fn of_part(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for name in occurrence.both().filter_map(|entry| entry.object.header().label(CHART_LABEL)) {
        wake.key(CHARTS, Key::new(occurrence.key.namespace.clone(), name));
    }
}

/// A HelmChart or a HelmChartConfig.
#[derive(Deserialize)]
struct Chart {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: Value,
}

impl Chart {
    fn key(&self) -> Key {
        meta::key(&self.metadata)
    }

    /// What Events about a HelmChart refer to.
    fn about(&self) -> ObjectReference {
        meta::reference_as(&CHARTS.api_version(), "HelmChart", &self.metadata)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    fn has_finalizer(&self) -> bool {
        self.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER)
    }

    /// Marks it as this controller's, with the place of its release; or, without one, removes the marks.
    fn mark(&self, release: Option<&str>) -> PlannedRequest {
        let others = self.metadata.finalizers.iter().flatten().map(String::as_str).filter(|it| *it != FINALIZER);
        let finalizers: Vec<&str> = others.chain(release.map(|_| FINALIZER)).collect();
        let manager = release.map(|_| MANAGER).or(self.annotation(MANAGED_BY).filter(|it| *it != MANAGER));
        let annotations = json!({MANAGED_BY: manager, RELEASE: release, retries::ANNOTATION: null});
        let metadata = json!({"finalizers": finalizers, "annotations": annotations});
        let patch = meta::at_revision(json!({"metadata": metadata}), self.metadata.resource_version.as_deref());
        Action::patch(CHARTS, self.key(), patch).into()
    }
}

/// Whether an object that the caches lack does not exist.
fn is_complete(caches: &Caches) -> bool {
    let is_known =
        |resource: &Resource| caches.of(resource).has_synced() || definitions::find(caches, resource).is_none();
    is_known(&CHARTS) && is_known(&CONFIGS) && caches.of(&CLUSTER_ROLE_BINDINGS).has_synced()
}

/// Whether the release is to be left as it is. No Job can start in a namespace that is being deleted.
fn is_left_alone(caches: &Caches, chart: &Chart) -> bool {
    let namespace = caches.named(&NAMESPACES, chart.key().namespace);
    caches.is_disabled(Component::Helm)
        || chart.annotation(UNMANAGED).is_some()
        || chart.annotation(MANAGED_BY).is_some_and(|manager| manager != MANAGER)
        || (chart.is_deleted() && !chart.has_finalizer())
        || namespace.into_iter().chain(definitions::find(caches, &CHARTS)).any(|it| it.object.header().deleting)
}

fn reconcile(context: &Context<'_>, item: &Item) -> Plan {
    let (caches, mut plan) = (context.caches, Plan::default());
    let Some(options) = &caches.options().helm else { return plan };
    if item.resource == CUSTOM_RESOURCE_DEFINITIONS {
        return definitions::create_missing(caches);
    }
    if !is_complete(caches) {
        plan.wake(DISCOVERY_WAIT);
        return plan;
    }
    let parts = Parts::new(caches, options, &item.key);
    let Some(entry) = caches.get(&CHARTS, &item.key) else {
        plan = parts.removal();
        if !caches.is_disabled(Component::Helm)
            && let Some(config) = caches.typed_as::<Chart>(&CONFIGS, &item.key)
        {
            status::report_unused(&mut plan, &config, context.now);
        }
        return plan;
    };
    let Some(chart) = decode_as::<Chart>(&CHARTS, &entry) else { return plan };
    if is_left_alone(caches, &chart) {
        plan = parts.removal();
        if chart.has_finalizer() {
            plan.request(chart.mark(None));
        }
        return plan;
    }
    let state = match parts.check_names().and_then(|()| Run::of(caches, &chart)) {
        Ok(run) => advance(context, &mut plan, &chart, &parts, &run),
        Err(refusal) => {
            if !parts.has_running_job() {
                plan.branch(parts.withdrawal());
            }
            plan.wake(RECHECK);
            Some(State::Failed(status::REFUSED, refusal))
        }
    };
    if let Some(state) = state {
        status::report(&mut plan, &chart, &parts, &state);
    }
    plan
}

/// Plans the next step. `None` if that changes the chart itself, which wakes it again.
fn advance(context: &Context<'_>, plan: &mut Plan, chart: &Chart, parts: &Parts<'_>, run: &Run) -> Option<State> {
    let is_marked =
        chart.has_finalizer() && chart.annotation(MANAGED_BY).is_some() && chart.annotation(RELEASE).is_some();
    if !is_marked {
        let mark = chart.mark(Some(&format!("{}/{}", run.namespace, run.driver)));
        return status::attempt(context, plan, mark.into());
    }
    let retry = retries::of_chart(chart, run);
    // Between two attempts, the chart keeps the message of the last.
    let between =
        || status::known_failure(chart).filter(|_| retry > 0).map(|it| State::Failed(status::HELM_FAILED, it));
    let mut writes = Plan::default();
    if parts.stop_other_jobs(&mut writes, run, retry) {
        return Some(status::attempt(context, plan, writes).or_else(between).unwrap_or(State::Running));
    }
    let Some(job) = parts.job(run.operation) else {
        parts.provide(&mut writes, run);
        let create = PlannedRequest::from(Action::Create { resource: JOBS, body: job::manifest(parts, run, retry) });
        writes.request(if parts.is_kept_from_masters() {
            let about = chart.about();
            let message = "Any worker may run Helm as cluster-admin, since all nodes of the control plane have a taint of \
                           yours: remove it from one, or give the control plane's label to a worker that you trust";
            create.say(warning(&about, "RunsOnWorker", message))
        } else {
            create
        });
        return Some(status::attempt(context, plan, writes).or_else(between).unwrap_or(State::Running));
    };
    match Progress::of(&job) {
        Progress::Running => {
            parts.provide(&mut writes, run);
            let failure = status::failure(context.caches, chart, parts, run, &job);
            let state = failure.map_or(State::Running, |(reason, message)| State::Failed(reason, message));
            Some(status::attempt(context, plan, writes).unwrap_or(state))
        }
        Progress::Failed => {
            plan.branch(parts.withdrawal());
            Some(after_failure(context, plan, chart, parts, run, &job))
        }
        Progress::Complete if run.operation == Operation::Delete => {
            let about = chart.about();
            plan.together([parts.withdrawal()]);
            plan.request(chart.mark(None).say(normal(&about, "Uninstalled", "Helm has uninstalled the release")));
            None
        }
        Progress::Complete => {
            plan.branch(parts.withdrawal());
            retries::record(plan, chart, run, None);
            Some(State::Installed)
        }
    }
}

/// Plans the next attempt, unless the chart has used up its `backOffLimit`.
fn after_failure(
    context: &Context<'_>,
    plan: &mut Plan,
    chart: &Chart,
    parts: &Parts<'_>,
    run: &Run,
    job: &Cached,
) -> State {
    let message = status::failure(context.caches, chart, parts, run, job).map(|(_, message)| message);
    let message = message.unwrap_or_else(|| "the Job has failed".to_owned());
    let Some((retry, wait)) = retries::next(&job.decode().unwrap_or_default(), run.spec.back_off_limit, context.now)
    else {
        retries::record(plan, chart, run, None);
        return State::Failed(status::JOB_FAILED, message);
    };
    if wait.is_zero() {
        retries::record(plan, chart, run, Some(retry));
    } else {
        plan.wake(wait);
    }
    State::Failed(status::HELM_FAILED, message)
}

#[cfg(test)]
mod tests;

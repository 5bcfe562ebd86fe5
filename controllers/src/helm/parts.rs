//! The objects that run Helm for one chart: Jobs, the Secret with their files, an account and its binding.
//!
//! They are known by labels and have no owner. A ClusterRoleBinding cannot have this one, and a deletion in the foreground would
//! take the uninstalling Job with it.

use apimachinery::view::batch::v1::Job;
use apimachinery::view::{self, Unstructured, View as _};
use client::built_in::Component;
use client::{Key, Resource, control_plane};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::{Map, Value, json};

use super::run::{Operation, Run};
use super::{CLUSTER_ROLE_BINDINGS, MANAGER, Options, retries};
use crate::framework::caches::resources::{JOBS, NODES, ROLE_BINDINGS, SECRETS, SERVICE_ACCOUNTS};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Deletion, Plan, Propagation};

/// Its value is the chart's name, as in k3s.
pub(super) const CHART_LABEL: &str = "helmcharts.helm.cattle.io/chart";
const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// The chart's namespace, a colon and its name follow.
pub(super) const BINDING_PREFIX: &str = "kontiki:helm:";
const HASH: &str = "kontiki.io/helm-inputs";
/// The Job's own field will not do, since a webhook may rewrite it.
const IMAGE: &str = "kontiki.io/helm-image";
const OPERATIONS: [Operation; 2] = [Operation::Install, Operation::Delete];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    Complete,
    Failed,
}

impl Progress {
    pub(super) fn of(job: &Cached) -> Self {
        let job: Value = job.decode().unwrap_or_default();
        let conditions = Job::of(&job).status().conditions();
        let is = |kind: &str| conditions.iter().any(|it| it.type_() == kind && it.status() == "True");
        match (is("Complete"), is("Failed")) {
            (true, _) => Self::Complete,
            (_, true) => Self::Failed,
            _ => Self::Running,
        }
    }
}

fn has_annotation(entry: &Cached, key: &str, value: &str) -> bool {
    entry.decode::<Value>().is_ok_and(|object| view::metadata(&object).annotations().get(key) == Some(value))
}

/// The key of a file in the Secret. A node whose copy of the Secret is old finds no such key, and waits.
pub(super) fn file_key(run: &Run, file: &str) -> String {
    format!("{}-{file}", run.hash())
}

/// Where an object is.
type Place = (Resource, Key);

/// The objects of one chart, which need not exist any more.
pub(super) struct Parts<'a> {
    caches: &'a Caches,
    options: &'a Options,
    chart: &'a Key,
}

impl<'a> Parts<'a> {
    pub(super) fn new(caches: &'a Caches, options: &'a Options, chart: &'a Key) -> Self {
        Self { caches, options, chart }
    }

    pub(super) fn is_admin(&self) -> bool {
        self.options.admin_namespaces.iter().any(|it| it == "*" || **it == *self.chart.namespace)
    }

    /// A node can get the token of each of its pods, so an administrator's goes to no worker if a master can have it.
    pub(super) fn stays_on_masters(&self) -> bool {
        let takes_jobs = |node: &Cached| {
            node.object.header().label(control_plane::LABEL).is_some()
                && node.decode().is_ok_and(|node| control_plane::takes_jobs(&node))
        };
        self.is_admin() && self.caches.of(&NODES).list().iter().any(takes_jobs)
    }

    /// Whether only taints send an administrator's token to a worker.
    pub(super) fn is_kept_from_masters(&self) -> bool {
        let is_master = |node: &Cached| node.object.header().label(control_plane::LABEL).is_some();
        self.is_admin() && !self.stays_on_masters() && self.caches.of(&NODES).list().iter().any(is_master)
    }

    /// Without the built-in service proxy, the variables that lead Helm straight to a master. Each attempt takes the next one.
    pub(super) fn api_variables(&self, retry: u32) -> Option<[(&'static str, String); 2]> {
        let key = self.caches.is_disabled(Component::ServiceProxy).then(|| Key::new("default", "kubernetes"))?;
        let slice: EndpointSlice = self.caches.typed(&key)?;
        let host = slice.endpoints.iter().flatten().flat_map(|it| &it.addresses).cycle().nth(retry as usize)?;
        let port = slice.ports?.first()?.port?;
        Some([("KUBERNETES_SERVICE_HOST", host.clone()), ("KUBERNETES_SERVICE_PORT", port.to_string())])
    }

    pub(super) fn image(&self, run: &Run) -> String {
        let own = run.spec.job_image.trim();
        if own.is_empty() { self.options.job_image.clone() } else { own.to_owned() }
    }

    fn place(&self, resource: Resource, prefix: &str) -> Place {
        (resource, Key::new(self.chart.namespace.clone(), format!("{prefix}{}", self.chart.name)))
    }

    pub(super) fn job_place(&self, operation: Operation) -> Place {
        self.place(JOBS, &format!("helm-{}-", operation.name()))
    }

    pub(super) fn secret(&self) -> Place {
        self.place(SECRETS, "chart-values-")
    }

    pub(super) fn account(&self) -> Place {
        self.place(SERVICE_ACCOUNTS, "helm-")
    }

    fn binding(&self, is_admin: bool) -> Place {
        let (resource, key) = self.place(ROLE_BINDINGS, &format!("{BINDING_PREFIX}{}:", self.chart.namespace));
        if is_admin { (CLUSTER_ROLE_BINDINGS, Key::new("", key.name)) } else { (resource, key) }
    }

    fn exists(&self, (resource, key): &Place) -> bool {
        self.caches.get(resource, key).is_some()
    }

    /// The object, if this controller made it for this chart.
    fn own(&self, (resource, key): &Place) -> Option<Cached> {
        self.caches.get(resource, key).filter(|entry| {
            let header = entry.object.header();
            header.label(MANAGED_BY_LABEL) == Some(MANAGER) && header.label(CHART_LABEL) == Some(&*self.chart.name)
        })
    }

    pub(super) fn job(&self, operation: Operation) -> Option<Cached> {
        self.own(&self.job_place(operation))
    }

    pub(super) fn has_running_job(&self) -> bool {
        let mut jobs = OPERATIONS.into_iter().filter_map(|operation| self.job(operation));
        jobs.any(|job| Progress::of(&job) == Progress::Running)
    }

    /// An error if another's object has one of the names. An account may be another's: it can bring image pull secrets.
    pub(super) fn check_names(&self) -> Result<(), String> {
        let jobs = OPERATIONS.map(|operation| self.job_place(operation));
        let mut places = jobs.into_iter().chain([self.secret(), self.binding(self.is_admin())]);
        match places.find(|place| self.exists(place) && self.own(place).is_none()) {
            Some((resource, key)) => Err(format!("{resource} {key} was not made for this chart: delete it")),
            None => Ok(()),
        }
    }

    pub(super) fn labels(&self) -> Value {
        json!({MANAGED_BY_LABEL: MANAGER, CHART_LABEL: &*self.chart.name})
    }

    /// Completes an object with its type and metadata.
    pub(super) fn object(&self, (resource, key): &Place, kind: &str, run: &Run, mut fields: Value) -> Value {
        let mut object = Unstructured::edit(&mut fields);
        object.api_version().set_json(resource.api_version());
        object.kind().set_json(kind);
        object.metadata().set_json(json!({
            "namespace": &*key.namespace, "name": &*key.name, "labels": self.labels(),
            "annotations": {HASH: run.hash(), IMAGE: self.image(run)},
        }));
        fields
    }

    fn create(&self, plan: &mut Plan, place: Place, kind: &str, run: &Run, fields: Value) {
        let body = self.object(&place, kind, run, fields);
        plan.request(Action::Create { resource: place.0, body });
    }

    /// A Job goes after its pods, so that two runs never overlap.
    fn deletion(&self, place: Place) -> Option<Deletion> {
        let entry = self.own(&place).filter(|entry| !entry.object.header().deleting)?;
        let propagation = if place.0 == JOBS { Propagation::Foreground } else { Propagation::Background };
        let reason = format!("HelmChart {} does not need it", self.chart);
        Some(Deletion::new(place.0, &*entry.object, reason).with_propagation(propagation))
    }

    /// Deletes the Jobs that are not for this run and this attempt. True while there are any.
    pub(super) fn stop_other_jobs(&self, plan: &mut Plan, run: &Run, retry: u32) -> bool {
        let mut has_others = false;
        for operation in OPERATIONS {
            let Some(job) = self.job(operation) else { continue };
            let progress = Progress::of(&job);
            let is_superseded = match retries::of_job(&job.decode().unwrap_or_default()) {
                Some(own) => own < retry && progress == Progress::Failed,
                None => progress == Progress::Running,
            };
            let is_current = operation == run.operation
                && !is_superseded
                && !job.object.header().deleting
                && has_annotation(&job, HASH, &run.hash())
                && (has_annotation(&job, IMAGE, &self.image(run)) || progress == Progress::Complete);
            if !is_current {
                plan.together(self.deletion(self.job_place(operation)));
                has_others = true;
            }
        }
        has_others
    }

    /// Creates what the Job needs.
    pub(super) fn provide(&self, plan: &mut Plan, run: &Run) {
        let is_admin = self.is_admin();
        plan.together(self.deletion(self.binding(!is_admin)));
        if !self.own(&self.secret()).is_some_and(|secret| has_annotation(&secret, HASH, &run.hash())) {
            plan.together(self.deletion(self.secret()));
            let data: Map<String, Value> =
                run.files.iter().map(|(name, content)| (file_key(run, name), json!(content))).collect();
            if !data.is_empty() {
                self.create(plan, self.secret(), "Secret", run, json!({"data": data}));
            }
        }
        if !self.exists(&self.account()) {
            self.create(plan, self.account(), "ServiceAccount", run, json!({}));
        }
        if !self.exists(&self.binding(is_admin)) {
            let (kind, role) = if is_admin { ("ClusterRoleBinding", "cluster-admin") } else { ("RoleBinding", "edit") };
            let (_, account) = self.account();
            let fields = json!({
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
                "subjects": [{"kind": "ServiceAccount", "namespace": &*account.namespace, "name": &*account.name}],
            });
            self.create(plan, self.binding(is_admin), kind, run, fields);
        }
    }

    /// Deletes the rights and the files, which only a running Job needs.
    pub(super) fn withdrawal(&self) -> Plan {
        let places = [self.binding(true), self.binding(false), self.secret()];
        Plan::of(places.into_iter().filter_map(|place| self.deletion(place)))
    }

    /// Deletes everything.
    pub(super) fn removal(&self) -> Plan {
        let places = OPERATIONS.map(|operation| self.job_place(operation)).into_iter().chain([self.account()]);
        let others = Plan::of(places.filter_map(|place| self.deletion(place)));
        Plan::of([self.withdrawal(), others])
    }
}

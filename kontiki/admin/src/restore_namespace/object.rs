//! The rules for one saved object: whether it comes back, when, and with which fields.

use std::collections::BTreeMap;

use apimachinery::view::{
    List, Place, Unstructured, View as _,
    batch::v1::{CronJob, Job, JobMut},
    core::v1::{Pod, Secret, Service},
    meta::v1::OwnerReference,
    metadata,
    rbac::v1::{RoleBinding, SubjectMut},
};
use serde_json::{Value, json};

use crate::volume_objects::{Claim, annotation};

/// On a namespace: the backup of a restore that has yet to create some objects. On an object: it lacks its owners or managers.
pub(super) const RESTORING: &str = "backup.kontiki.io/restoring";
/// On a namespace: the UID of the one that was restored into it.
pub(super) const RESTORED: &str = "backup.kontiki.io/restored-namespace";
pub(super) const CLAIMS: &str = "persistentvolumeclaims";

const HELM_NAMESPACE: &str = "meta.helm.sh/release-namespace";
const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];
/// The beginnings of the annotations that described the former object.
const STALE_ANNOTATIONS: [&str; 9] = [
    "backup.kontiki.io/request",
    "backup.kontiki.io/version",
    "deployment.kubernetes.io/revision",
    "kontiki.io/helm-release",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/",
    RESTORING,
];
/// What pods need comes before them, and what operators act on comes last. Other built-in kinds take the place of `*`, and
/// custom ones that of `**`.
const ORDER: [&str; 16] = [
    "resourcequotas",
    "limitranges",
    "serviceaccounts",
    "secrets",
    "configmaps",
    "roles.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "networkpolicies.networking.k8s.io",
    "volumebackuppolicies.kontiki.io",
    CLAIMS,
    "services",
    "pods",
    "*",
    "**",
    "helmchartconfigs.helm.cattle.io",
    "helmcharts.helm.cattle.io",
];

/// The namespace in the backup, and the one that it becomes.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub(super) source: &'a str,
    pub(super) target: &'a str,
}

impl Names<'_> {
    pub(super) fn differ(self) -> bool {
        self.source != self.target
    }
}

/// An object as a backup has it.
pub(super) struct Object {
    pub(super) group: String,
    pub(super) plural: String,
    pub(super) json: Value,
}

apimachinery::view! {
    struct HelmChart, HelmChartMut {
        "spec" spec: HelmChartSpec<'a>,
    }

    struct HelmChartSpec, HelmChartSpecMut {
        "targetNamespace" target_namespace: &'a str,
    }
}

/// The part of an object's metadata that its users have set.
pub(super) fn own_metadata(object: &Value) -> Value {
    let saved = metadata(object);
    let mut annotations = BTreeMap::from_iter(saved.annotations().iter());
    annotations.retain(|key, _| !STALE_ANNOTATIONS.iter().any(|stale| key.starts_with(stale)));
    let is_built_in = |name: &str| ["kubernetes.io/", "kontiki.io"].iter().any(|it| name.contains(it));
    let finalizers = saved.finalizers().iter().filter(|name| name.contains(['/', '.']) && !is_built_in(name));
    json!({
        "name": saved.name(), "labels": BTreeMap::from_iter(saved.labels().iter()), "annotations": annotations,
        "finalizers": finalizers.collect::<Vec<_>>(),
    })
}

impl Object {
    /// As kubectl takes it, such as `deployments.apps`.
    pub(super) fn resource(&self) -> String {
        if self.group.is_empty() { self.plural.clone() } else { format!("{}.{}", self.plural, self.group) }
    }

    pub(super) fn api_version(&self) -> &str {
        Unstructured::of(&self.json).api_version()
    }

    pub(super) fn name(&self) -> &str {
        metadata(&self.json).name()
    }

    pub(super) fn uid(&self) -> &str {
        metadata(&self.json).uid()
    }

    pub(super) fn title(&self) -> String {
        format!("{}/{}", self.resource(), self.name())
    }

    pub(super) fn is(&self, resource: &str) -> bool {
        resource.split_once('.').unwrap_or((resource, "")) == (self.plural.as_str(), self.group.as_str())
    }

    /// Whether it is meant by `RESOURCE` or `RESOURCE/NAME`. The resource's group may be left out.
    pub(super) fn matches(&self, pattern: &str) -> bool {
        let (resource, name) = pattern.split_once('/').unwrap_or((pattern, self.name()));
        name == self.name() && (resource == self.plural || self.is(resource))
    }

    /// The path of its resource in a namespace, or outside all for an empty name.
    pub(super) fn collection(&self, namespace: &str) -> String {
        let root = if self.group.is_empty() { "api" } else { "apis" };
        let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        format!("/{root}/{}{scope}/{}", self.api_version(), self.plural)
    }

    pub(super) fn path(&self, namespace: &str) -> String {
        format!("{}/{}", self.collection(namespace), segment(self.name()))
    }

    pub(super) fn names_namespace(&self, name: &str) -> bool {
        mentions(&self.json, name)
    }

    pub(super) fn owners(&self) -> List<'_, OwnerReference<'_>> {
        metadata(&self.json).owner_references()
    }

    /// Who has set which field, if anybody uses server-side apply on it, as Helm does. Without this, their next change conflicts.
    pub(super) fn managers(&self) -> Option<Vec<Value>> {
        let all = || metadata(&self.json).managed_fields().iter().filter(|entry| entry.subresource().is_empty());
        all().any(|entry| entry.operation() == "Apply").then(|| all().map(|entry| entry.to_json()).collect())
    }

    pub(super) fn rank(&self) -> usize {
        let version = self.api_version().rsplit('/').next().unwrap_or_default();
        let other = if api::kind::lookup(&self.group, version, &self.plural).is_some() { "*" } else { "**" };
        let named = ORDER.iter().position(|resource| self.is(resource));
        named.or_else(|| ORDER.iter().position(|it| *it == other)).unwrap_or_default()
    }

    /// Whether a workload that starts without it may do harm, such as by creating an empty one in its place.
    pub(super) fn is_prerequisite(&self) -> bool {
        ORDER.iter().position(|it| *it == CLAIMS).is_some_and(|last| self.rank() <= last)
    }

    /// Why it does not come back.
    pub(super) fn reason_to_omit(&self, names: Names<'_>) -> Option<&'static str> {
        const DERIVED: &str = "created again where needed";
        let json = &self.json;
        let labels = metadata(json).labels();
        let controller = self.owners().iter().find(|owner| owner.controller() == Some(true));
        let is_kontikis = labels.get("app.kubernetes.io/managed-by") == Some("kontiki")
            && ["kontiki.io/proxy", "helmcharts.helm.cattle.io/chart"].iter().any(|key| labels.contains_key(key));
        Some(match self.resource().as_str() {
            CLAIMS if controller.is_some_and(|owner| owner.kind() == "Pod") => "they end with their pods",
            // A claim that was deleted while a pod used it still had its data.
            CLAIMS => return None,
            _ if metadata(json).deletion_timestamp().is_set() => "they were being deleted",
            _ if is_kontikis => DERIVED,
            "jobs.batch" if has_ended(Job::of(json)) => "they had finished",
            "pods" if ["Succeeded", "Failed"].contains(&Pod::of(json).status().phase()) => "they had finished",
            "pods"
            | "replicasets.apps"
            | "controllerrevisions.apps"
            | "jobs.batch"
            | "endpointslices.discovery.k8s.io"
            | "resourceclaims.resource.k8s.io"
                if controller.is_some() =>
            {
                DERIVED
            }
            "endpoints" if labels.contains_key("endpoints.kubernetes.io/managed-by") => DERIVED,
            "configmaps" if self.name() == "kube-root-ca.crt" => DERIVED,
            "volumebackuppolicies.kontiki.io" if Unstructured::of(json).spec().members().next().is_none() => DERIVED,
            "leases.coordination.k8s.io"
            | "csistoragecapacities.storage.k8s.io"
            | "podcertificaterequests.certificates.k8s.io"
            | "acmecertificates.kontiki.io" => DERIVED,
            "volumebackups.kontiki.io" | "volumesnapshots.snapshot.storage.k8s.io" => {
                "restoring them would start new backups or snapshots"
            }
            // Helm would delete the original's objects, which the record names, at the next upgrade of the copy.
            "secrets" | "configmaps" if names.differ() && labels.get("owner") == Some("helm") => {
                "Helm's records of the original; `helm upgrade --install` adopts the copy"
            }
            "helmcharts.helm.cattle.io"
                if names.differ() && !["", names.source].contains(&HelmChart::of(json).spec().target_namespace()) =>
            {
                "their releases are in another namespace"
            }
            _ => return None,
        })
    }

    /// What is sent to the API. Owners and managers follow once the object exists.
    pub(super) fn body(&self, names: Names<'_>) -> Value {
        let mut body = self.json.clone();
        let mut object = Unstructured::edit(&mut body);
        object.status().unset();
        let mut metadata = object.metadata();
        metadata.set_json(own_metadata(&self.json));
        metadata.namespace().set(names.target);
        if !self.owners().is_empty() || self.managers().is_some() {
            metadata.annotations().insert(RESTORING, "true");
        }
        if annotation(&self.json, HELM_NAMESPACE) == names.source {
            metadata.annotations().insert(HELM_NAMESPACE, names.target);
        }
        match self.resource().as_str() {
            CLAIMS => {
                let mut claim = Claim::edit(&mut body);
                claim.spec().volume_name().unset();
                claim.spec().selector().unset();
                claim.spec().data_source().unset();
                claim.spec().data_source_ref().unset();
            }
            "pods" => {
                let mut pod = Pod::edit(&mut body);
                pod.spec().node_name().unset();
                pod.spec().priority().unset();
                pod.spec().preemption_policy().unset();
                pod.spec().overhead().unset();
                pod.spec().ephemeral_containers().unset();
            }
            "secrets" if Secret::of(&body).type_() == "kubernetes.io/service-account-token" => {
                Secret::edit(&mut body).data().unset();
            }
            "jobs.batch" => reset_job(Job::edit(&mut body)),
            // A copy has the original's Secrets, so its Jobs would act on the same outside world.
            "cronjobs.batch" if names.differ() => CronJob::edit(&mut body).spec().suspend().set(true),
            "rolebindings.rbac.authorization.k8s.io" => {
                RoleBinding::edit(&mut body).subjects().iter_mut().for_each(|it| rename_subject(it, names));
            }
            "helmcharts.helm.cattle.io" if HelmChart::of(&body).spec().target_namespace() == names.source => {
                HelmChart::edit(&mut body).spec().target_namespace().set(names.target);
            }
            _ => {}
        }
        body
    }
}

/// The names of roles may have any character.
pub(super) fn segment(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    name.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

/// Whether a field below this one refers to the namespace, or to a Service or an account in it.
pub(super) fn mentions(value: &Value, namespace: &str) -> bool {
    match value {
        Value::Object(fields) => fields.iter().any(|(key, value)| match key.as_str() {
            "metadata" | "status" => false,
            "namespace" | "targetNamespace" if value == namespace => true,
            _ => mentions(value, namespace),
        }),
        Value::Array(all) => all.iter().any(|value| mentions(value, namespace)),
        Value::String(text) => {
            text.contains(&format!(".{namespace}.svc")) || text.contains(&format!("serviceaccount:{namespace}:"))
        }
        _ => false,
    }
}

fn has_ended(job: Job<'_>) -> bool {
    let ends = ["Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"];
    job.status().conditions().iter().any(|it| it.status() == "True" && ends.contains(&it.type_()))
}

/// A Job that was running has probably finished since, so it waits for its user's decision.
fn reset_job(mut job: JobMut<'_>) {
    job.spec().suspend().set(true);
    if job.view().spec().manual_selector() != Some(true) {
        job.spec().selector().unset();
        for label in JOB_UID_LABELS {
            job.metadata().labels().remove(label);
            job.spec().template().metadata().labels().remove(label);
        }
    }
}

fn rename_subject(mut subject: SubjectMut<'_>, Names { source, target }: Names<'_>) {
    let name = subject.view().name().to_owned();
    if subject.view().namespace() == source {
        subject.namespace().set(target);
    } else if let Some(account) = name.strip_prefix(&format!("system:serviceaccount:{source}:")) {
        subject.name().set(format!("system:serviceaccount:{target}:{account}"));
    } else if name == format!("system:serviceaccounts:{source}") {
        subject.name().set(format!("system:serviceaccounts:{target}"));
    }
}

/// Removes from a Service the addresses and node ports whose fields a refusal names as its causes, and returns them.
pub(super) fn give_up_taken(service: &mut Value, refused: &[&str]) -> Vec<String> {
    let mut service = Service::edit(service);
    let mut spec = service.spec();
    let mut lost = Vec::new();
    let address = spec.view().cluster_ip().to_owned();
    let is_named =
        ["spec.clusterIP", "spec.ipFamilies"].iter().any(|field| refused.iter().any(|it| it.starts_with(field)));
    if is_named && !["", "None"].contains(&address.as_str()) {
        spec.cluster_ip().unset();
        spec.cluster_ips().unset();
        spec.ip_families().unset();
        lost.push(format!("address {address}"));
    }
    let mut take = |mut field: Place<'_>, path: &str| {
        if let Some(port) = field.current().as_i64().filter(|_| refused.contains(&path)) {
            field.unset();
            lost.push(format!("node port {port}"));
        }
    };
    take(spec.health_check_node_port(), "spec.healthCheckNodePort");
    for (index, mut port) in spec.ports().iter_mut().enumerate() {
        take(port.node_port(), &format!("spec.ports[{index}].nodePort"));
    }
    lost
}

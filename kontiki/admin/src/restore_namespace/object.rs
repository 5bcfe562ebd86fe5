//! The rules for one saved object: whether it comes back, when, and with which fields.

use serde_json::{Value, json};

use crate::volume_objects::{annotation, text};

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

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(map) = object.as_object_mut() {
        map.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

fn is_empty(map: &Value) -> bool {
    map.as_object().is_none_or(serde_json::Map::is_empty)
}

/// The part of an object's metadata that its users have set.
pub(super) fn own_metadata(object: &Value) -> Value {
    let saved = &object["metadata"];
    let mut annotations = saved["annotations"].as_object().cloned().unwrap_or_default();
    annotations.retain(|key, _| !STALE_ANNOTATIONS.iter().any(|stale| key.starts_with(stale)));
    let is_built_in = |name: &&Value| ["kubernetes.io/", "kontiki.io"].iter().any(|it| text(name).contains(it));
    let finalizers = items(&saved["finalizers"]).filter(|name| text(name).contains(['/', '.']) && !is_built_in(name));
    json!({
        "name": saved["name"], "labels": saved["labels"].as_object().cloned().unwrap_or_default(), "annotations": annotations,
        "finalizers": finalizers.collect::<Vec<_>>(),
    })
}

impl Object {
    /// As kubectl takes it, such as `deployments.apps`.
    pub(super) fn resource(&self) -> String {
        if self.group.is_empty() { self.plural.clone() } else { format!("{}.{}", self.plural, self.group) }
    }

    pub(super) fn name(&self) -> &str {
        text(&self.json["metadata"]["name"])
    }

    pub(super) fn uid(&self) -> &str {
        text(&self.json["metadata"]["uid"])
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
        format!("/{root}/{}{scope}/{}", text(&self.json["apiVersion"]), self.plural)
    }

    pub(super) fn path(&self, namespace: &str) -> String {
        format!("{}/{}", self.collection(namespace), segment(self.name()))
    }

    pub(super) fn names_namespace(&self, name: &str) -> bool {
        mentions(&self.json, name)
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = &Value> {
        items(&self.json["metadata"]["ownerReferences"])
    }

    /// Who has set which field, if anybody uses server-side apply on it, as Helm does. Without this, their next change conflicts.
    pub(super) fn managers(&self) -> Option<Vec<&Value>> {
        let all = || items(&self.json["metadata"]["managedFields"]).filter(|it| text(&it["subresource"]).is_empty());
        all().any(|entry| entry["operation"] == "Apply").then(|| all().collect())
    }

    pub(super) fn rank(&self) -> usize {
        let version = text(&self.json["apiVersion"]).rsplit('/').next().unwrap_or_default();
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
        let (json, labels) = (&self.json, &self.json["metadata"]["labels"]);
        let controller = self.owners().find(|owner| owner["controller"] == true);
        let is_kontikis = labels["app.kubernetes.io/managed-by"] == "kontiki"
            && ["kontiki.io/proxy", "helmcharts.helm.cattle.io/chart"].iter().any(|key| labels[key].is_string());
        let has_ended = |it: &Value| {
            it["status"] == "True"
                && ["Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"].contains(&text(&it["type"]))
        };
        Some(match self.resource().as_str() {
            CLAIMS if controller.is_some_and(|owner| owner["kind"] == "Pod") => "they end with their pods",
            // A claim that was deleted while a pod used it still had its data.
            CLAIMS => return None,
            _ if !json["metadata"]["deletionTimestamp"].is_null() => "they were being deleted",
            _ if is_kontikis => DERIVED,
            "jobs.batch" if items(&json["status"]["conditions"]).any(has_ended) => "they had finished",
            "pods" if ["Succeeded", "Failed"].contains(&text(&json["status"]["phase"])) => "they had finished",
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
            "endpoints" if labels["endpoints.kubernetes.io/managed-by"].is_string() => DERIVED,
            "configmaps" if self.name() == "kube-root-ca.crt" => DERIVED,
            "volumebackuppolicies.kontiki.io" if is_empty(&json["spec"]) => DERIVED,
            "leases.coordination.k8s.io"
            | "csistoragecapacities.storage.k8s.io"
            | "podcertificaterequests.certificates.k8s.io"
            | "acmecertificates.kontiki.io" => DERIVED,
            "volumebackups.kontiki.io" | "volumesnapshots.snapshot.storage.k8s.io" => "each would ask for a new copy",
            // Helm would delete the original's objects, which the record names, at the next upgrade of the copy.
            "secrets" | "configmaps" if names.differ() && labels["owner"] == "helm" => {
                "Helm's records of the original; `helm upgrade --install` adopts the copy"
            }
            "helmcharts.helm.cattle.io"
                if names.differ() && !["", names.source].contains(&text(&json["spec"]["targetNamespace"])) =>
            {
                "their releases are in another namespace"
            }
            _ => return None,
        })
    }

    /// What is sent to the API. Owners and managers follow once the object exists.
    pub(super) fn body(&self, names: Names<'_>) -> Value {
        let mut body = self.json.clone();
        remove(&mut body, &["status"]);
        body["metadata"] = own_metadata(&self.json);
        body["metadata"]["namespace"] = names.target.into();
        if self.owners().next().is_some() || self.managers().is_some() {
            body["metadata"]["annotations"][RESTORING] = "true".into();
        }
        if annotation(&body, HELM_NAMESPACE) == names.source {
            body["metadata"]["annotations"][HELM_NAMESPACE] = names.target.into();
        }
        match self.resource().as_str() {
            CLAIMS => remove(&mut body["spec"], &["volumeName", "selector", "dataSource", "dataSourceRef"]),
            "pods" => remove(
                &mut body["spec"],
                &["nodeName", "priority", "preemptionPolicy", "overhead", "ephemeralContainers"],
            ),
            "secrets" if body["type"] == "kubernetes.io/service-account-token" => remove(&mut body, &["data"]),
            "jobs.batch" => reset_job(&mut body),
            "rolebindings.rbac.authorization.k8s.io" => {
                body["subjects"].as_array_mut().into_iter().flatten().for_each(|it| rename_subject(it, names));
            }
            "helmcharts.helm.cattle.io" if body["spec"]["targetNamespace"] == names.source => {
                body["spec"]["targetNamespace"] = names.target.into();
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

/// A Job that was running has probably finished since, so it waits for its user's decision.
fn reset_job(job: &mut Value) {
    job["spec"]["suspend"] = true.into();
    if job["spec"]["manualSelector"] != true {
        remove(&mut job["spec"], &["selector"]);
        remove(&mut job["metadata"]["labels"], &JOB_UID_LABELS);
        remove(&mut job["spec"]["template"]["metadata"]["labels"], &JOB_UID_LABELS);
    }
}

fn rename_subject(subject: &mut Value, Names { source, target }: Names<'_>) {
    let name = text(&subject["name"]).to_owned();
    if subject["namespace"] == source {
        subject["namespace"] = target.into();
    } else if let Some(account) = name.strip_prefix(&format!("system:serviceaccount:{source}:")) {
        subject["name"] = format!("system:serviceaccount:{target}:{account}").into();
    } else if name == format!("system:serviceaccounts:{source}") {
        subject["name"] = format!("system:serviceaccounts:{target}").into();
    }
}

/// Removes from a Service the addresses and node ports that a refusal names, and returns them.
pub(super) fn give_up_taken(service: &mut Value, refusal: &str) -> Vec<String> {
    let (spec, mut lost) = (&mut service["spec"], Vec::new());
    let address = text(&spec["clusterIP"]).to_owned();
    let is_named = ["spec.clusterIP", "spec.ipFamilies"].iter().any(|field| refusal.contains(field));
    if is_named && !["", "None"].contains(&address.as_str()) {
        remove(spec, &["clusterIP", "clusterIPs", "ipFamilies"]);
        lost.push(format!("address {address}"));
    }
    let mut take = |holder: &mut Value, field: &str, path: &str| {
        if let Some(port) = holder[field].as_u64().filter(|_| refusal.contains(&format!("{path}.{field}"))) {
            remove(holder, &[field]);
            lost.push(format!("node port {port}"));
        }
    };
    take(spec, "healthCheckNodePort", "spec");
    for (index, port) in spec["ports"].as_array_mut().into_iter().flatten().enumerate() {
        take(port, "nodePort", &format!("spec.ports[{index}]"));
    }
    lost
}

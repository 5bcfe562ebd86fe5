//! The CRDs of HelmChart and HelmChartConfig. They are created if missing and never changed, so k3s' own can take their place.

use apimachinery::view::View as _;
use apimachinery::view::apiextensions::v1::CustomResourceDefinitionVersion;
use client::Resource;
use client::built_in::Component;
use serde_json::{Map, Value, json};

use super::{CHARTS, CONFIGS, GROUP};
use crate::framework::caches::resources::CUSTOM_RESOURCE_DEFINITIONS;
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Action, Plan};

pub(super) fn find(caches: &Caches, resource: &Resource) -> Option<Cached> {
    caches.named(&CUSTOM_RESOURCE_DEFINITIONS, resource.to_string())
}

pub(super) fn create_missing(caches: &Caches) -> Plan {
    let mut plan = Plan::default();
    let is_wanted = |resource: &Resource| !caches.is_disabled(Component::Helm) && find(caches, resource).is_none();
    if is_wanted(&CONFIGS) {
        let version = json!({"schema": {"openAPIV3Schema": object(&[("spec", object(&shared_fields()))])}});
        plan.independent(creation(&CONFIGS, "HelmChartConfig", "hcc", version));
    }
    if is_wanted(&CHARTS) {
        plan.independent(creation(&CHARTS, "HelmChart", "hc", chart_version()));
    }
    plan
}

fn creation(resource: &Resource, kind: &str, short_name: &str, mut version: Value) -> Action {
    let mut fields = CustomResourceDefinitionVersion::edit(&mut version);
    fields.name().set("v1");
    fields.served().set(true);
    fields.storage().set(true);
    let body = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": resource.to_string()},
        "spec": {
            "group": GROUP, "scope": "Namespaced", "versions": [version],
            "names": {"kind": kind, "plural": &*resource.plural, "shortNames": [short_name]},
        },
    });
    Action::Create { resource: CUSTOM_RESOURCE_DEFINITIONS, body }
}

/// Each schema is that of all the fields that are named beside it.
fn object(fields: &[(&str, Value)]) -> Value {
    let mut properties = Map::new();
    for (names, schema) in fields {
        properties.extend(names.split_whitespace().map(|name| (name.to_owned(), schema.clone())));
    }
    json!({"type": "object", "properties": properties})
}

fn typed(name: &str) -> Value {
    json!({"type": name})
}

fn list(items: &Value) -> Value {
    json!({"type": "array", "items": items})
}

fn one_of(values: &[&str]) -> Value {
    json!({"type": "string", "enum": values})
}

fn open_object() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// The fields of a HelmChartConfig, which a HelmChart has too.
fn shared_fields() -> Vec<(&'static str, Value)> {
    let secret =
        object(&[("name", typed("string")), ("keys", list(&typed("string"))), ("ignoreUpdates", typed("boolean"))]);
    vec![
        ("values", open_object()),
        ("valuesContent", typed("string")),
        ("valuesSecrets", list(&secret)),
        ("failurePolicy", one_of(&["abort", "reinstall", "retry"])),
        ("serverSide", one_of(&["true", "false", "auto"])),
        ("forceConflicts", typed("boolean")),
    ]
}

fn chart_version() -> Value {
    let mut spec = shared_fields();
    spec.extend([
        ("chart chartContent helmVersion jobImage repo repoCA targetNamespace timeout version", typed("string")),
        ("authPassCredentials bootstrap createNamespace insecureSkipTLSVerify", typed("boolean")),
        ("plainHTTP takeOwnership", typed("boolean")),
        ("authSecret dockerRegistrySecret repoCAConfigMap", object(&[("name", typed("string"))])),
        ("podSecurityContext securityContext", open_object()),
        ("backOffLimit", json!({"type": "integer", "format": "int32", "minimum": 0})),
        ("driver", one_of(&["secret", "configmap"])),
        ("set", json!({"type": "object", "additionalProperties": {"x-kubernetes-int-or-string": true}})),
    ]);
    let condition =
        object(&[("type status reason message", typed("string")), ("observedGeneration", typed("integer"))]);
    let status = object(&[("jobName", typed("string")), ("conditions", list(&condition))]);
    let columns = [
        ("Chart", "string", ".spec.chart"),
        ("Version", "string", ".spec.version"),
        ("TargetNamespace", "string", ".spec.targetNamespace"),
        ("Status", "string", ".status.conditions[?(@.type=='Ready')].reason"),
        ("Age", "date", ".metadata.creationTimestamp"),
    ];
    let columns = columns.map(|(name, kind, path)| json!({"name": name, "type": kind, "jsonPath": path}));
    let schema = object(&[("spec", object(&spec)), ("status", status)]);
    json!({"schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}, "additionalPrinterColumns": columns})
}

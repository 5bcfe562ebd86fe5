//! Warnings for pods and pod templates.

use std::collections::BTreeSet;

use crate::core::v1::persistent_volume_claim;
use crate::names;
use crate::validation::{Path, quoted};
use crate::value::{Map, Node, Struct};
use crate::warnings::Warnings;

mod files;
mod ports;

const BYTES: [&str; 2] = ["memory", "ephemeral-storage"];
const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// A port or file is compared with so many of those before it: no pod has more, and who sends one keeps nobody busy.
const BEFORE_MAX: usize = 100;
const NO_SELECTOR: &str = "a null labelSelector results in matching no pod";

/// Annotations that were fields before they were fields.
const OLD_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];
/// Annotations that the security context took the place of: the pod's and the containers' keys, the field, and the rest.
const OLD_PROFILES: [(&str, &str, &str, &str); 2] = [
    (
        "seccomp.security.alpha.kubernetes.io/pod",
        "container.seccomp.security.alpha.kubernetes.io/",
        "seccompProfile",
        "non-functional in v1.27+",
    ),
    ("", "container.apparmor.security.beta.kubernetes.io/", "appArmorProfile", "deprecated since v1.30"),
];

/// Tells what is odd in a pod or a template of pods; `path` is its own.
pub(crate) fn warnings(pod: &Struct, path: &Path<'_>, warnings: &mut Warnings) {
    let metadata = path.field("metadata");
    let annotations = pod.at("metadata.annotations").and_then(Node::as_map);
    warnings.annotations(annotations, &OLD_ANNOTATIONS, &metadata);
    let Some(spec) = pod.get("spec").and_then(Node::as_struct) else { return };
    if let Some(annotations) = annotations {
        profiles(spec, annotations, matches!(path, Path::Root), &metadata, warnings);
    }
    let path = path.field("spec");
    placement(spec, &path, warnings);
    volumes(spec, &path, warnings);
    repeated(spec, "hostAliases", "ip", &path, warnings);
    repeated(spec, "imagePullSecrets", "name", &path, warnings);
    for (index, secret) in spec.items_at("imagePullSecrets").iter().enumerate() {
        if secret.str_at("name").is_empty() {
            warnings.at(&path.field("imagePullSecrets").index(index).field("name"), "invalid empty name \"\"");
        }
    }
    warnings.whole_bytes(spec.get("overhead").and_then(Node::as_map), &BYTES, &path.field("overhead"));
    for_each_container(spec, &path, &mut |container, path| {
        for list in ["limits", "requests"] {
            let amounts = container.at("resources").and_then(|resources| resources.get(list)?.as_map());
            warnings.whole_bytes(amounts, &BYTES, &path.field("resources").field(list));
        }
        environment(container.items_at("env"), &path.field("env"), warnings);
    });
    ports::warnings(spec, &path, warnings);
    if spec.i64_at("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        let why = "must be >= 0; negative values are invalid and will be treated as 1";
        warnings.at(&path.field("terminationGracePeriodSeconds"), why);
    }
    for (index, server) in spec.items_at("dnsConfig.nameservers").iter().filter_map(Node::as_str).enumerate() {
        warnings.ip(server, &path.field("dnsConfig").field("nameservers").index(index));
    }
    for (index, alias) in spec.items_at("hostAliases").iter().enumerate() {
        warnings.ip(alias.str_at("ip"), &path.field("hostAliases").index(index).field("ip"));
    }
}

fn for_each_container<'s>(spec: &'s Struct, path: &Path<'_>, visit: &mut dyn FnMut(&'s Node, &Path<'_>)) {
    for list in CONTAINERS {
        for (index, container) in spec.items_at(list).iter().enumerate() {
            visit(container, &path.field(list).index(index));
        }
    }
}

/// Annotations that mean nothing where the field is not set too.
fn profiles(spec: &Struct, annotations: &Map, is_pod: bool, metadata: &Path<'_>, warnings: &mut Warnings) {
    let path = metadata.field("annotations");
    for (pod, container, field, since) in OLD_PROFILES {
        let place = format!("securityContext.{field}");
        // By now a pod has this field from the annotation.
        let is_copied = is_pod && field == "appArmorProfile";
        let mut tell = |key: &str, holder: Option<&Node>| {
            if (is_copied || holder.is_none()) && annotations.get(key).is_some() {
                warnings.at(&path.key(key), format_args!("{since}; use the \"{field}\" field instead"));
            }
        };
        tell(pod, spec.at(&place));
        for one in CONTAINERS.iter().flat_map(|list| spec.items_at(list)) {
            tell(&format!("{container}{}", one.str_at("name")), one.at(&place));
        }
    }
}

/// Old labels of nodes, and terms without a selector, which are for no pod at all.
fn placement(spec: &Struct, path: &Path<'_>, warnings: &mut Warnings) {
    warnings.node_labels(spec.get("nodeSelector").and_then(Node::as_map), &path.field("nodeSelector"));
    if let Some(affinity) = spec.get("affinity") {
        node_affinity(affinity, &path.field("affinity").field("nodeAffinity"), warnings);
        for field in ["podAffinity", "podAntiAffinity"] {
            if let Some(terms) = affinity.get(field) {
                pod_affinity(terms, &path.field("affinity").field(field), warnings);
            }
        }
    }
    for (index, constraint) in spec.items_at("topologySpreadConstraints").iter().enumerate() {
        let path = path.field("topologySpreadConstraints");
        let path = path.index(index);
        warnings.node_label(constraint.str_at("topologyKey"), &path.field("topologyKey"));
        if constraint.get("labelSelector").is_none() {
            warnings.at(&path.field("labelSelector"), NO_SELECTOR);
        }
    }
}

fn node_affinity(affinity: &Node, path: &Path<'_>, warnings: &mut Warnings) {
    let required = affinity.items_at(&format!("nodeAffinity.{REQUIRED}.nodeSelectorTerms"));
    for (index, term) in required.iter().enumerate() {
        let path = path.field(REQUIRED);
        let path = path.field("nodeSelectorTerms");
        warnings.node_expressions(term.items_at("matchExpressions"), &path.index(index).field("matchExpressions"));
    }
    for (index, term) in affinity.items_at(&format!("nodeAffinity.{PREFERRED}")).iter().enumerate() {
        let path = path.field(PREFERRED);
        let path = path.index(index);
        let expressions = term.items_at("preference.matchExpressions");
        let path = path.field("preference");
        let path = path.field("matchExpressions");
        warnings.node_expressions(expressions, &path);
        for (index, expression) in expressions.iter().enumerate() {
            let path = path.index(index);
            for (index, value) in expression.items_at("values").iter().filter_map(Node::as_str).enumerate() {
                for problem in names::label_value(value) {
                    warnings.at(&path.field("values").index(index), format_args!("{value} is invalid, {problem}"));
                }
            }
        }
    }
}

fn pod_affinity(terms: &Node, path: &Path<'_>, warnings: &mut Warnings) {
    for (index, term) in terms.items_at(REQUIRED).iter().enumerate() {
        if term.get("labelSelector").is_none() {
            warnings.at(&path.field(REQUIRED).index(index).field("labelSelector"), NO_SELECTOR);
        }
    }
    for (index, term) in terms.items_at(PREFERRED).iter().enumerate() {
        if term.at("podAffinityTerm.labelSelector").is_none() {
            let path = path.field(PREFERRED);
            let path = path.index(index);
            warnings.at(&path.field("podAffinityTerm").field("labelSelector"), NO_SELECTOR);
        }
    }
}

fn volumes(spec: &Struct, path: &Path<'_>, warnings: &mut Warnings) {
    let path = path.field("volumes");
    for (index, volume) in spec.items_at("volumes").iter().enumerate() {
        let path = path.index(index);
        if let Some(volume) = volume.as_struct() {
            warnings.volume(volume, &path);
        }
        if let Some(claim) = volume.at("ephemeral.volumeClaimTemplate.spec") {
            let path = path.field("ephemeral");
            persistent_volume_claim::spec_warnings(claim, &path.field("volumeClaimTemplate").field("spec"), warnings);
        }
        files::warnings(volume, warnings);
    }
}

/// Elements of a list that say the same in the field by which they are told apart.
fn repeated(spec: &Struct, list: &str, field: &str, path: &Path<'_>, warnings: &mut Warnings) {
    let mut before = BTreeSet::new();
    for (index, item) in spec.items_at(list).iter().enumerate() {
        let value = item.str_at(field);
        if !before.insert(value) {
            let path = path.field(list);
            warnings.at(&path.index(index).field(field), format_args!("duplicate {field} {}", quoted(value)));
        }
    }
}

/// A variable that stands twice is fine only where the later one is made of the former.
fn environment(variables: &[Node], path: &Path<'_>, warnings: &mut Warnings) {
    let mut before = BTreeSet::new();
    for (index, variable) in variables.iter().enumerate() {
        let (name, value) = (variable.str_at("name"), variable.str_at("value"));
        if before.insert(name) {
            continue;
        }
        let reference = format!("$({name})");
        if variable.get("valueFrom").is_some() || value == reference || !value.contains(&reference) {
            let why = format!("hides previous definition of {}, which may be dropped when using apply", quoted(name));
            warnings.at(&path.index(index), why);
        }
    }
}

#[cfg(test)]
mod tests;

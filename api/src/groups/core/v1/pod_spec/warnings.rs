//! Warnings for pods and pod templates.

use std::collections::BTreeSet;

use apimachinery::{
    facts::security::{APP_ARMOR_PREFIX, SECCOMP_OF_POD, SECCOMP_PREFIX},
    names,
    validation::{Path, quoted},
    value::Map,
    view::{
        List, View as _,
        core::v1::{Container, EnvVar, NodeAffinity, PodAffinity, PodSpec, PodTemplateSpec},
    },
};

use crate::groups::core::v1::persistent_volume_claim;
use crate::warnings::Warnings;

mod files;
mod ports;

const BYTES: [&str; 2] = ["memory", "ephemeral-storage"];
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

/// Tells what is odd in a pod or a template of pods; `path` is its own.
pub(crate) fn warnings(pod: PodTemplateSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    let metadata = path.field("metadata");
    let annotations = pod.metadata().annotations().as_map();
    warnings.annotations(annotations, &OLD_ANNOTATIONS, &metadata);
    let Some(spec) = pod.spec().present() else { return };
    if let Some(annotations) = annotations {
        profiles(spec, annotations, matches!(path, Path::Root), &metadata, warnings);
    }
    let path = path.field("spec");
    placement(spec, &path, warnings);
    volumes(spec, &path, warnings);
    repeated(spec.host_aliases().iter().map(|alias| alias.ip()), "hostAliases", "ip", &path, warnings);
    repeated(spec.image_pull_secrets().iter().map(|secret| secret.name()), "imagePullSecrets", "name", &path, warnings);
    for (path, secret) in path.field("imagePullSecrets").items(spec.image_pull_secrets()) {
        if secret.name().is_empty() {
            warnings.at(&path.field("name"), "invalid empty name \"\"");
        }
    }
    warnings.whole_bytes(spec.overhead().as_map(), &BYTES, &path.field("overhead"));
    for (list, index, container) in containers(spec) {
        let path = path.field(list);
        let path = path.index(index);
        for (list, amounts) in
            [("limits", container.resources().limits()), ("requests", container.resources().requests())]
        {
            warnings.whole_bytes(amounts.as_map(), &BYTES, &path.field("resources").field(list));
        }
        environment(container.env(), &path.field("env"), warnings);
    }
    ports::warnings(spec, &path, warnings);
    if spec.termination_grace_period_seconds().is_some_and(|seconds| seconds < 0) {
        let why = "must be >= 0; negative values are invalid and will be treated as 1";
        warnings.at(&path.field("terminationGracePeriodSeconds"), why);
    }
    for (path, server) in path.field("dnsConfig").field("nameservers").items(spec.dns_config().nameservers()) {
        warnings.ip(server, &path);
    }
    for (path, alias) in path.field("hostAliases").items(spec.host_aliases()) {
        warnings.ip(alias.ip(), &path.field("ip"));
    }
}

/// Every container, with the name of its list and its index there.
pub(super) fn containers(spec: PodSpec<'_>) -> impl Iterator<Item = (&'static str, usize, Container<'_>)> {
    let lists = [
        ("initContainers", spec.init_containers()),
        ("containers", spec.containers()),
        ("ephemeralContainers", List::like(spec.ephemeral_containers())),
    ];
    lists.into_iter().flat_map(|(list, all)| all.iter().enumerate().map(move |(index, one)| (list, index, one)))
}

/// Annotations that mean nothing where the field is not set too.
fn profiles(spec: PodSpec<'_>, annotations: &Map, is_pod: bool, metadata: &Path<'_>, warnings: &mut Warnings) {
    const SECCOMP: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    const APP_ARMOR: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
    // Most pods have none of these keys, so the keys of their containers need not be built.
    if !annotations.iter().any(|(key, _)| key.contains(".security.")) {
        return;
    }
    let path = metadata.field("annotations");
    let mut tell = |key: &str, why: &str| {
        if annotations.get(key).is_some() {
            warnings.at(&path.key(key), why);
        }
    };
    if !spec.security_context().seccomp_profile().is_set() {
        tell(SECCOMP_OF_POD, SECCOMP);
    }
    for (.., container) in containers(spec) {
        if !container.security_context().seccomp_profile().is_set() {
            tell(&format!("{SECCOMP_PREFIX}{}", container.name()), SECCOMP);
        }
    }
    for (.., container) in containers(spec) {
        // By now a pod has this field from the annotation.
        if is_pod || !container.security_context().app_armor_profile().is_set() {
            tell(&format!("{APP_ARMOR_PREFIX}{}", container.name()), APP_ARMOR);
        }
    }
}

/// Old labels of nodes, and terms without a selector, which are for no pod at all.
fn placement(spec: PodSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    warnings.node_labels(spec.node_selector().as_map(), &path.field("nodeSelector"));
    if let Some(affinity) = spec.affinity().present() {
        let path = path.field("affinity");
        node_affinity(affinity.node_affinity(), &path.field("nodeAffinity"), warnings);
        pod_affinity(affinity.pod_affinity(), &path.field("podAffinity"), warnings);
        pod_affinity(PodAffinity::like(affinity.pod_anti_affinity()), &path.field("podAntiAffinity"), warnings);
    }
    for (path, constraint) in path.field("topologySpreadConstraints").items(spec.topology_spread_constraints()) {
        warnings.node_label(constraint.topology_key(), &path.field("topologyKey"));
        if !constraint.label_selector().is_set() {
            warnings.at(&path.field("labelSelector"), NO_SELECTOR);
        }
    }
}

fn node_affinity(affinity: NodeAffinity<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    let required = affinity.required_during_scheduling_ignored_during_execution().node_selector_terms();
    for (index, term) in required.iter().enumerate() {
        let path = path.field(REQUIRED);
        let path = path.field("nodeSelectorTerms");
        warnings.node_expressions(term.match_expressions(), &path.index(index).field("matchExpressions"));
    }
    for (path, term) in path.field(PREFERRED).items(affinity.preferred_during_scheduling_ignored_during_execution()) {
        let expressions = term.preference().match_expressions();
        let path = path.field("preference");
        let path = path.field("matchExpressions");
        warnings.node_expressions(expressions, &path);
        for (path, expression) in path.items(expressions) {
            for (index, value) in expression.values().iter().enumerate() {
                for problem in names::label_value(value) {
                    warnings.at(&path.field("values").index(index), format_args!("{value} is invalid, {problem}"));
                }
            }
        }
    }
}

fn pod_affinity(terms: PodAffinity<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    for (path, term) in path.field(REQUIRED).items(terms.required_during_scheduling_ignored_during_execution()) {
        if !term.label_selector().is_set() {
            warnings.at(&path.field("labelSelector"), NO_SELECTOR);
        }
    }
    for (index, term) in terms.preferred_during_scheduling_ignored_during_execution().iter().enumerate() {
        if !term.pod_affinity_term().label_selector().is_set() {
            let path = path.field(PREFERRED);
            let path = path.index(index);
            warnings.at(&path.field("podAffinityTerm").field("labelSelector"), NO_SELECTOR);
        }
    }
}

fn volumes(spec: PodSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    let path = path.field("volumes");
    for (path, volume) in path.items(spec.volumes()) {
        if let Some(volume) = volume.as_struct() {
            warnings.volume(volume, &path);
        }
        if let Some(claim) = volume.ephemeral().volume_claim_template().spec().present() {
            let path = path.field("ephemeral");
            persistent_volume_claim::spec_warnings(claim, &path.field("volumeClaimTemplate").field("spec"), warnings);
        }
        files::warnings(volume, warnings);
    }
}

/// Elements of a list that say the same in the field by which they are told apart.
fn repeated<'a>(
    values: impl Iterator<Item = &'a str>,
    list: &str,
    field: &str,
    path: &Path<'_>,
    warnings: &mut Warnings,
) {
    let mut before = BTreeSet::new();
    for (index, value) in values.enumerate() {
        if !before.insert(value) {
            let path = path.field(list);
            warnings.at(&path.index(index).field(field), format_args!("duplicate {field} {}", quoted(value)));
        }
    }
}

/// A variable that stands twice is fine only where the later one is made of the former.
fn environment(variables: List<'_, EnvVar<'_>>, path: &Path<'_>, warnings: &mut Warnings) {
    let mut before = BTreeSet::new();
    for (path, variable) in path.items(variables) {
        let (name, value) = (variable.name(), variable.value());
        if before.insert(name) {
            continue;
        }
        let reference = format!("$({name})");
        if variable.value_from().is_set() || value == reference || !value.contains(&reference) {
            let why = format!("hides previous definition of {}, which may be dropped when using apply", quoted(name));
            warnings.at(&path, why);
        }
    }
}

#[cfg(test)]
mod tests;

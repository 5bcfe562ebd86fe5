//! `PodSpec` defaults and validation, for pods and pod templates.

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        Any, List, View as _,
        core::v1::{HostAlias, PodSpec},
    },
};

use crate::meta;

mod container;
mod defaults;
mod environment;
mod files;
mod mount;
mod probe;
pub(crate) mod profile_annotations;
mod resources;
mod restart;
mod scheduling;
mod security;
mod volume;
mod warnings;

pub(crate) use container::check_images;
pub(crate) use defaults::volume_source as volume_source_defaults;
pub(crate) use defaults::{defaults, each_container, sync_service_account};
pub(crate) use resources::check_name as check_container_resource_name;
pub(crate) use resources::check_overhead;
pub(crate) use resources::{asked_together, limited_together};
pub(crate) use scheduling::check_node_selector;
pub(crate) use scheduling::{check_tolerations, copy_node_affinity};
pub(crate) use volume::check_named_source as check_volume_source;
pub(crate) use warnings::warnings;

use container::Pod;

/// The largest number of seconds a pod may be active.
const DEADLINE_MAX: i64 = i32::MAX as i64;
/// The kernel's limit on a host name.
const HOSTNAME_MAX: usize = 64;

/// Checks an integer that may not be negative.
pub(crate) fn check_not_negative(value: impl Into<Option<i64>>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(value) = value.into().filter(|value| *value < 0) {
        errors.invalid(path, value, "must be greater than or equal to 0");
    }
}

/// Checks a text that must be one of a few; empty is missing.
pub(crate) fn check_choice(value: &str, choices: &[&str], path: &Path<'_>, errors: &mut Errors) {
    if value.is_empty() {
        errors.required(path, "");
    } else if !choices.contains(&value) {
        errors.not_supported(path, value, choices);
    }
}

/// Checks texts that must be among the values that the schema has for their fields; a missing one is fine.
pub(crate) fn check_listed(holder: Any<'_>, fields: &[(&str, Option<&str>)], path: &Path<'_>, errors: &mut Errors) {
    for &(name, value) in fields {
        let Some(value) = value else { continue };
        let field = holder.as_struct().and_then(|holder| holder.ty().field(name));
        let values = field.map_or(&[][..], |(_, field)| field.values);
        errors.check_one_of(&path.field(name), value, values);
    }
}

/// Everything wrong with a pod's specification; `name` is the pod's, and empty in a template.
pub(crate) fn check(spec: PodSpec<'_>, name: &str, path: &Path<'_>, errors: &mut Errors) {
    let volumes = volume::check_all(spec.volumes(), name, &path.field("volumes"), errors);
    let claims = resources::check_pod_claims(spec.resource_claims(), &path.field("resourceClaims"), errors);
    container::check_all(&Pod { spec, volumes: &volumes, claims: &claims }, path, errors);
    resources::check_pod(spec, &path.field("resources"), errors);
    check_choice(spec.restart_policy(), &["Always", "OnFailure", "Never"], &path.field("restartPolicy"), errors);
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    check_choice(spec.dns_policy(), &policies, &path.field("dnsPolicy"), errors);
    meta::check_labels(spec.node_selector().as_map(), &path.field("nodeSelector"), errors);
    security::check(spec, path, errors);
    scheduling::check_affinity(spec.affinity(), &path.field("affinity"), errors);
    check_dns(spec, &path.field("dnsConfig"), errors);
    for (index, gate) in spec.readiness_gates().iter().enumerate() {
        let condition = gate.condition_type();
        let path = path.field("readinessGates");
        errors.check(&path.index(index).field("conditionType"), condition, names::qualified_name);
    }
    scheduling::check_gates(spec.scheduling_gates(), &path.field("schedulingGates"), errors);
    let spreading = spec.topology_spread_constraints();
    scheduling::check_spreading(spreading, &path.field("topologySpreadConstraints"), errors);
    security::check_host_users(spec, path, errors);
    check_names(spec, path, errors);
    check_hostname_override(spec, &path.field("hostnameOverride"), errors);
    if let Some(seconds) = spec.active_deadline_seconds()
        && !(1..=DEADLINE_MAX).contains(&seconds)
    {
        let detail = format!("must be between 1 and {DEADLINE_MAX}, inclusive");
        errors.invalid(&path.field("activeDeadlineSeconds"), seconds, detail);
    }
    check_tolerations(spec.tolerations(), &path.field("tolerations"), errors);
    check_host_aliases(spec.host_aliases(), &path.field("hostAliases"), errors);
    if let Some(policy) = spec.preemption_policy() {
        check_choice(policy, &["PreemptLowerPriority", "Never"], &path.field("preemptionPolicy"), errors);
    }
    check_overhead(spec.overhead(), &path.field("overhead"), errors);
    security::check_os(spec, path, errors);
}

fn check_names(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    type Rule = fn(&str) -> Vec<String>;
    let rules: [(&str, &str, Rule); 5] = [
        ("serviceAccountName", spec.service_account_name(), names::dns1123_subdomain),
        ("nodeName", spec.node_name(), names::dns1123_subdomain),
        ("hostname", spec.hostname(), names::dns1123_label),
        ("subdomain", spec.subdomain(), names::dns1123_label),
        ("priorityClassName", spec.priority_class_name(), names::dns1123_subdomain),
    ];
    for (field, value, rule) in rules {
        errors.check_unless_empty(&path.field(field), value, rule);
    }
    errors.check_if_set(&path.field("runtimeClassName"), spec.runtime_class_name(), names::dns1123_subdomain);
}

fn check_hostname_override(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(name) = spec.hostname_override() else { return };
    for (rival, is_on) in
        [("setHostnameAsFQDN", spec.set_hostname_as_fqdn() == Some(true)), ("hostNetwork", spec.host_network())]
    {
        if is_on {
            errors.forbidden(path, format!("may not be specified when {rival} is true"));
        }
    }
    errors.check_length(path, name.len(), HOSTNAME_MAX);
    errors.check(path, name, names::dns1123_subdomain);
}

fn check_host_aliases(aliases: List<'_, HostAlias<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (path, alias) in path.items(aliases) {
        errors.check(&path.field("ip"), alias.ip(), names::ip);
        errors.check_each(&path.field("hostnames"), alias.hostnames().iter(), names::dns1123_subdomain);
    }
}

/// Checks how a pod resolves names. What a resolver cannot take is what libc sets as limits.
fn check_dns(spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let config = spec.dns_config();
    let servers = config.nameservers();
    if spec.dns_policy() == "None" && servers.is_empty() {
        match config.present() {
            None => errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None"),
            Some(_) => {
                let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
                errors.required(&path.field("nameservers"), detail);
            }
        }
        return;
    }
    if servers.len() > 3 {
        let shown = config.nameservers().shown();
        errors.invalid(&path.field("nameservers"), shown, "must not have more than 3 nameservers");
    }
    errors.check_each(&path.field("nameservers"), servers.iter(), names::ip);
    let searches: Vec<&str> = config.searches().to_vec();
    let searches_path = path.field("searches");
    let shown = || config.searches().shown();
    if searches.len() > 32 {
        errors.invalid(&searches_path, shown(), "must not have more than 32 search paths");
    }
    if searches.join(" ").len() > 2048 {
        let detail = "must not have more than 2048 characters (including spaces) in the search list";
        errors.invalid(&searches_path, shown(), detail);
    }
    for (index, search) in searches.into_iter().enumerate().filter(|(_, search)| *search != ".") {
        let domain = search.trim_suffix('.');
        errors.check(&searches_path.index(index), domain, names::search_domain);
    }
    for (path, option) in path.field("options").items(config.options()) {
        if option.name().is_empty() {
            errors.required(&path, "must not be empty");
        }
    }
}

/// Checks a reference to a container's port, which is its number or its name.
pub(crate) fn check_port_or_name(port: Any<'_>, path: &Path<'_>, errors: &mut Errors) {
    match port.as_str() {
        Some(name) => errors.check(path, name, names::port_name),
        None => errors.check_port(path, port.as_i64().unwrap_or(0)),
    }
}

#[cfg(test)]
mod tests;

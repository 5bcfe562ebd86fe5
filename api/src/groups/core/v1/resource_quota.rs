//! `ResourceQuota`: limits a namespace's total resource usage.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{
        Any, Entries, View as _,
        core::v1::{ResourceQuota, ResourceQuotaSpec},
    },
};

use super::resource_name::{check_amount, check_for_quota, is_standard_for_quota};
use crate::meta::shown_in_full;
use crate::strategy::{Kind, Subresource};
use crate::table::{Cell, age_column, column, name_column};
use crate::warnings::Warnings;

const UNSUPPORTED: &str = "unsupported scope";
const UNSUPPORTED_FOR_RESOURCE: &str = "unsupported scope applied to resource";
/// Scopes of which one excludes the other.
const CONTRARY: [[&str; 2]; 2] = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "resourcequotas",
    short_names: &["quota"],
    subresources: &[Subresource::STATUS],
    returns_deleted: true,
    columns: &[
        name_column(),
        age_column(),
        column("Request", "Usage and hard limits of requests and object counts."),
        column("Limit", "Usage and hard limits of resource limits."),
    ],
    cells,
    check,
    check_update,
    check_status_update,
    warnings,
    ..Kind::BASE.for_type(&types::CORE_V1_RESOURCE_QUOTA)
};

/// Requests never exceed limits, so a quota on requests above that on limits is probably a mistake.
fn warnings(quota: &Object, warnings: &mut Warnings) {
    let hard = ResourceQuota::of(quota).spec().hard();
    let amount = |name: &str| hard.get(name)?.as_quantity();

    for resource in ["cpu", "memory", "ephemeral-storage"] {
        let requests = amount(&format!("requests.{resource}")).or_else(|| amount(resource));
        if let (Some(requests), Some(limits)) = (requests, amount(&format!("limits.{resource}")))
            && requests > limits
        {
            warnings.say(format!(
                "ResourceQuota requests.{resource} ({requests}) should be less than limits.{resource} ({limits})"
            ));
        }
    }
}

fn cells(quota: &Object) -> Vec<Cell> {
    let status = ResourceQuota::of(quota).status();
    let (mut requests, mut limits) = (Vec::new(), Vec::new());
    for (name, hard) in status.hard().iter() {
        let used = status.used().get(name).and_then(Any::as_str).unwrap_or("0");
        let text = format!("{name}: {used}/{}", hard.as_str().unwrap_or("0"));
        if name.starts_with("limits.") { limits.push(text) } else { requests.push(text) }
    }
    vec![requests.join(", ").into(), limits.join(", ").into()]
}

/// What a scope can select.
enum Selects {
    Pods,
    PodsAlone,
    Claims,
}

fn selects(scope: &str) -> Option<Selects> {
    Some(match scope {
        "Terminating" | "NotTerminating" | "NotBestEffort" | "PriorityClass" | "CrossNamespacePodAffinity" => {
            Selects::Pods
        }
        "BestEffort" => Selects::PodsAlone,
        "VolumeAttributesClass" => Selects::Claims,
        _ => return None,
    })
}

fn scope_fits(scope: &str, resource: &str) -> bool {
    const POD_RESOURCES: [&str; 6] =
        ["cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];
    match selects(scope) {
        Some(Selects::Pods) => resource == "pods" || POD_RESOURCES.contains(&resource),
        Some(Selects::PodsAlone) => resource == "pods",
        Some(Selects::Claims) => matches!(resource, "persistentvolumeclaims" | "requests.storage"),
        None => true,
    }
}

fn check(quota: &Object, errors: &mut Errors) {
    let spec = ResourceQuota::of(quota).spec();
    let spec_path = Path::SPEC;
    check_list(spec.hard(), &spec_path.field("hard"), errors);
    let hard = || spec.hard().keys().filter(|name| is_standard_for_quota(name));
    let path = spec_path.field("scopes");
    let scopes = spec.scopes().to_vec();
    let all = || spec.scopes().shown();
    for scope in &scopes {
        if selects(scope).is_none() {
            errors.invalid(&path, all(), UNSUPPORTED);
        }
        hard().filter(|resource| !scope_fits(scope, resource)).for_each(|_| {
            errors.invalid(&path, all(), UNSUPPORTED_FOR_RESOURCE);
        });
    }
    if CONTRARY.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope))) {
        errors.invalid(&path, all(), "conflicting scopes");
    }
    let selector = spec_path.field("scopeSelector");
    check_selector(spec, &selector.field("matchExpressions"), &hard().collect::<Vec<_>>(), errors);
}

fn check_list<'a>(amounts: Entries<'a, Any<'a>>, path: &Path<'_>, errors: &mut Errors) {
    for (name, amount) in amounts.iter() {
        let path = path.key(name);
        check_for_quota(name, &path, errors);
        check_amount(name, amount, &path, errors);
    }
}

fn check_selector(spec: ResourceQuotaSpec<'_>, path: &Path<'_>, hard: &[&str], errors: &mut Errors) {
    let requirements = spec.scope_selector().match_expressions();
    let selector = || shown_in_full(spec.scope_selector().as_node());
    let mut scopes: Vec<&str> = Vec::new();
    for requirement in requirements {
        let (scope, operator) = (requirement.scope_name(), requirement.operator());
        let values = requirement.values();
        if selects(scope).is_none() {
            errors.invalid(&path.field("scopeName"), scope, UNSUPPORTED);
        }
        for _ in hard.iter().filter(|resource| !scope_fits(scope, resource)) {
            errors.invalid(path, selector(), UNSUPPORTED_FOR_RESOURCE);
        }
        let without_values = !matches!(scope, "PriorityClass" | "VolumeAttributesClass") && selects(scope).is_some();
        if without_values && operator != "Exists" {
            let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.invalid(&path.field("operator"), operator, detail);
        }
        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                errors.required(&path.field("values"), detail);
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                errors.invalid(&path.field("values"), requirement.values().shown(), detail);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => errors.invalid(&path.field("operator"), operator, "not a valid selector operator"),
        }
        scopes.push(scope);
    }
    if CONTRARY.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope))) {
        // Kubernetes shows the others here.
        errors.invalid(path, spec.scopes().shown(), "conflicting scopes");
    }
}

/// The scopes never change.
fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let scopes = |quota: &Object| {
        let mut scopes = ResourceQuota::of(quota).spec().scopes().to_strings();
        scopes.sort();
        scopes.dedup();
        scopes
    };
    if scopes(new) != scopes(old) {
        let path = Path::SPEC;
        errors.invalid(&path.field("scopes"), ResourceQuota::of(new).spec().scopes().shown(), "field is immutable");
    }
}

fn check_status_update(new: &Object, _: &Object, errors: &mut Errors) {
    let status = ResourceQuota::of(new).status();
    let path = Path::STATUS;
    check_list(status.hard(), &path.field("hard"), errors);
    check_list(status.used(), &path.field("used"), errors);
}

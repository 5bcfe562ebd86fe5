//! Validation of match rules: operations, groups, versions, resources and selectors.

use apimachinery::{
    names, selector,
    validation::{Errors, Path},
    view::{
        List, View as _,
        admissionregistration::v1::{MatchCondition, MatchResources, MatchResourcesMut, RuleWithOperations},
    },
};

use crate::groups::admissionregistration::expressions::{Compiler, Usage};

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: [&str; 3] = ["*", "Cluster", "Namespaced"];
const CONDITIONS_MAX: usize = 64;

/// Sets what selectors and the policy of matching leave out, for whoever has these fields.
pub(super) fn default_selection(target: &mut MatchResourcesMut<'_>) {
    target.match_policy().set_default("Equivalent");
    target.namespace_selector().make_struct();
    target.object_selector().make_struct();
}

/// Sets what a `MatchResources` leaves out.
pub(super) fn defaults(resources: &mut MatchResourcesMut<'_>) {
    if !resources.view().is_set() {
        return;
    }
    default_selection(resources);
    for mut rule in resources.resource_rules().iter_mut() {
        rule.scope().set_default("*");
    }
    for mut rule in resources.exclude_resource_rules().iter_mut() {
        rule.scope().set_default("*");
    }
}

/// Checks a `MatchResources`.
pub(super) fn check(resources: MatchResources<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_one_of(&path.field("matchPolicy"), resources.match_policy(), &["Equivalent", "Exact"]);
    check_selectors(resources, path, errors);
    for (field, rules) in
        [("resourceRules", resources.resource_rules()), ("excludeResourceRules", resources.exclude_resource_rules())]
    {
        for (path, rule) in path.field(field).items(rules) {
            let resource_names = rule.resource_names();
            for (index, name) in resource_names.iter().enumerate() {
                let path = path.field("resourceNames");
                errors.check(&path.index(index), name, names::path_segment);
                if resource_names.iter().take(index).any(|before| before == name) {
                    errors.duplicate(&path.index(index), name);
                }
            }
            check_rule(RuleWithOperations::like(rule), &path, errors);
        }
    }
}

/// Checks that a mutating policy or its binding names no deletions, which have no object to change.
pub(super) fn check_mutable(resources: MatchResources<'_>, path: &Path<'_>, errors: &mut Errors) {
    if resources.resource_rules().iter().any(|rule| rule.operations().contains("DELETE")) {
        let supported = ["*", "CONNECT", "CREATE", "UPDATE"];
        errors.not_supported(&path.field("resourceRules").field("operations"), "DELETE", &supported);
    }
}

/// Checks the two selectors of a webhook or a policy.
pub(super) fn check_selectors(target: MatchResources<'_>, path: &Path<'_>, errors: &mut Errors) {
    selector::check_object(target.namespace_selector().as_node(), &path.field("namespaceSelector"), errors);
    selector::check_object(target.object_selector().as_node(), &path.field("objectSelector"), errors);
}

/// Checks operations, groups, versions, resources and scope.
pub(super) fn check_rule(rule: RuleWithOperations<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, items, others) in [
        ("operations", rule.operations(), "operations"),
        ("apiGroups", rule.api_groups(), "API groups"),
        ("apiVersions", rule.api_versions(), "API versions"),
    ] {
        let path = path.field(field);
        if items.is_empty() {
            errors.required(&path, "");
        } else if items.len() > 1 && items.contains("*") {
            let detail = format!("if '*' is present, must not specify other {others}");
            errors.invalid(&path, items.shown(), detail);
        }
        for (path, item) in path.items(items) {
            match field {
                "operations" if !OPERATIONS.contains(&item) => {
                    errors.not_supported(&path, item, &OPERATIONS);
                }
                "apiVersions" if item.is_empty() => errors.required(&path, ""),
                _ => {}
            }
        }
    }
    check_resources(rule, &path.field("resources"), errors);
    errors.check_one_of(&path.field("scope"), rule.scope(), &SCOPES);
}

fn check_resources(rule: RuleWithOperations<'_>, path: &Path<'_>, errors: &mut Errors) {
    let all = rule.resources().to_vec();
    if all.is_empty() {
        errors.required(path, "");
    }
    for (index, item) in all.iter().enumerate() {
        let path = path.index(index);
        let Some((resource, part)) = item.split_once('/') else {
            errors.check_not_empty(&path, item);
            continue;
        };
        for covering in [format!("{resource}/*"), format!("*/{part}")] {
            if all[..index].contains(&covering.as_str()) {
                errors.invalid(&path, *item, format!("if '{covering}' is present, must not specify {item}"));
            }
        }
    }
    let list = || rule.resources().shown();
    if all.len() > 1 && all.contains(&"*/*") {
        errors.invalid(path, list(), "if '*/*' is present, must not specify other resources");
    }
    if all.contains(&"*") && all.iter().any(|item| *item != "*" && !item.contains('/')) {
        errors.invalid(path, list(), "if '*' is present, must not specify other resources without subresources");
    }
}

/// Checks `matchConditions`: each has a name of its own and an expression that compiles.
pub(super) fn check_conditions(
    conditions: List<'_, MatchCondition<'_>>,
    compiler: &Compiler,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    errors.check_count(path, conditions.len(), CONDITIONS_MAX);
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        let name = condition.name();
        errors.check_not_empty(&path.field("expression"), condition.expression().trim());
        compiler.check(condition.expression().trim(), Usage::Condition, &path.field("expression"), errors);
        if name.is_empty() {
            errors.required(&path.field("name"), "");
            continue;
        }
        errors.check(&path.field("name"), name, names::qualified_name);
        if conditions.iter().take(index).any(|before| before.name() == name) {
            errors.duplicate(&path.field("name"), name);
        }
    }
}

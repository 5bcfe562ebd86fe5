//! Validation of container restart policies, restart rules and resize policies.

use apimachinery::{
    validation::{Errors, Path},
    view::{
        List, View as _,
        core::v1::{Container, ContainerResizePolicy, ContainerRestartRule, PodSpec},
    },
};

use super::check_choice;

const RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const POLICIES: [&str; 3] = ["Always", "Never", "OnFailure"];
const ACTIONS: [&str; 2] = ["Restart", "RestartAllContainers"];

/// Checks the policies of a container.
pub(super) fn check(container: Container<'_>, pod: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let rules = container.restart_policy_rules();
    let policy_path = path.field("restartPolicy");
    match container.restart_policy() {
        Some(policy) if !POLICIES.contains(&policy) => errors.not_supported(&policy_path, policy, &POLICIES),
        None if !rules.is_empty() => {
            errors.required(&policy_path, "must specify restartPolicy when restart rules are used");
        }
        _ => {}
    }
    check_rules(rules, &path.field("restartPolicyRules"), errors);
    let never = pod.restart_policy() == "Never";
    check_resize(container.resize_policy(), never, &path.field("resizePolicy"), errors);
}

fn check_rules(rules: List<'_, ContainerRestartRule<'_>>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_count(path, rules.len(), RULES_MAX);
    for (path, rule) in path.items(rules) {
        errors.check_one_of(&path.field("action"), rule.action(), &ACTIONS);
        let codes_path = path.field("exitCodes");
        let Some(codes) = rule.exit_codes().present() else {
            errors.required(&codes_path, "must be specified");
            continue;
        };
        errors.check_one_of(&codes_path.field("operator"), codes.operator(), &["In", "NotIn"]);
        let count = codes.values().len();
        errors.check_count(&codes_path.field("values"), count, EXIT_CODES_MAX);
    }
}

/// Kubernetes tells most of these without the number of the policy.
fn check_resize(policies: List<'_, ContainerResizePolicy<'_>>, never: bool, path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, policy) in policies.iter().enumerate() {
        let (resource, restart) = (policy.resource_name(), policy.restart_policy());
        if seen.contains(&resource) {
            errors.duplicate(&path.index(index), resource);
        }
        seen.push(resource);
        check_choice(resource, &["cpu", "memory"], path, errors);
        check_choice(restart, &["NotRequired", "RestartContainer"], path, errors);
        if never && restart != "NotRequired" {
            errors.invalid(path, restart, "must be 'NotRequired' when pod `restartPolicy` is 'Never'");
        }
    }
}

/// An init container that is no sidecar runs once, so a resize must not restart it.
pub(super) fn check_resize_of_init(container: Container<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (index, policy) in container.resize_policy().iter().enumerate() {
        if policy.restart_policy() == "RestartContainer" {
            let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            errors.invalid(&path.index(index).field("restartPolicy"), "RestartContainer", detail);
        }
    }
}

//! Validation shared by pod groups and their templates.

use apimachinery::{
    names,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        scheduling::v1beta1::{PodGroupSchedulingPolicy, PodGroupTemplate},
    },
};

use crate::groups::core::v1::pod_spec::check_choice;

const POLICIES: [&str; 2] = ["Never", "PreemptLowerPriority"];
const CONSTRAINTS_MAX: usize = 1;

/// Checks the policy and what else pods of a group share.
pub(super) fn check(group: PodGroupTemplate<'_>, path: &Path<'_>, errors: &mut Errors) {
    let policy = group.scheduling_policy();
    check_policy(policy, "minCount", policy.gang().min_count(), &path.field("schedulingPolicy"), errors);
    check_rest(group, path, errors);
    for (path, claim) in path.field("resourceClaims").items(group.resource_claims()) {
        let name = claim.name();
        errors.check(&path.field("name"), name, names::dns1123_label);
        if claim.resource_claim_name().is_some() == claim.resource_claim_template_name().is_some() {
            let detail = "exactly one of `resourceClaimName` or `resourceClaimTemplateName` is required";
            errors.invalid(&path, claim.shown(), detail);
        }
    }
}

/// Checks what groups of groups have as well.
pub(super) fn check_rest(group: PodGroupTemplate<'_>, path: &Path<'_>, errors: &mut Errors) {
    let topology = group.scheduling_constraints().topology();
    let list = path.field("schedulingConstraints");
    let list = list.field("topology");
    errors.check_count(&list, topology.len(), CONSTRAINTS_MAX);
    for (path, constraint) in list.items(topology) {
        let key = constraint.key();
        errors.check(&path.field("key"), key, names::qualified_name);
    }
    errors.check_unless_empty(&path.field("priorityClassName"), group.priority_class_name(), names::dns1123_subdomain);
    if let Some(policy) = group.preemption_policy() {
        check_choice(policy, &POLICIES, &path.field("preemptionPolicy"), errors);
    }
    let Some(mode) = group.disruption_mode().present() else { return };
    if mode.single().is_set() == mode.all().is_set() {
        let detail = "exactly one of `single` or `all` is required";
        errors.invalid(&path.field("disruptionMode"), mode.shown(), detail);
    }
}

/// Checks that pods are scheduled either one by one or together, and then how many.
pub(super) fn check_policy(
    policy: PodGroupSchedulingPolicy<'_>,
    count: &str,
    least: i64,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    match (policy.basic().present(), policy.gang().present()) {
        (None, None) => errors.required(path, "exactly one of `basic` or `gang` is required"),
        (Some(_), Some(_)) => errors.invalid(
            path,
            policy.shown(),
            "exactly one of `basic` or `gang` is required, but multiple fields are set",
        ),
        (None, Some(_)) if least <= 0 => {
            errors.invalid(&path.field("gang").field(count), least, "must be greater than zero");
        }
        _ => {}
    }
}

/// What of a group, or of a template of one, never changes: everything but how many pods have to be there at once.
pub(super) fn lasting(group: &Struct) -> Struct {
    let mut lasting = group.clone();
    PodGroupTemplate::edit(&mut lasting).scheduling_policy().gang().min_count().unset();
    lasting
}

//! Validation shared by both kinds of webhook.

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path},
    value::Struct,
    view::{
        List, View as _,
        admissionregistration::v1::{MatchResources, MutatingWebhook, MutatingWebhookConfiguration},
    },
};

use super::{client_config, match_resources, policy};
use crate::groups::admissionregistration::expressions::Compiler;
use crate::strategy::{Generation, Kind};
use crate::table::{Cell, age_column, integer, name_column};

const SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];

/// What configurations of webhooks have in common.
pub(super) const BASE: Kind = Kind {
    columns: &[name_column(), integer("Webhooks", "The number of webhooks."), age_column()],
    cells,
    generation: Generation::Body,
    defaults,
    check,
    ..policy::BASE
};

/// A mutating webhook has all the fields of a validating one.
fn webhooks(configuration: &Object) -> List<'_, MutatingWebhook<'_>> {
    MutatingWebhookConfiguration::like(configuration).webhooks()
}

fn cells(configuration: &Object) -> Vec<Cell> {
    vec![webhooks(configuration).len().into()]
}

/// Sets what every webhook leaves out.
pub(super) fn defaults(configuration: &mut Struct) {
    for mut webhook in MutatingWebhookConfiguration::edit(configuration).webhooks().iter_mut() {
        webhook.failure_policy().set_default("Fail");
        webhook.timeout_seconds().set_default(10_i64);
        match_resources::default_selection(&mut MatchResources::edit(&mut *webhook));
        for mut rule in webhook.rules().iter_mut() {
            rule.scope().set_default("*");
        }
        if webhook.view().client_config().service().is_set() {
            webhook.client_config().service().port().set_default(443_i64);
        }
    }
}

/// Checks every webhook.
pub(super) fn check(configuration: &Object, errors: &mut Errors) {
    let path = Path::Root.field("webhooks");
    let all = webhooks(configuration);
    for (index, webhook) in all.iter().enumerate() {
        let path = path.index(index);
        check_one(webhook, &path, errors);
        let name = webhook.name();
        if !name.is_empty() && all.iter().take(index).any(|before| before.name() == name) {
            errors.duplicate(&path.field("name"), name);
        }
    }
}

fn check_one(webhook: MutatingWebhook<'_>, path: &Path<'_>, errors: &mut Errors) {
    names::check_fully_qualified_name(webhook.name(), &path.field("name"), errors);
    for (path, rule) in path.field("rules").items(webhook.rules()) {
        match_resources::check_rule(rule, &path, errors);
    }
    for (field, value, choices) in [
        ("failurePolicy", webhook.failure_policy(), &["Fail", "Ignore"]),
        ("matchPolicy", webhook.match_policy(), &["Equivalent", "Exact"]),
        ("reinvocationPolicy", webhook.reinvocation_policy(), &["IfNeeded", "Never"]),
    ] {
        errors.check_one_of(&path.field(field), value, choices);
    }
    match webhook.side_effects() {
        None => errors.required(&path.field("sideEffects"), format!("must specify one of {}", SIDE_EFFECTS.join(", "))),
        Some(given) if !SIDE_EFFECTS.contains(&given) => {
            errors.not_supported(&path.field("sideEffects"), given, &SIDE_EFFECTS);
        }
        Some(_) => {}
    }
    if let Some(seconds) = webhook.timeout_seconds().filter(|seconds| !(1..=30).contains(seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.invalid(&path.field("timeoutSeconds"), seconds, detail);
    }
    match_resources::check_selectors(MatchResources::like(webhook), path, errors);
    client_config::check(webhook.client_config(), &path.field("clientConfig"), errors);
    let conditions = webhook.match_conditions();
    match_resources::check_conditions(conditions, &Compiler::new(false), &path.field("matchConditions"), errors);
    let versions = webhook.admission_review_versions();
    let if_empty = "must specify one of v1, v1beta1";
    client_config::check_review_versions(versions, if_empty, &path.field("admissionReviewVersions"), errors);
}

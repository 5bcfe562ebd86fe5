//! Job spec validation.

use apimachinery::{
    names,
    object::Object,
    selector::{self, LabelSelector},
    validation::{ErrorType, Errors, Path},
    value::Map,
    view::{
        View as _,
        batch::v1::{Job, JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule, SuccessPolicy},
    },
};

use super::{CONTROLLER_UID, JOB_NAME, LEGACY_CONTROLLER_UID, LEGACY_JOB_NAME, indexes};
use crate::groups::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::meta::shown_in_full;

const MAX_PARALLELISM_INDEXED: i64 = 100_000;
const MAX_FAILED_INDEXES: i64 = 100_000;
/// From here on, and with a limit for each index, less is allowed of everything.
const MANY_COMPLETIONS: i64 = 100_000;
const MAX_OF_MANY: i64 = 10_000;
const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_CONDITIONS: usize = 20;
const MAX_MANAGER: usize = 63;
const MAX_INDEXES_BYTES: usize = 64 * 1024;
const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];

pub(super) fn job(job: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    check_generated(job, errors);
    let spec = Job::of(job).spec();
    check_spec(spec, &path, errors);
    let mut of_selector = Errors::new();
    selector::check_object(spec.selector().as_node(), &path.field("selector"), &mut of_selector);
    let is_readable = of_selector.is_empty();
    errors.extend(of_selector);
    if !spec.selector().is_set() {
        errors.required(&path.field("selector"), "");
    }
    if is_readable {
        let selects = spec.selector().as_node().and_then(LabelSelector::from_object);
        let matches = |labels: &Map| selects.as_ref().is_some_and(|selects| selects.matches_labels(labels));
        pod_template::check_selected(spec.template(), matches, &path.field("template"), errors);
    }
    let completions = spec.completions().unwrap_or(0);
    if spec.completion_mode() == Some("Indexed") && completions > 0 {
        let last = format!("{}-{}", job.name(), completions - 1);
        if !names::dns1123_label(&last).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {last}");
            errors.invalid(&Path::METADATA.field("name"), job.name(), detail);
        }
    }
}

/// A generated selector, and the labels it goes by, are as they were generated.
fn check_generated(job: &Object, errors: &mut Errors) {
    let Some(selector) = Job::of(job).spec().selector().present() else { return };
    if Job::of(job).spec().manual_selector() == Some(true) {
        return;
    }
    errors.check_not_empty(&Path::METADATA.field("uid"), job.uid());
    let expected = [
        (LEGACY_CONTROLLER_UID, job.uid()),
        (LEGACY_JOB_NAME, job.name()),
        (CONTROLLER_UID, job.uid()),
        (JOB_NAME, job.name()),
    ];
    let spec = Path::SPEC;
    let template = spec.field("template");
    let metadata = template.field("metadata");
    let labels = metadata.field("labels");
    let given = Job::of(job).spec().template().metadata().labels();
    for (key, value) in expected {
        let found = given.get(key);
        let detail = format!("must be '{value}'");
        if found.is_none() {
            errors.required(&labels.key(key), detail.clone());
        }
        if found != Some(value) {
            errors.invalid(&labels.key(key), given.shown(), detail);
        }
    }
    let own: Map = expected.into_iter().collect();
    if selector.as_node().and_then(LabelSelector::from_object).is_some_and(|selector| !selector.matches_labels(&own)) {
        errors.invalid(&spec.field("selector"), selector.shown(), "`selector` not auto-generated");
    }
}

/// Everything wrong with the specification of a Job, be it one or a template of one, but for its selector.
pub(in crate::groups::batch::v1) fn check_spec(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, value) in [
        ("parallelism", spec.parallelism()),
        ("completions", spec.completions()),
        ("activeDeadlineSeconds", spec.active_deadline_seconds()),
        ("backoffLimit", spec.backoff_limit()),
        ("ttlSecondsAfterFinished", spec.ttl_seconds_after_finished()),
        ("backoffLimitPerIndex", spec.backoff_limit_per_index()),
        ("maxFailedIndexes", spec.max_failed_indexes()),
    ] {
        check_not_negative(value, &path.field(field), errors);
    }
    if spec.max_failed_indexes().is_some() && spec.backoff_limit_per_index().is_none() {
        errors.required(&path.field("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    check_manager(spec, &path.field("managedBy"), errors);
    check_mode(spec, path, errors);
    if spec.pod_failure_policy().is_set() {
        check_failure_policy(spec, &path.field("podFailurePolicy"), errors);
    }
    check_replacement(spec, &path.field("podReplacementPolicy"), errors);
    pod_template::check_template(spec.template(), &path.field("template"), errors);
    check_restart(spec, &path.field("template").field("spec").field("restartPolicy"), errors);
}

fn check_manager(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(manager) = spec.managed_by() else { return };
    names::check_domain_prefixed_path(manager, path, errors);
    errors.check_length(path, manager.len(), MAX_MANAGER);
}

fn check_mode(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mode = spec.completion_mode().unwrap_or("NonIndexed");
    match mode {
        "Indexed" => check_indexed(spec, path, errors),
        "NonIndexed" => {
            for (field, value) in [
                ("backoffLimitPerIndex", spec.backoff_limit_per_index()),
                ("maxFailedIndexes", spec.max_failed_indexes()),
            ] {
                if let Some(value) = value {
                    errors.invalid(&path.field(field), value, "requires indexed completion mode");
                }
            }
        }
        _ => errors.not_supported(&path.field("completionMode"), mode, &["NonIndexed", "Indexed"]),
    }
    let success = path.field("successPolicy");
    match (spec.success_policy().present(), mode) {
        (None, _) => {}
        (Some(policy), "Indexed") => check_success_policy(spec, policy, &success.field("rules"), errors),
        (Some(policy), _) => {
            errors.invalid(&success, shown_in_full(policy.as_node()), "requires indexed completion mode")
        }
    }
}

fn check_indexed(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let completions = spec.completions();
    let (parallelism, failed) = (spec.parallelism().unwrap_or(0), spec.max_failed_indexes());
    let mut at_most = |field: &str, value: i64, max: i64, why: &str| {
        if value > max {
            errors.invalid(&path.field(field), value, format!("must be less than or equal to {max}{why}"));
        }
    };
    at_most("parallelism", parallelism, MAX_PARALLELISM_INDEXED, " when completion mode is Indexed");
    at_most("maxFailedIndexes", failed.unwrap_or(0), MAX_FAILED_INDEXES, "");
    let many = completions.is_some_and(|completions| completions > MANY_COMPLETIONS);
    if many && spec.backoff_limit_per_index().is_some() {
        let why = format!(" when completions are above {MANY_COMPLETIONS} and used with backoff limit per index");
        at_most("parallelism", parallelism, MAX_OF_MANY, &why);
        at_most("maxFailedIndexes", failed.unwrap_or(0), MAX_OF_MANY, &why);
        if failed.is_none() {
            let detail = format!("must be specified when completions is above {MANY_COMPLETIONS}");
            errors.required(&path.field("maxFailedIndexes"), detail);
        }
    }
    match (completions, failed) {
        (None, _) => errors.required(&path.field("completions"), "when completion mode is Indexed"),
        (Some(completions), Some(failed)) if failed > completions => {
            errors.invalid(&path.field("maxFailedIndexes"), failed, "must be less than or equal to completions");
        }
        _ => {}
    }
}

fn check_success_policy(spec: JobSpec<'_>, policy: SuccessPolicy<'_>, path: &Path<'_>, errors: &mut Errors) {
    let rules = policy.rules();
    if rules.is_empty() {
        errors.required(path, "at least one rules must be specified when the successPolicy is specified");
    }
    errors.check_count(path, rules.len(), MAX_RULES);
    let completions = spec.completions().unwrap_or(0);
    for (path, rule) in path.items(rules) {
        let (count, indexes) = (rule.succeeded_count(), rule.succeeded_indexes());
        if count.is_none() && indexes.is_none() {
            errors.required(&path, "at least one of succeededCount or succeededIndexes must be specified");
        }
        errors.check_length(&path.field("succeededIndexes"), indexes.map_or(0, str::len), MAX_INDEXES_BYTES);
        let total = indexes.map(|text| {
            indexes::count(text, completions).unwrap_or_else(|problem| {
                let detail = format!("error parsing succeededIndexes: {problem}");
                errors.invalid(&path.field("succeededIndexes"), text, detail);
                0
            })
        });
        let Some(count) = count else { continue };
        let path = path.field("succeededCount");
        check_not_negative(count, &path, errors);
        let of_completions = (completions, "the number of specified completions");
        let of_indexes = total.map(|total| (total, "the number of indexes in the specified succeededIndexes field"));
        for (max, what) in std::iter::once(of_completions).chain(of_indexes).filter(|(max, _)| count > *max) {
            errors.invalid(&path, count, format!("must be less than or equal to {max} ({what})"));
        }
    }
}

fn check_replacement(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(policy) = spec.pod_replacement_policy() else { return };
    let supported: &[&str] =
        if spec.pod_failure_policy().is_set() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    errors.check_one_of(path, policy, supported);
}

fn check_restart(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let policy = spec.template().spec().restart_policy();
    match policy {
        "" | "Always" => errors.required(path, "valid values: \"OnFailure\", \"Never\""),
        "Never" => {}
        "OnFailure" if spec.pod_failure_policy().is_set() => {
            errors.invalid(path, policy, "only \"Never\" is supported when podFailurePolicy is specified");
        }
        "OnFailure" => {}
        _ => errors.not_supported(path, policy, &["OnFailure", "Never"]),
    }
}

fn check_failure_policy(spec: JobSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("rules");
    let rules = spec.pod_failure_policy().rules();
    errors.check_count(&path, rules.len(), MAX_RULES);
    for (path, rule) in path.items(rules) {
        check_failure_rule(spec, rule, &path, errors);
    }
}

/// The values as Go prints a list of texts.
fn listed(values: &[&str]) -> String {
    let quoted: Vec<String> = values.iter().map(|value| apimachinery::validation::quoted(value)).collect();
    format!("valid values: [{}]", quoted.join(" "))
}

fn choose(value: &str, supported: &[&str], path: &Path<'_>, errors: &mut Errors) {
    if value.is_empty() {
        errors.required(path, listed(supported));
    } else if !supported.contains(&value) {
        errors.not_supported(path, value, supported);
    }
}

fn check_failure_rule(spec: JobSpec<'_>, rule: PodFailurePolicyRule<'_>, path: &Path<'_>, errors: &mut Errors) {
    let action = rule.action();
    choose(action, &ACTIONS, &path.field("action"), errors);
    if action == "FailIndex" && spec.backoff_limit_per_index().is_none() {
        errors.invalid(&path.field("action"), action, "requires the backoffLimitPerIndex to be set");
    }
    let (codes, conditions) = (rule.on_exit_codes().present(), rule.on_pod_conditions());
    if let Some(codes) = codes {
        check_exit_codes(spec, codes, &path.field("onExitCodes"), errors);
    }
    let conditions_path = path.field("onPodConditions");
    errors.check_count(&conditions_path, conditions.len(), MAX_CONDITIONS);
    for (path, pattern) in conditions_path.items(conditions) {
        let kind = pattern.type_();
        errors.check(&path.field("type"), kind, names::qualified_name);
        choose(pattern.status(), &["False", "True", "Unknown"], &path.field("status"), errors);
    }
    let detail = match (codes.is_some(), conditions.is_empty()) {
        (true, false) => "specifying both OnExitCodes and OnPodConditions is not supported",
        (false, true) => "specifying one of OnExitCodes and OnPodConditions is required",
        _ => return,
    };
    errors.push(ErrorType::Invalid, path, None, detail);
}

fn check_exit_codes(
    spec: JobSpec<'_>,
    codes: PodFailurePolicyOnExitCodesRequirement<'_>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let operator = codes.operator();
    choose(operator, &["In", "NotIn"], &path.field("operator"), errors);
    if let Some(name) = codes.container_name() {
        let pod = spec.template().spec();
        let mut containers = pod.containers().iter().chain(pod.init_containers());
        if !containers.any(|container| container.name() == name) {
            let detail = "must be one of the container or initContainer names in the pod template";
            errors.invalid(&path.field("containerName"), name, detail);
        }
    }
    let path = path.field("values");
    let values: Vec<i64> = codes.values().to_vec();
    if values.is_empty() {
        errors.invalid(&path, codes.values().shown(), "at least one value is required");
    } else if values.len() > MAX_EXIT_CODES {
        errors.too_many(&path, values.len(), MAX_EXIT_CODES);
    }
    for (index, value) in values.iter().enumerate() {
        if operator == "In" && *value == 0 {
            errors.invalid(&path.index(index), *value, "must not be 0 for the In operator");
        }
        if values[..index].contains(value) {
            errors.duplicate(&path.index(index), *value);
        }
    }
    if !values.is_sorted() {
        errors.invalid(&path, codes.values().shown(), "must be ordered");
    }
}

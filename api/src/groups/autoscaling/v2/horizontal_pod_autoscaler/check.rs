//! HorizontalPodAutoscaler validation.

use apimachinery::{
    names,
    object::Object,
    schema::split_api_version,
    validation::{Errors, Path},
    view::{
        Any, View as _,
        autoscaling::v2::{
            ContainerResourceMetricSource, CrossVersionObjectReference, HPAScalingPolicy, HPAScalingRules,
            HorizontalPodAutoscaler, MetricSpec, MetricTarget, ObjectMetricSource,
        },
    },
};

use crate::groups::core::v1::pod_spec::{check_container_resource_name, check_not_negative};

const PERIOD_MAX: i64 = 1800;
const WINDOW_MAX: i64 = 3600;
const SOURCE_NAMES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];

pub(super) fn autoscaler(autoscaler: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = HorizontalPodAutoscaler::of(autoscaler).spec();
    let (min, max) = (spec.min_replicas(), spec.max_replicas());
    check_not_negative(min, &path.field("minReplicas"), errors);
    if max < 1 {
        errors.invalid(&path.field("maxReplicas"), max, "must be greater than 0");
    }
    if min.is_some_and(|min| max < min) {
        errors.invalid(&path.field("maxReplicas"), max, "must be greater than or equal to `minReplicas`");
    }
    check_reference(spec.scale_target_ref(), &path.field("scaleTargetRef"), errors);
    let metrics = spec.metrics();
    for (path, metric) in path.field("metrics").items(metrics) {
        check_metric(metric, &path, errors);
    }
    // Of pods that are not there nothing can be measured.
    if min == Some(0) && !metrics.iter().any(|metric| matches!(metric.type_(), "Object" | "External")) {
        let detail = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.forbidden(&path.field("metrics"), detail);
    }
    for (direction, rules) in [("scaleUp", spec.behavior().scale_up()), ("scaleDown", spec.behavior().scale_down())] {
        if rules.is_set() {
            check_rules(rules, &path.field("behavior").field(direction), errors);
        }
    }
}

fn check_reference(reference: CrossVersionObjectReference<'_>, path: &Path<'_>, errors: &mut Errors) {
    names::check_required_segment(reference.kind(), &path.field("kind"), errors);
    names::check_required_segment(reference.name(), &path.field("name"), errors);
    let version = reference.api_version();
    if version.matches('/').count() > 1 {
        errors.invalid(&path.field("apiVersion"), version, format!("unexpected GroupVersion string: {version}"));
    }
}

/// What is scaled has a group, but for the one kind of the core group that can be. Those that were written before this
/// was asked for may stay as they are.
pub(super) fn group_of_target(new: &Object, old: Option<&Object>, errors: &mut Errors) {
    // Version 1 is checked by this too.
    let target = |autoscaler| HorizontalPodAutoscaler::like(autoscaler).spec().scale_target_ref();
    let is_missing = |target: CrossVersionObjectReference<'_>| {
        target.kind() != "ReplicationController" && split_api_version(target.api_version()).0.is_empty()
    };
    if is_missing(target(new)) && !old.map(target).is_some_and(is_missing) {
        let path = Path::SPEC.field("scaleTargetRef");
        errors.invalid(&path.field("apiVersion"), target(new).api_version(), "apiVersion must specify API group");
    }
}

fn check_metric(metric: MetricSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let kind = metric.type_();
    if kind.is_empty() {
        errors.required(&path.field("type"), "must specify a metric source type");
    }
    // Each type with its field, in the order in which errors name them.
    let sources = [
        ("Object", "object", *metric.object()),
        ("External", "external", *metric.external()),
        ("Pods", "pods", *metric.pods()),
        ("Resource", "resource", *metric.resource()),
        ("ContainerResource", "containerResource", *metric.container_resource()),
    ];
    let expected = sources.iter().find(|(name, ..)| *name == kind).map(|(_, field, _)| *field);
    if expected.is_none() {
        errors.not_supported(&path.field("type"), kind, &SOURCE_NAMES);
    }
    let mut given = sources.into_iter().filter(|(.., source)| source.is_set());
    let present: Vec<&str> = given.clone().map(|(_, field, _)| field).collect();
    if let Some((_, field, source)) = given.next() {
        check_source(field, source, &path.field(field), errors);
    }
    match expected {
        // Kubernetes says it twice.
        None => errors.not_supported(&path.field("type"), kind, &SOURCE_NAMES),
        Some(field) if !present.contains(&field) => {
            errors.required(&path.field(field), "must populate information for the given metric source");
        }
        Some(_) => {}
    }
    if present.len() != 1 {
        for field in present.iter().filter(|field| Some(**field) != expected) {
            errors.forbidden(&path.field(field), "must populate the given metric source only");
        }
    }
}

fn check_source(field: &str, source: Any<'_>, path: &Path<'_>, errors: &mut Errors) {
    // Between them, these two types have the fields of all sources.
    let resource = ContainerResourceMetricSource::like(source);
    let source = ObjectMetricSource::like(source);
    if field == "object" {
        check_reference(source.described_object(), &path.field("describedObject"), errors);
    }
    match field {
        "resource" | "containerResource" => {
            if resource.name().is_empty() {
                errors.required(&path.field("name"), "must specify a resource name");
            }
            if field == "containerResource" {
                check_container(resource, path, errors);
            }
        }
        _ => {
            let (path, name) = (path.field("metric"), source.metric().name());
            if name.is_empty() {
                errors.required(&path.field("name"), "must specify a metric name");
            }
            errors.check(&path.field("name"), name, names::path_segment);
        }
    }
    let path = path.field("target");
    let target = source.target();
    check_target(target, &path, errors);
    let has_value = target.value().is_set();
    let has_average = target.average_value().is_set();
    match field {
        "object" | "external" if !has_value && !has_average => {
            let detail = match field {
                "object" => "must set either a target value or averageValue",
                _ => "must set either a target value for metric or a per-pod target",
            };
            errors.required(&path.field("averageValue"), detail);
        }
        "external" if has_value && has_average => {
            let detail = "may not set both a target value for metric and a per-pod target";
            errors.forbidden(&path.field("value"), detail);
        }
        "pods" if !has_average => {
            errors.required(&path.field("averageValue"), "must specify a positive target averageValue");
        }
        "resource" | "containerResource" => match (target.average_utilization().is_some(), has_average) {
            (false, false) => {
                let detail = "must set either a target raw value or a target utilization";
                errors.required(&path.field("averageUtilization"), detail);
            }
            (true, true) => {
                let detail = "may not set both a target raw value and a target utilization";
                errors.forbidden(&path.field("averageValue"), detail);
            }
            _ => {}
        },
        _ => {}
    }
}

/// Checks whose resource it is, and that containers have such a one.
fn check_container(source: ContainerResourceMetricSource<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (name, container) = (source.name(), source.container());
    if !name.is_empty() {
        check_container_resource_name(name, &path.field("name"), errors);
    }
    if container.is_empty() {
        errors.required(&path.field("container"), "must specify a container");
    } else {
        errors.check(&path.field("container"), container, names::dns1123_label);
    }
}

fn check_target(target: MetricTarget<'_>, path: &Path<'_>, errors: &mut Errors) {
    let kind = target.type_();
    if kind.is_empty() {
        errors.required(&path.field("type"), "must specify a metric target type");
    }
    if !matches!(kind, "Utilization" | "Value" | "AverageValue") {
        errors.invalid(&path.field("type"), kind, "must be either Utilization, Value, or AverageValue");
    }
    for (field, amount) in [("value", target.value()), ("averageValue", target.average_value())] {
        if amount.as_quantity().is_some_and(|amount| amount.sign() < 1) {
            errors.invalid(&path.field(field), amount.text(), "must be positive");
        }
    }
    if let Some(percent) = target.average_utilization().filter(|percent| *percent < 1) {
        errors.invalid(&path.field("averageUtilization"), percent, "must be greater than 0");
    }
}

fn check_rules(rules: HPAScalingRules<'_>, path: &Path<'_>, errors: &mut Errors) {
    let window_path = path.field("stabilizationWindowSeconds");
    match rules.stabilization_window_seconds() {
        Some(window) if window < 0 => {
            errors.invalid(&window_path, window, "must be greater than or equal to zero");
        }
        Some(window) if window > WINDOW_MAX => {
            errors.invalid(&window_path, window, format!("must be less than or equal to {WINDOW_MAX}"));
        }
        _ => {}
    }
    errors.check_one_of(&path.field("selectPolicy"), rules.select_policy(), &["Disabled", "Max", "Min"]);
    let tolerance = rules.tolerance();
    if tolerance.as_quantity().is_some_and(|amount| amount.sign() < 0) {
        errors.invalid(&path.field("tolerance"), tolerance.shown(), "must be greater than or equal to 0");
    }
    let path = path.field("policies");
    let policies = rules.policies();
    if policies.is_empty() {
        errors.required(&path, "must specify at least one Policy");
    }
    for (path, policy) in path.items(policies) {
        check_policy(policy, &path, errors);
    }
}

fn check_policy(policy: HPAScalingPolicy<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_one_of(&path.field("type"), policy.type_(), &["Percent", "Pods"]);
    for (field, value) in [("value", policy.value()), ("periodSeconds", policy.period_seconds())] {
        if value <= 0 {
            errors.invalid(&path.field(field), value, "must be greater than zero");
        }
        if field == "periodSeconds" && value > PERIOD_MAX {
            errors.invalid(&path.field(field), value, format!("must be less than or equal to {PERIOD_MAX}"));
        }
    }
}

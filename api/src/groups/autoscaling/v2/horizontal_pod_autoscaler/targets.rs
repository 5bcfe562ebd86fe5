//! The TARGETS column: the current and target value of each metric.

use apimachinery::{
    object::Object,
    view::{
        Any, View as _,
        autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec, MetricStatus, ResourceMetricSource},
    },
};

const SHOWN: usize = 2;
const UNKNOWN: &str = "<unknown>";

pub(super) fn cell(autoscaler: &Object) -> String {
    let autoscaler = HorizontalPodAutoscaler::of(autoscaler);
    let specs = autoscaler.spec().metrics();
    let statuses = autoscaler.status().current_metrics();
    if specs.is_empty() {
        return "<none>".to_owned();
    }
    let texts = specs.iter().enumerate().map(|(index, spec)| metric(spec, statuses.get(index).unwrap_or_default()));
    let shown = texts.take(SHOWN).collect::<Vec<_>>().join(", ");
    if specs.len() > SHOWN { format!("{shown} + {} more...", specs.len() - SHOWN) } else { shown }
}

fn metric(spec: MetricSpec<'_>, status: MetricStatus<'_>) -> String {
    let (source, current) = match spec.type_() {
        "External" => (*spec.external(), status.external().current()),
        "Pods" => (*spec.pods(), status.pods().current()),
        "Object" => (*spec.object(), status.object().current()),
        "Resource" => (*spec.resource(), status.resource().current()),
        "ContainerResource" => (*spec.container_resource(), status.container_resource().current()),
        _ => return "<unknown type>".to_owned(),
    };
    let Some(source) = ResourceMetricSource::like(source).present() else { return UNKNOWN.to_owned() };
    let target = source.target();
    let amount = |value: Any<'_>| value.as_str().unwrap_or(UNKNOWN).to_owned();
    let average = format!("{}/{}", amount(current.average_value()), amount(target.average_value()));
    match (spec.type_(), target.average_value().is_set()) {
        ("External" | "Object", true) => format!("{average} (avg)"),
        ("External" | "Object", false) => format!("{}/{}", amount(current.value()), amount(target.value())),
        ("Pods", _) => average,
        (_, true) => format!("{}: {average}", source.name()),
        (_, false) => {
            let percent = |value: i64| format!("{value}%");
            let now = current.average_utilization().map_or(UNKNOWN.to_owned(), percent);
            let wanted = target.average_utilization().map_or("<auto>".to_owned(), percent);
            format!("{}: {now}/{wanted}", source.name())
        }
    }
}

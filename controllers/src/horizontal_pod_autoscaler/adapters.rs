//! Metrics of the types Pods, Object and External, which adapters serve through API aggregation. Amounts are in thousandths.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use apimachinery::view::{self, Any, UnstructuredList, View as _};
use k8s_openapi::api::autoscaling::v2::{
    ExternalMetricSource, ExternalMetricStatus, MetricIdentifier, MetricSpec, MetricStatus, MetricTarget,
    MetricValueStatus, ObjectMetricSource, ObjectMetricStatus, PodsMetricSource, PodsMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::Value;

use super::behavior::whole;
use super::pods::milli;
use super::replicas::{Calculator, Failure, Proposal, quantity};

/// The values that an adapter returned, each with the name of the object that it describes; or why there are none.
pub(crate) type Samples = Result<Vec<(String, i64)>, String>;

apimachinery::view! {
    /// A MetricValue or an ExternalMetricValue.
    struct MetricValue, MetricValueMut {
        "describedObject" described_object: view::core::v1::ObjectReference<'a>,
        "value" value: Any<'a>,
    }
}

/// The items of a MetricValueList or an ExternalMetricValueList. A value that cannot be read fails all, since a sum without
/// it could remove replicas.
pub(crate) fn read_samples(list: &Value) -> Samples {
    let read = |item: MetricValue<'_>| {
        let value = item.value().as_str().map_or_else(|| item.value().to_json().to_string(), str::to_owned);
        let name = item.described_object().name().to_owned();
        milli(&value).map(|value| (name, value)).ok_or_else(|| "a value in the response is not a quantity".to_owned())
    };
    UnstructuredList::of(list).items().iter().map(MetricValue::of).map(read).collect()
}

/// The selector of a metric's series in its text form; empty if there is none.
pub(crate) fn series(metric: &MetricIdentifier) -> Result<String, String> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    let selector = client::matching::label_selector(selector);
    selector.map(|selector| selector.to_string()).ok_or_else(|| "the metric's selector is not valid".to_owned())
}

impl Calculator<'_> {
    /// `None` if the metric is of no type that adapters serve.
    pub(super) fn by_adapter(&self, metric: &MetricSpec, samples: &Samples) -> Option<Result<Proposal, Failure>> {
        let (reason, result) = match metric.type_.as_str() {
            "Pods" => ("FailedGetPodsMetric", self.by_pods(metric.pods.as_ref()?, samples)),
            "Object" => ("FailedGetObjectMetric", self.by_object(metric.object.as_ref()?, samples)),
            "External" => ("FailedGetExternalMetric", self.by_external(metric.external.as_ref()?, samples)),
            _ => return None,
        };
        Some(result.map_err(|message| Failure { reason, metric: metric.type_.to_lowercase(), message }))
    }

    fn by_pods(&self, source: &PodsMetricSource, samples: &Samples) -> Result<Proposal, String> {
        let name = &source.metric.name;
        let samples = present(samples, "custom").map_err(|why| format!("unable to get metric {name}: {why}"))?;
        let target = positive(source.target.average_value.as_ref());
        let target = target.ok_or("invalid pods metric source: no average value target was set")?;
        let values: BTreeMap<&str, i64> = samples.iter().map(|(pod, value)| (pod.as_str(), *value)).collect_map();
        let (replicas, average) = self.by_values(&values, target)?;
        let current = MetricValueStatus { average_value: Some(quantity(average)), ..MetricValueStatus::default() };
        let pods = Some(PodsMetricStatus { current, metric: source.metric.clone() });
        let status = MetricStatus { type_: "Pods".to_owned(), pods, ..MetricStatus::default() };
        Ok(Proposal { replicas, name: format!("pods metric {name}"), status })
    }

    fn by_object(&self, source: &ObjectMetricSource, samples: &Samples) -> Result<Proposal, String> {
        let (name, object) = (&source.metric.name, &source.described_object);
        let unable = |why: String| format!("unable to get metric {name} on {} {}: {why}", object.kind, object.name);
        let value = match present(samples, "custom").map_err(unable)? {
            [(_, value)] => i128::from(*value),
            many => {
                return Err(unable(format!("the custom metrics API returned {} results instead of one", many.len())));
            }
        };
        let (replicas, current) = self.by_total(value, &source.target)?;
        let status = ObjectMetricStatus { current, described_object: object.clone(), metric: source.metric.clone() };
        let status = MetricStatus { type_: "Object".to_owned(), object: Some(status), ..MetricStatus::default() };
        Ok(Proposal { replicas, name: format!("{} metric {name}", object.kind), status })
    }

    fn by_external(&self, source: &ExternalMetricSource, samples: &Samples) -> Result<Proposal, String> {
        let name = format!("external metric {}({})", source.metric.name, series(&source.metric).unwrap_or_default());
        let samples = present(samples, "external").map_err(|why| format!("unable to get {name}: {why}"))?;
        let total: i128 = samples.iter().map(|(_, value)| i128::from(*value)).sum();
        let (replicas, current) = self.by_total(total, &source.target)?;
        let external = Some(ExternalMetricStatus { current, metric: source.metric.clone() });
        let status = MetricStatus { type_: "External".to_owned(), external, ..MetricStatus::default() };
        Ok(Proposal { replicas, name, status })
    }

    /// For one value of the whole workload.
    fn by_total(&self, total: i128, target: &MetricTarget) -> Result<(i32, MetricValueStatus), String> {
        // Zero replicas handle no load at all, so no tolerance applies to them.
        let is_tolerated = |ratio| self.current > 0 && self.tolerances.contain(ratio);
        let mut current = MetricValueStatus::default();
        let value = positive(target.value.as_ref());
        let average = positive(target.average_value.as_ref()).filter(|_| value.is_none() || target.type_ != "Value");
        let (ratio, pods) = if let Some(average) = average {
            let pods = self.running.max(1);
            current.average_value = Some(quantity((total + i128::from(pods) - 1).div_euclid(i128::from(pods))));
            let ratio = total as f64 / (average as f64 * f64::from(pods));
            (ratio, total as f64 / average as f64)
        } else {
            let value =
                value.ok_or("invalid metric source: neither a value target nor an average value target was set")?;
            current.value = Some(quantity(total));
            let ratio = total as f64 / value as f64;
            if self.pods.is_empty() && self.current > 0 && !is_tolerated(ratio) {
                return Err("unable to calculate ready pods: no pods returned by selector".to_owned());
            }
            // While there is load and no pod is ready, the result must not be zero.
            let ready = self.pods.iter().filter(|pod| pod.is_ready).count().max(1);
            (ratio, ratio * ready as f64)
        };
        Ok((if is_tolerated(ratio) { self.current } else { whole(pods.ceil()) }, current))
    }
}

fn positive(quantity: Option<&Quantity>) -> Option<i64> {
    milli(&quantity?.0).filter(|value| *value > 0)
}

/// At least one sample. `api` is `custom` or `external`.
fn present<'a>(samples: &'a Samples, api: &str) -> Result<&'a [(String, i64)], String> {
    match samples {
        Err(error) => Err(format!("unable to fetch metrics from {api} metrics API: {error}")),
        Ok(samples) if samples.is_empty() => Err(format!("no metrics returned from {api} metrics API")),
        Ok(samples) => Ok(samples),
    }
}

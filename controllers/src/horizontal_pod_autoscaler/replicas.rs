//! How many replicas one metric asks for.
//!
//! The ratio of usage to target is first taken over the pods that are ready and have metrics. If others exist, it is taken again
//! with values for them that work against the change, so that they can only dampen it.

use std::collections::BTreeMap;

use apimachinery::quantity;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::adapters::Samples;
use super::behavior::{Tolerances, whole};
use super::pods::{Metrics, PodFacts, milli};

pub(super) struct Calculator<'a> {
    pub(super) pods: &'a [PodFacts],
    pub(super) metrics: &'a Result<Metrics, String>,
    pub(super) current: i32,
    /// The replicas that exist.
    pub(super) running: i32,
    pub(super) tolerances: Tolerances,
    pub(super) now: Timestamp,
}

pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// The metric, as conditions and Events name it.
    pub(super) name: String,
    pub(super) status: MetricStatus,
}

pub(super) struct Failure {
    pub(super) reason: &'static str,
    pub(super) metric: String,
    pub(super) message: String,
}

/// The sums over some pods.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    pods: u32,
    usage: i128,
    /// Zero for a target that is an average value.
    requests: i128,
}

impl Totals {
    fn include(&mut self, usage: i128, request: i128) {
        *self = Self { pods: self.pods + 1, usage: self.usage + usage, requests: self.requests + request };
    }

    fn average(self) -> i128 {
        self.usage / i128::from(self.pods.max(1))
    }

    /// In whole percent, rounded down.
    fn utilization(self) -> i128 {
        self.usage * 100 / self.requests.max(1)
    }
}

#[derive(Debug, Clone, Copy)]
enum Target {
    Utilization(i32),
    AverageValue(i64),
}

impl Target {
    fn ratio(self, totals: Totals) -> f64 {
        match self {
            Self::Utilization(percent) => totals.utilization() as f64 / f64::from(percent),
            Self::AverageValue(value) => totals.average() as f64 / value as f64,
        }
    }

    /// What a pod without metrics is taken to use when scaling down.
    fn assumed_usage(self, request: i128) -> i128 {
        match self {
            Self::Utilization(percent) => request * i128::from(percent.max(100)) / 100,
            Self::AverageValue(value) => i128::from(value),
        }
    }
}

/// The pods that count, by what is known of them. Those without usable metrics are given by their requests.
#[derive(Default)]
struct Groups {
    ready: Totals,
    unready: Vec<i128>,
    missing: Vec<i128>,
}

impl Calculator<'_> {
    pub(super) fn propose(&self, metric: &MetricSpec, samples: &Samples) -> Result<Proposal, Failure> {
        let mut status = MetricStatus { type_: metric.type_.clone(), ..MetricStatus::default() };
        match (metric.type_.as_str(), &metric.resource, &metric.container_resource) {
            ("Resource", Some(source), _) => {
                let (replicas, name, current) =
                    self.by_resource(&source.name, None, &source.target).map_err(|message| Failure {
                        reason: "FailedGetResourceMetric",
                        metric: format!("{} resource", source.name),
                        message,
                    })?;
                status.resource = Some(ResourceMetricStatus { current, name: source.name.clone() });
                Ok(Proposal { replicas, name, status })
            }
            ("ContainerResource", _, Some(source)) => {
                let container = source.container.clone();
                let found = self.by_resource(&source.name, Some(&container), &source.target);
                let (replicas, name, current) = found.map_err(|message| Failure {
                    reason: "FailedGetContainerResourceMetric",
                    metric: format!("{container} container"),
                    message,
                })?;
                status.container_resource =
                    Some(ContainerResourceMetricStatus { container, current, name: source.name.clone() });
                Ok(Proposal { replicas, name, status })
            }
            (kind, ..) => self.by_adapter(metric, samples).unwrap_or_else(|| {
                let message = format!("unknown metric source type {kind:?}");
                Err(Failure { reason: "InvalidMetricSourceType", metric: "a".to_owned(), message })
            }),
        }
    }

    fn by_resource(
        &self,
        resource: &str,
        container: Option<&str>,
        target: &MetricTarget,
    ) -> Result<(i32, String, MetricValueStatus), String> {
        let value = target.average_value.as_ref().and_then(|value| milli(&value.0));
        let (target, what, name) = match (value, target.average_utilization) {
            (Some(value), _) if value > 0 => (Target::AverageValue(value), "usage", format!("{resource} resource")),
            (None, Some(percent)) if percent > 0 => {
                let of = if container.is_some() { "container resource" } else { "resource" };
                (
                    Target::Utilization(percent),
                    "utilization",
                    format!("{resource} {of} utilization (percentage of request)"),
                )
            }
            _ => {
                let needed = "neither an average utilization target nor an average value (usage) target was set";
                return Err(format!("invalid resource metric source: {needed}"));
            }
        };
        let groups =
            self.group(resource, container, target).map_err(|why| format!("failed to get {resource} {what}: {why}"))?;
        let utilization = i32::try_from(groups.ready.utilization()).unwrap_or(i32::MAX);
        let current = MetricValueStatus {
            average_utilization: matches!(target, Target::Utilization(_)).then_some(utilization),
            average_value: Some(quantity(groups.ready.average())),
            value: None,
        };
        Ok((self.replicas(&groups, target), name, current))
    }

    fn group(&self, resource: &str, container: Option<&str>, target: Target) -> Result<Groups, String> {
        let unable = |why: &str| format!("unable to get metrics for resource {resource}: {why}");
        let metrics = match self.metrics {
            Err(error) => return Err(unable(&format!("unable to fetch metrics from resource metrics API: {error}"))),
            Ok(metrics) if metrics.is_empty() => return Err(unable("no metrics returned from resource metrics API")),
            Ok(metrics) => metrics,
        };
        if self.pods.is_empty() {
            return Err("no pods returned by selector while calculating replica count".to_owned());
        }
        let mut groups = Groups::default();
        for pod in self.pods.iter().filter(|pod| !pod.is_ignored) {
            let request = match target {
                Target::Utilization(_) => pod.request(resource, container)?,
                Target::AverageValue(_) => 0,
            };
            let measured = metrics.get(&pod.name).and_then(|own| Some((own, own.usage(resource, container)?)));
            match measured {
                _ if pod.is_pending => groups.unready.push(request),
                None => groups.missing.push(request),
                Some((own, _)) if resource == "cpu" && pod.is_starting(own, self.now) => groups.unready.push(request),
                Some((_, usage)) => groups.ready.include(usage, request),
            }
        }
        if groups.ready.pods == 0 {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        if groups.ready.requests == 0 && matches!(target, Target::Utilization(_)) {
            return Err("no metrics returned matched known pods".to_owned());
        }
        Ok(groups)
    }

    /// The replicas and the average for one value of each pod, by the pod's name.
    pub(super) fn by_values(&self, values: &BTreeMap<&str, i64>, target: i64) -> Result<(i32, i128), String> {
        let mut groups = Groups::default();
        for pod in self.pods.iter().filter(|pod| !pod.is_ignored) {
            match values.get(pod.name.as_str()) {
                _ if pod.is_pending => groups.unready.push(0),
                None => groups.missing.push(0),
                Some(value) => groups.ready.include(i128::from(*value), 0),
            }
        }
        if groups.ready.pods == 0 {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        Ok((self.replicas(&groups, Target::AverageValue(target)), groups.ready.average()))
    }

    fn replicas(&self, groups: &Groups, target: Target) -> i32 {
        let ratio = target.ratio(groups.ready);
        let mut all = groups.ready;
        if ratio > 1.0 {
            groups.missing.iter().chain(&groups.unready).for_each(|request| all.include(0, *request));
        } else if ratio < 1.0 {
            groups.missing.iter().for_each(|request| all.include(target.assumed_usage(*request), *request));
        }
        let dampened = target.ratio(all);
        let replicas = whole((dampened * f64::from(all.pods)).ceil());
        let is_reversed = (ratio < 1.0 && (dampened > 1.0 || replicas > self.current))
            || (ratio > 1.0 && (dampened < 1.0 || replicas < self.current));
        let is_estimate = all.pods != groups.ready.pods;
        if self.tolerances.contain(dampened) || (is_estimate && is_reversed) { self.current } else { replicas }
    }
}

/// An amount in thousandths, in canonical form.
pub(super) fn quantity(milli: i128) -> Quantity {
    let text = format!("{milli}m");
    Quantity(quantity::canonical(&text).unwrap_or(text))
}

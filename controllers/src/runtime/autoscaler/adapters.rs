//! Fetches custom and external metrics from the adapters that APIServices register.

use std::time::Duration;

use apimachinery::percent;
use http::Method;
use k8s_openapi::api::autoscaling::v2::{MetricSpec, ObjectMetricSource};
use tokio::time::timeout;

use super::message;
use crate::framework::caches::Caches;
use crate::horizontal_pod_autoscaler::{Samples, read_samples, series};
use crate::runtime::Acting;
use crate::runtime::apply_plan::request;

const CUSTOM: (&str, &[&str]) = ("custom.metrics.k8s.io", &["v1beta2", "v1beta1"]);
const EXTERNAL: (&str, &[&str]) = ("external.metrics.k8s.io", &["v1beta1"]);
/// An adapter that hangs holds a worker this long.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The samples of one metric; none for a resource metric. `pods` is the selector of the target's pods.
pub(super) async fn get(acting: &Acting, namespace: &str, pods: &str, metric: &MetricSpec) -> Samples {
    let Some(path) = path(&acting.caches, namespace, pods, metric)? else { return Ok(Vec::new()) };
    let list = timeout(TIMEOUT, request(&acting.client, Method::GET, &path, None)).await;
    read_samples(&list.map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?.map_err(message)?)
}

fn path(caches: &Caches, namespace: &str, pods: &str, metric: &MetricSpec) -> Result<Option<String>, String> {
    let (api, place, query) = match (metric.type_.as_str(), &metric.pods, &metric.object, &metric.external) {
        ("Pods", Some(source), ..) => {
            let query = vec![("labelSelector", pods.to_owned()), ("metricLabelSelector", series(&source.metric)?)];
            (CUSTOM, format!("pods/*/{}", percent::encode(&source.metric.name)), query)
        }
        ("Object", _, Some(source), _) => {
            (CUSTOM, object(caches, source)?, vec![("metricLabelSelector", series(&source.metric)?)])
        }
        ("External", _, _, Some(source)) => {
            (EXTERNAL, percent::encode(&source.metric.name), vec![("labelSelector", series(&source.metric)?)])
        }
        _ => return Ok(None),
    };
    let (group, versions) = api;
    let version = caches.aggregated_version(group, versions).ok_or_else(|| {
        format!("no APIService serves {group} in version {}; install a metrics adapter", versions.join(" or "))
    })?;
    let mut path = format!("/apis/{group}/{version}/namespaces/{namespace}/{place}");
    for (at, (name, value)) in query.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        path.push_str(&format!("{}{name}={}", if at == 0 { '?' } else { '&' }, percent::encode(value)));
    }
    Ok(Some(path))
}

/// An autoscaler sees only its own namespace, whichever one the metric names.
fn object(caches: &Caches, source: &ObjectMetricSource) -> Result<String, String> {
    let object = &source.described_object;
    let metric = percent::encode(&source.metric.name);
    let api_version = object.api_version.as_deref().unwrap_or_default();
    let group = api_version.split_once('/').unwrap_or_default().0;
    if group.is_empty() && object.kind == "Namespace" {
        return Ok(format!("metrics/{metric}"));
    }
    let served = caches.resource_of(api_version, &object.kind);
    let served = served.ok_or_else(|| format!("no matches for kind {:?} in group {group:?}", object.kind))?;
    Ok(format!("{}/{}/{metric}", served.resource, percent::encode(&object.name)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::framework::caches::AggregatedApi;

    #[test]
    fn paths_are_those_that_adapters_serve() {
        let caches = crate::testing::caches("");
        let of = |metric: &Value| path(&caches, "shop", "app=web", &serde_json::from_value(metric.clone()).unwrap());
        let metric = json!({ "name": "load", "selector": { "matchLabels": { "a": "b" } } });
        let pods = json!({ "type": "Pods", "pods": { "metric": metric, "target": {} } });
        assert!(of(&pods).unwrap_err().ends_with("v1beta2 or v1beta1; install a metrics adapter"));

        let api =
            |group: &str| AggregatedApi { group: group.into(), version: "v1beta1".into(), ..AggregatedApi::default() };
        caches.set_aggregated(vec![api(CUSTOM.0), api(EXTERNAL.0)]);
        let object = |api_version: &str, kind: &str| {
            let object = json!({ "apiVersion": api_version, "kind": kind, "name": "x" });
            json!({ "type": "Object", "object": { "metric": { "name": "load" }, "describedObject": object, "target": {} } })
        };
        let external = json!({ "type": "External", "external": { "metric": metric, "target": {} } });
        for (metric, api, rest) in [
            (pods, "custom", "pods/*/load?labelSelector=app%3Dweb&metricLabelSelector=a%3Db"),
            (object("apps/v1", "ReplicaSet"), "custom", "replicasets.apps/x/load"),
            (object("v1", "Namespace"), "custom", "metrics/load"),
            (external, "external", "load?labelSelector=a%3Db"),
        ] {
            assert_eq!(of(&metric), Ok(Some(format!("/apis/{api}.metrics.k8s.io/v1beta1/namespaces/shop/{rest}"))));
        }
    }
}

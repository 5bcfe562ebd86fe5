//! Default objects other than roles.

use api::groups::scheduling::v1::priority_class;
use serde_json::{Value, json};

use apimachinery::{
    cidr::Cidr,
    view::{View as _, apiregistration::v1::APIServiceSpec},
};

use crate::{
    discovery::{
        catalog::Group,
        priority::{AGGREGATOR, OTHER, PRIORITIES},
        resource_metrics,
    },
    server::Server,
};

const PRIORITY_CLASSES: [&str; 2] = [
    "For pods the cluster cannot do without, which may run on any of its nodes.",
    "For pods a node cannot do without, which must not be moved to another one.",
];

/// Those that come back when they are deleted.
pub(super) fn objects(server: &Server) -> Vec<Value> {
    let mut objects = priority_classes();
    objects.push(service_cidr(&server.config.service_cidrs));
    objects.extend(api_services(server.custom.catalog().groups()));
    objects.extend(crate::request::flow_control::defaults::objects());
    objects
}

/// Those that only a new leader creates: Helm installs metrics-server only once they are deleted, and nothing depends on them.
pub(super) fn replaceable() -> Vec<Value> {
    resource_metrics::VERSIONS.map(|version| api_service(resource_metrics::GROUP, version)).into()
}

/// The two classes of priority above all of the users'.
fn priority_classes() -> Vec<Value> {
    let class = |((name, value), description): (&(&str, i64), &str)| {
        json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": { "name": name },
            "value": value, "description": description,
        })
    };
    priority_class::SYSTEM.iter().zip(PRIORITY_CLASSES).map(class).collect()
}

/// The range from which the masters give addresses to Services.
fn service_cidr(ranges: &[Cidr]) -> Value {
    let ranges: Vec<String> = ranges.iter().map(Cidr::to_string).collect();
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": { "name": "kubernetes" },
        "spec": { "cidrs": ranges },
        "status": { "conditions": [
            { "type": "Ready", "status": "True", "reason": "", "message": "Kubernetes default Service CIDR is ready" },
        ] },
    })
}

/// One for each built-in group and version.
fn api_services(groups: &[Group]) -> Vec<Value> {
    let versions = groups.iter().filter(|(group, _)| *group != AGGREGATOR);
    let versions = versions.flat_map(|(group, versions)| versions.iter().map(move |version| (*group, *version)));
    let built_in = versions.filter(|(group, version)| !api::kind::in_version(group, version).is_empty());
    built_in.map(|(group, version)| api_service(group, version)).collect()
}

fn api_service(group: &str, version: &str) -> Value {
    let known = PRIORITIES.iter().find(|(known, of, ..)| (*known, *of) == (group, version));
    let (group_priority, version_priority) = known.map_or(OTHER, |(_, _, group, version)| (*group, *version));
    let mut spec = json!({
        "version": version, "groupPriorityMinimum": group_priority, "versionPriority": version_priority,
    });
    if !group.is_empty() {
        APIServiceSpec::edit(&mut spec).group().set(group);
    }
    json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {
            "name": format!("{version}.{group}"),
            "labels": { "kube-aggregator.kubernetes.io/automanaged": "onstart" },
        },
        "spec": spec,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::kind;

    #[test]
    fn every_group_has_a_priority_of_its_own() {
        for (group, versions) in kind::groups() {
            for version in versions {
                let known = PRIORITIES.iter().any(|(known, of, ..)| (*known, *of) == (group, version));
                assert!(known || group == AGGREGATOR, "{group}/{version}");
            }
        }
        assert_eq!(api_service("", "v1")["metadata"]["name"], "v1.");
    }
}

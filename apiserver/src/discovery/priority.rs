//! The order of API groups and versions in discovery.

/// Which groups come first in discovery: a group's priority, and that of its versions.
pub(crate) const PRIORITIES: &[(&str, &str, i64, i64)] = &[
    ("", "v1", 18000, 1),
    ("admissionregistration.k8s.io", "v1", 16700, 15),
    ("admissionregistration.k8s.io", "v1beta1", 16700, 12),
    ("apiextensions.k8s.io", "v1", 16700, 15),
    ("apps", "v1", 17800, 15),
    ("apps", "v1beta1", 17800, 1),
    ("apps", "v1beta2", 17800, 9),
    ("authentication.k8s.io", "v1", 17700, 15),
    ("authorization.k8s.io", "v1", 17600, 15),
    ("autoscaling", "v1", 17500, 15),
    ("autoscaling", "v2", 17500, 30),
    ("batch", "v1", 17400, 15),
    ("batch", "v1beta1", 17400, 9),
    ("certificates.k8s.io", "v1", 17300, 15),
    ("certificates.k8s.io", "v1beta1", 17300, 9),
    ("coordination.k8s.io", "v1", 16500, 15),
    ("coordination.k8s.io", "v1beta1", 16500, 12),
    ("discovery.k8s.io", "v1", 16200, 15),
    ("events.k8s.io", "v1", 17750, 15),
    ("extensions", "v1beta1", 17150, 1),
    ("flowcontrol.apiserver.k8s.io", "v1", 16100, 21),
    // After the groups of CRDs, so that it captures no name of theirs.
    ("kontiki.io", "v1", 900, 15),
    ("metrics.k8s.io", "v1", 100, 100),
    ("metrics.k8s.io", "v1beta1", 100, 90),
    ("networking.k8s.io", "v1", 17200, 15),
    ("node.k8s.io", "v1", 16300, 15),
    ("policy", "v1", 17100, 15),
    ("rbac.authorization.k8s.io", "v1", 17000, 15),
    ("resource.k8s.io", "v1", 15200, 15),
    ("resource.k8s.io", "v1beta1", 15200, 9),
    ("resource.k8s.io", "v1beta2", 15200, 12),
    ("scheduling.k8s.io", "v1", 16600, 15),
    ("scheduling.k8s.io", "v1beta1", 16600, 12),
    ("storage.k8s.io", "v1", 16800, 15),
    ("storage.k8s.io", "v1beta1", 16800, 9),
    ("storagemigration.k8s.io", "v1", 16800, 15),
    ("storagemigration.k8s.io", "v1beta1", 16800, 12),
];
/// The priorities of a group that the table does not know.
pub(crate) const OTHER: (i64, i64) = (1000, 100);
/// The group that says who serves all others is served by the aggregator itself.
pub(crate) const AGGREGATOR: &str = "apiregistration.k8s.io";

/// How early a group comes in discovery: where several groups have a kind of one name, clients take the first.
pub(crate) fn group_priority(group: &str) -> i64 {
    if group == AGGREGATOR {
        return i64::MAX;
    }
    let known = PRIORITIES.iter().filter(|(known, ..)| *known == group).map(|(.., priority, _)| *priority);
    known.max().unwrap_or(OTHER.0)
}

/// How early one of this server's own versions comes in its group.
pub(crate) fn version_priority(group: &str, version: &str) -> i64 {
    let known = PRIORITIES.iter().find(|(known, of, ..)| (*known, *of) == (group, version));
    known.map_or(OTHER.1, |(.., priority)| *priority)
}

//! All groups and versions in the order of discovery, whoever serves them.

use std::{cmp::Reverse, collections::BTreeMap};

use apimachinery::names::compare_versions;

use crate::discovery::{catalog::Catalog, priority, remote::Remote, resource_metrics};

/// Who serves a version.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// Built-in kinds and custom resources.
    Catalog,
    /// The built-in `metrics.k8s.io`.
    ResourceMetrics,
    Remote(&'a Remote),
}

/// A group with its versions, the preferred one first.
pub(super) type Listed<'a> = (&'a str, Vec<(&'a str, Origin<'a>)>);

/// The groups as clients shall prefer them, those of one priority by name.
pub(super) fn groups(catalog: &Catalog) -> Vec<Listed<'_>> {
    let mut groups: BTreeMap<&str, Vec<(&str, Origin<'_>)>> = BTreeMap::new();
    for (group, versions) in catalog.groups() {
        groups.insert(*group, versions.iter().map(|version| (*version, Origin::Catalog)).collect());
    }
    if catalog.has_built_in_metrics() {
        let versions = resource_metrics::VERSIONS.map(|version| (version, Origin::ResourceMetrics));
        groups.insert(resource_metrics::GROUP, versions.into());
    }
    for remote in catalog.remote() {
        let versions = groups.entry(remote.group.as_str()).or_default();
        versions.retain(|(version, _)| *version != remote.version);
        versions.push((remote.version.as_str(), Origin::Remote(remote)));
        let rank = |(version, origin): &(&str, Origin<'_>)| match origin {
            Origin::Remote(other) => other.version_priority,
            Origin::Catalog | Origin::ResourceMetrics => priority::version_priority(&remote.group, version),
        };
        versions.sort_by(|a, b| rank(b).cmp(&rank(a)).then_with(|| compare_versions(a.0, b.0)));
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_cached_key(|(group, versions)| {
        let ranks = versions.iter().map(|(_, origin)| match origin {
            Origin::Remote(remote) => remote.group_priority,
            Origin::Catalog | Origin::ResourceMetrics => priority::group_priority(group),
        });
        Reverse(ranks.max())
    });
    groups
}

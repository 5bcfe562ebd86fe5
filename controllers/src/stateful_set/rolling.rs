//! Rolling updates: deletes old pods from the highest ordinal down to the partition. [`super::scaling`] recreates them.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use apimachinery::int_or_string::{IntOrString, Rounding};

use super::Set;
use crate::meta::int_or_string;
use crate::shared::pod_control::PodView;

/// The pods to delete now, by their ordinals: the old ones that do not work, since nothing is lost by it (only a parallel set gets
/// here while it has some), and of the others as many as may be unavailable.
pub(super) fn next<'a>(set: &Set<'a>) -> BTreeMap<i64, PodView<'a>> {
    if set.strategy().and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
        return BTreeMap::new();
    }
    let is_old = |pod: &PodView<'_>| !set.is_updated(pod) && pod.digest.deletion.is_none() && !pod.digest.is_finished();
    let there = set.pods.range(set.range.clone()).filter(|(_, pod)| set.works(pod)).count();
    let wanted = set.range.end - set.range.start;
    let missing = wanted - i64::try_from(there).unwrap_or(wanted);
    let left = usize::try_from(max_unavailable(set, wanted) - missing).unwrap_or(0);
    let reach = set.partition().clamp(set.range.start, set.range.end)..set.range.end;
    let old = set.pods.range(reach).rev().map(|(ordinal, pod)| (*ordinal, *pod)).filter(|(_, pod)| is_old(pod));
    let (working, broken): (Vec<_>, Vec<_>) = old.partition(|(_, pod)| set.works(pod));
    broken.into_iter().chain(working.into_iter().take(left)).collect_map()
}

/// A percentage is rounded down; one pod may always be missing, or nothing would move.
fn max_unavailable(set: &Set<'_>, wanted: i64) -> i64 {
    let value = set.rolling_update().and_then(|rolling| rolling.max_unavailable.as_ref());
    let value = value.map_or(IntOrString::Int(1), int_or_string);
    value.scaled(wanted, Rounding::Down).unwrap_or(1).max(1)
}

//! The pids controller, which has the same file on cgroup v1 and v2.

use super::Setting;
use crate::resources::Resources;

pub(super) fn settings(resources: &Resources) -> Vec<Setting> {
    resources.pids_limit.map(|limit| ("pids.max", limit.to_string())).into_iter().collect()
}

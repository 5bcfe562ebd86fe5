//! The API groups, and the priority of their versions.

use apimachinery::names::compare_versions;

use super::KINDS;

/// All groups with their versions, the core group first. The first version is preferred.
pub fn groups() -> Vec<(&'static str, Vec<&'static str>)> {
    let mut groups: Vec<(&'static str, Vec<&'static str>)> = Vec::new();
    for kind in KINDS {
        match groups.last_mut() {
            Some((group, versions)) if *group == kind.group => {
                if versions.last() != Some(&kind.version) {
                    versions.push(kind.version);
                }
            }
            _ => groups.push((kind.group, vec![kind.version])),
        }
    }
    for (_, versions) in &mut groups {
        versions.sort_by(|a, b| compare_versions(a, b));
    }
    groups
}

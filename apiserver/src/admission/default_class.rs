//! Finds the default class: the newest one marked as default, with ties broken by name.

use super::Change;
use crate::{error::Result, registry::storage::value_of};

/// The name of the default class, where there is one. `marks` are the annotations that say so.
pub(super) fn find(change: &Change<'_>, group: &str, plural: &str, marks: &[&str]) -> Result<Option<String>> {
    let mut found: Option<(String, String)> = None;
    for class in change.storage.lookup_all(group, plural, "")? {
        let json = value_of(&class)?;
        let metadata = &json["metadata"];
        if marks.iter().any(|mark| metadata["annotations"][*mark] == "true") {
            let text = |field: &str| metadata[field].as_str().unwrap_or_default().to_owned();
            let (made, name) = (text("creationTimestamp"), text("name"));
            // They come in the order of their names, so a later one has to be newer.
            if found.as_ref().is_none_or(|(best, _)| made > *best) {
                found = Some((made, name));
            }
        }
    }
    Ok(found.map(|(_, name)| name))
}

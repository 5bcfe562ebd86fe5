//! Finds the default class: the newest one marked as default, with ties broken by name.

use api::{schema::Type, stored::Part, view};

use super::Change;
use crate::{error::Result, registry::storage::object_of};

/// The name of the default class, where there is one. `marks` are the annotations that say so.
pub(super) fn find(change: &Change<'_>, ty: Type, group: &str, plural: &str, marks: &[&str]) -> Result<Option<String>> {
    let mut found: Option<(String, String)> = None;
    for class in change.storage.lookup_all(group, plural, "")? {
        if class.part(Part::Annotations) == b"null" {
            continue;
        }
        let class = object_of(&class, ty)?;
        let metadata = view::metadata(&class);
        if marks.iter().any(|mark| metadata.annotations().get(mark) == Some("true")) {
            let made = metadata.creation_timestamp().text().to_owned();
            // They come in the order of their names, so a later one has to be newer.
            if found.as_ref().is_none_or(|(best, _)| made > *best) {
                found = Some((made, metadata.name().to_owned()));
            }
        }
    }
    Ok(found.map(|(_, name)| name))
}

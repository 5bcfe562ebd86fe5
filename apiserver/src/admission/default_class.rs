//! Finds the default StorageClass or IngressClass.

use apimachinery::{Object, facts::class::default_among, schema::Type, stored::Part, view};

use super::Change;
use crate::{error::Result, registry::storage::object_of};

/// The name of the default class, if there is one. `is_marked` tells whether a class's annotations mark it as a default.
pub(super) fn find(
    change: &Change<'_>,
    ty: Type,
    group: &str,
    plural: &str,
    is_marked: fn(&Object) -> bool,
) -> Result<Option<String>> {
    let mut marked = Vec::new();
    for class in change.storage.lookup_all(group, plural, "")? {
        if class.part(Part::Annotations) == b"null" {
            continue;
        }
        let class = object_of(&class, ty)?;
        if is_marked(&class) {
            marked.push((view::metadata(&class).creation_timestamp().as_time(), class.name().to_owned()));
        }
    }
    Ok(default_among(marked))
}

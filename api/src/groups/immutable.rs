//! Checks of fields that an update must not change.

use apimachinery::{
    object::Object,
    validation::{Errors, Path, Value},
    view::{Unstructured, View as _},
};

use crate::meta::{IMMUTABLE, check_immutable, shown};

/// Reports any change of the spec.
pub(super) fn check_spec(new: &Object, old: &Object, errors: &mut Errors) {
    let [new, old] = [new, old].map(|object| Unstructured::like(object).spec().as_node());
    check_immutable(new, old, &Path::SPEC, errors);
}

/// Reports a change of a string.
pub(super) fn check_text(new: &str, old: &str, path: &Path<'_>, errors: &mut Errors) {
    if new != old {
        errors.invalid(path, shown_text(new), IMMUTABLE);
    }
}

/// A string as a field error shows it. An empty one is absent.
pub(super) fn shown_text(text: &str) -> Value {
    if text.is_empty() { shown(None) } else { text.into() }
}

//! Validation of both kinds' conditions: one per type.

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    view::{Unstructured, View as _},
};

pub(super) fn check(object: &Object, errors: &mut Errors) {
    let path = Path::STATUS.field("conditions");
    let conditions = Unstructured::like(object).status().conditions();
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        let kind = condition.type_();
        if conditions.iter().take(index).any(|before| before.type_() == kind) {
            errors.duplicate(&path.field("type"), kind);
        }
        errors.check_not_empty(&path.field("type"), kind);
    }
}

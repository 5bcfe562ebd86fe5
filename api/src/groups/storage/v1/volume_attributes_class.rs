//! `VolumeAttributesClass`: attributes of volumes that a driver can change while they are in use.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, storage::v1::VolumeAttributesClass},
};

use super::parameters;
use crate::strategy::{Kind, Scope};
use crate::table::{Cell, age_column, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "volumeattributesclasses",
    short_names: &["vac"],
    scope: Scope::Cluster,
    returns_deleted: true,
    columns: &[name_column(), column("DriverName", "The driver that the attributes apply to."), age_column()],
    cells,
    check,
    check_update,
    ..Kind::BASE.for_type(&types::STORAGE_V1_VOLUME_ATTRIBUTES_CLASS)
};

fn cells(class: &Object) -> Vec<Cell> {
    vec![VolumeAttributesClass::of(class).driver_name().into()]
}

fn check(class: &Object, errors: &mut Errors) {
    let class = VolumeAttributesClass::of(class);
    let root = Path::Root;
    let driver = class.driver_name();
    errors.check_required(&root.field("driverName"), &driver.to_lowercase(), names::qualified_name);
    let (map, path) = (class.parameters(), root.field("parameters"));
    parameters::check(map, &path, errors);
    if map.is_empty() {
        errors.required(&path, "must contain at least one key/value pair");
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let new = VolumeAttributesClass::of(new);
    let old = VolumeAttributesClass::of(old);
    if new.driver_name() != old.driver_name() {
        errors.forbidden(&Path::Root.field("driverName"), "updates to driverName are forbidden.");
    }
    if new.parameters() != old.parameters() {
        errors.forbidden(&Path::Root.field("parameters"), "updates to parameters are forbidden.");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    #[test]
    fn a_class_names_a_driver_and_says_something_and_stays_so() {
        check_all(&[
            (&KIND, "{driverName: x.y, parameters: {iops: '3000'}}", &[]),
            (
                &KIND,
                "{}",
                &["driverName: Required value", "parameters: Required value: must contain at least one key/value pair"],
            ),
        ]);
        assert_eq!(
            update_errors(&KIND, "{driverName: x, parameters: {a: b}}", "{driverName: z, parameters: {a: c}}"),
            [
                "driverName: Forbidden: updates to driverName are forbidden.",
                "parameters: Forbidden: updates to parameters are forbidden.",
            ]
        );
        assert_eq!(row(&KIND, "driverName: x"), "web | x | <unknown>");
    }
}

//! Checks that defaults are valid and would not be pruned.

use crate::meta::shown;
use crate::model::structural::Structural;
use crate::model::structural::{prune::prune_with, work::Work};
use crate::structural::validate::check_value;
use crate::validation::{ErrorType, Errors, FieldError, Path};
use crate::value::Node;

/// Checks the default of a schema and those below it. In the metadata of an object more may stand than its schema names.
pub(super) fn check(schema: &Structural, in_metadata: bool, path: &Path<'_>, work: &Work, errors: &mut Errors) {
    let in_metadata = in_metadata && !schema.embedded;
    if let Some(default) = &schema.default {
        check_one(schema, default, in_metadata, &path.field("default"), work, errors);
    }
    if let Some(items) = schema.element() {
        check(items, in_metadata, &path.field("items"), work, errors);
    }
    let properties = path.field("properties");
    for (name, inner) in &schema.properties {
        let in_metadata = in_metadata || schema.embedded && &**name == "metadata";
        check(inner, in_metadata, &properties.key(name), work, errors);
    }
}

fn check_one(schema: &Structural, value: &Node, in_metadata: bool, path: &Path<'_>, work: &Work, errors: &mut Errors) {
    if !in_metadata {
        let mut pruned = value.clone();
        prune_with(schema, &mut pruned, "", false, &mut |_| {});
        if pruned != *value {
            errors.invalid(path, shown(Some(value)), "must not have unknown fields");
        }
    }
    let mut found = Errors::new();
    check_value(schema, value, None, &Path::Root, work, &mut found);
    // The texts name fields as they are called within the default. Whether elements differ is asked of objects alone.
    let found = found.into_iter().filter(|error| error.kind != ErrorType::Duplicate);
    errors.extend(found.map(|error| match &*error.field {
        "" => FieldError { field: path.to_string(), ..error },
        field => FieldError { field: format!("{path}.{field}"), ..error },
    }));
}

//! Validation of one CRD version, or of the fields that all versions share.

use apimachinery::{
    structural::Structural,
    validation::{Errors, Path},
    view::{Any, View as _, apiextensions::v1::CustomResourceDefinitionVersion},
};
use serde_json::Value;

use crate::custom::Version;
use crate::validation_rules::Checker;

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const SELECTABLE_MAX: usize = 8;
const WARNING_MAX: usize = 256;

/// A part of a version that all versions may have in common.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Schema,
    Subresources,
    Columns,
    SelectableFields,
}

impl Part {
    pub(super) fn of(self, version: CustomResourceDefinitionVersion<'_>) -> Any<'_> {
        match self {
            Self::Schema => *version.schema(),
            Self::Subresources => *version.subresources(),
            Self::Columns => *version.additional_printer_columns(),
            Self::SelectableFields => *version.selectable_fields(),
        }
    }
}

/// Checks what is said to users of a deprecated version.
pub(super) fn check_warning(version: CustomResourceDefinitionVersion<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(warning) = version.deprecation_warning() else { return };
    if !version.deprecated() {
        errors.invalid(path, warning, "can only be set for deprecated versions");
        return;
    }
    if warning.len() > WARNING_MAX {
        errors.invalid(path, warning, format!("must be <= {WARNING_MAX} characters long"));
    }
    if warning.is_empty() {
        errors.invalid(path, warning, "must not be an empty string");
    }
    if let Some((index, _)) = warning.char_indices().find(|(_, c)| c.is_control()) {
        let detail =
            format!("must only contain printable UTF-8 characters; non-printable character found at index {index}");
        errors.invalid(path, warning, detail);
    }
}

/// Checks those parts of a version that are `wanted`. They stand at `path`, the schema there in `schema_field`.
pub(super) fn check_parts(
    version: CustomResourceDefinitionVersion<'_>,
    wanted: &dyn Fn(Part) -> bool,
    path: &Path<'_>,
    schema_field: &str,
    checker: &Checker,
    errors: &mut Errors,
) {
    let schema = version.as_struct().map_or_default(|version| Version::new(version).schema());
    if wanted(Part::Schema) && schema.is_object() {
        let at = path.field(schema_field);
        let has_status = version.subresources().status().is_set();
        checker.check(&schema, has_status, &at.field("openAPIV3Schema"), errors);
    }
    if wanted(Part::Subresources) {
        check_scale(version, &path.field("subresources").field("scale"), errors);
    }
    if wanted(Part::Columns) {
        check_columns(version, &path.field("additionalPrinterColumns"), errors);
    }
    if wanted(Part::SelectableFields) {
        check_selectable(version, &schema, &path.field("selectableFields"), errors);
    }
}

/// A path of fields; what is no field in it only never leads anywhere.
fn check_path(text: &str, path: &Path<'_>, errors: &mut Errors) -> bool {
    if text.is_empty() {
        errors.required(path, "");
    } else if !text.starts_with('.') {
        errors.invalid(path, text, "must be a simple json path starting with .");
    }
    text.starts_with('.')
}

fn check_scale(version: CustomResourceDefinitionVersion<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(scale) = version.subresources().scale().present() else { return };
    for (field, text, start) in [
        ("specReplicasPath", scale.spec_replicas_path(), ".spec"),
        ("statusReplicasPath", scale.status_replicas_path(), ".status"),
    ] {
        let at = path.field(field);
        if check_path(text, &at, errors) && !text.starts_with(&format!("{start}.")) {
            errors.invalid(&at, text, format!("should be a json path under {start}"));
        }
    }
    let (selector, at) = (scale.label_selector_path().unwrap_or_default(), path.field("labelSelectorPath"));
    let below = |start: &str| selector.starts_with(start);
    if !selector.is_empty() && check_path(selector, &at, errors) && !below(".spec.") && !below(".status.") {
        errors.invalid(&at, selector, "should be a json path under either .spec or .status");
    }
}

fn check_columns(version: CustomResourceDefinitionVersion<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (path, column) in path.items(version.additional_printer_columns()) {
        errors.check_not_empty(&path.field("name"), column.name());
        match column.type_() {
            "" => errors.required(&path.field("type"), format!("must be one of {}", COLUMN_TYPES.join(","))),
            ty if COLUMN_TYPES.contains(&ty) => {}
            ty => errors.invalid(&path.field("type"), ty, format!("must be one of {}", COLUMN_TYPES.join(","))),
        }
        let format = column.format();
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            errors.invalid(&path.field("format"), format, detail);
        }
        // Spelled as upstream spells it.
        errors.check_length(&path.field("JSONPath"), column.json_path().len(), crate::json_path::BYTES_MAX);
        check_path(column.json_path(), &path.field("JSONPath"), errors);
    }
}

fn check_selectable(
    version: CustomResourceDefinitionVersion<'_>,
    schema: &Value,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let fields = version.selectable_fields();
    if fields.is_empty() {
        return;
    }
    if !schema.is_object() {
        errors.invalid(path, "", "may only be set when validations.schema is included");
        return;
    }
    let schema = Structural::parse(schema);
    let mut known: Vec<&str> = vec![];
    for (path, text) in path.items(fields.iter().map(|field| field.json_path())) {
        let at = path.field("jsonPath");
        let selected = match schema.select(text) {
            _ if text.is_empty() => {
                errors.required(&at, "");
                continue;
            }
            Err(why) => {
                errors.invalid(&at, text, format!("is an invalid path: {why}"));
                continue;
            }
            Ok(selected) => selected,
        };
        if text.starts_with(".metadata.") {
            errors.invalid(&at, text, "must not point to fields in metadata");
        }
        if !selected.is_selectable() {
            let detail = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed.";
            errors.invalid(&at, text, detail);
        }
        if known.contains(&text) {
            errors.duplicate(&at, text);
        } else {
            known.push(text);
        }
    }
    errors.check_count(path, known.len(), SELECTABLE_MAX);
}

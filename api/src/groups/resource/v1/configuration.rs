//! Validation shared by claims and classes: device selectors and opaque driver configuration.

use cel::{Environment, Schema, Shape, Type};

use crate::names;
use crate::validation::{Errors, Path};
use crate::value::Node;

const SELECTORS_MAX: usize = 32;
const CONFIGURATIONS_MAX: usize = 32;
const EXPRESSION_MAX: usize = 10 * 1024;
/// The most attributes and capacities of one device.
const ATTRIBUTES_MAX: u64 = 32;
const PARAMETERS_MAX: usize = 10 * 1024;

/// Checks selectors of devices.
pub(super) fn check_selectors(selectors: &[Node], path: &Path<'_>, errors: &mut Errors) {
    if selectors.len() > SELECTORS_MAX {
        errors.too_many(path, selectors.len(), SELECTORS_MAX);
        return;
    }
    for (index, selector) in selectors.iter().enumerate() {
        let path = path.index(index);
        let path = path.field("cel");
        match selector.get("cel") {
            None => errors.required(&path, ""),
            Some(cel) if cel.str_at("expression").len() > EXPRESSION_MAX => {
                errors.too_long(&path.field("expression"), EXPRESSION_MAX);
            }
            Some(cel) => check_expression(cel.str_at("expression"), &path.field("expression"), errors),
        }
    }
}

fn check_expression(source: &str, path: &Path<'_>, errors: &mut Errors) {
    let by_domain = |value: Schema| {
        let by_name = Schema::new(Shape::Map(value.into()), ATTRIBUTES_MAX);
        Schema::new(Shape::Map(by_name.into()), ATTRIBUTES_MAX)
    };
    let fields = [
        ("driver", Schema::new(Shape::String, 63)),
        ("attributes", by_domain(Schema::new(Shape::Dyn, 64))),
        ("capacity", by_domain(Schema::new(Shape::Of(cel::library::QUANTITY), 0))),
        ("allowMultipleAllocations", Schema::new(Shape::Bool, 0)),
    ];
    let device = Schema::object("kubernetes.DRADevice", fields);
    match Environment::new().with_bindings().variable("device", device).compile(source) {
        Err(error) => errors.invalid(path, source, format!("compilation failed: {error}")),
        Ok(program) if !matches!(program.result_type(), Type::Bool | Type::Dyn) => {
            let detail = format!("must evaluate to bool or the unknown type, not {}", program.result_type());
            errors.invalid(path, source, detail);
        }
        Ok(program) if program.estimated_cost() > cel::limits::EXPRESSION_COST => {
            errors.forbidden(path, "too complex, exceeds cost limit");
        }
        Ok(_) => {}
    }
}

/// Checks configurations; `own` checks what a claim's have besides.
pub(super) fn check_all(
    configurations: &[Node],
    path: &Path<'_>,
    errors: &mut Errors,
    own: impl Fn(&Node, &Path<'_>, &mut Errors),
) {
    if configurations.len() > CONFIGURATIONS_MAX {
        errors.too_many(path, configurations.len(), CONFIGURATIONS_MAX);
        return;
    }
    for (index, configuration) in configurations.iter().enumerate() {
        let path = path.index(index);
        own(configuration, &path, errors);
        let path = path.field("opaque");
        let Some(opaque) = configuration.get("opaque") else {
            errors.required(&path, "");
            continue;
        };
        names::check_csi_driver_name(opaque.str_at("driver"), &path.field("driver"), errors);
        let path = path.field("parameters");
        match opaque.get("parameters").and_then(Node::as_raw) {
            None | Some("" | "null") => errors.required(&path, ""),
            Some(raw) if raw.len() > PARAMETERS_MAX => errors.too_long(&path, PARAMETERS_MAX),
            Some(raw) if !raw.trim_start().starts_with('{') => {
                errors.invalid(&path, "<value omitted>", "must be a valid JSON object");
            }
            Some(_) => {}
        }
    }
}

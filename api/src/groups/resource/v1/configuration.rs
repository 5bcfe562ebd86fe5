//! Validation shared by claims and classes: device selectors and opaque driver configuration.

use apimachinery::{
    names,
    validation::{Errors, Path},
    value::Node,
    view::{
        List, View as _,
        resource::v1::{DeviceClaimConfiguration, DeviceSelector},
    },
};
use cel::device::Selector;

const SELECTORS_MAX: usize = 32;
pub(super) const CONFIGURATIONS_MAX: usize = 32;
const EXPRESSION_MAX: usize = 10 * 1024;
const PARAMETERS_MAX: usize = 10 * 1024;

/// Checks selectors of devices.
pub(super) fn check_selectors(selectors: List<'_, DeviceSelector<'_>>, path: &Path<'_>, errors: &mut Errors) {
    if selectors.len() > SELECTORS_MAX {
        errors.too_many(path, selectors.len(), SELECTORS_MAX);
        return;
    }
    for (path, selector) in path.items(selectors) {
        let path = path.field("cel");
        match selector.cel().present() {
            None => errors.required(&path, ""),
            Some(cel) if cel.expression().len() > EXPRESSION_MAX => {
                errors.too_long(&path.field("expression"), EXPRESSION_MAX);
            }
            Some(cel) => check_expression(cel.expression(), &path.field("expression"), errors),
        }
    }
}

/// Checks the types. The scheduler limits the cost, when it evaluates the expression.
fn check_expression(source: &str, path: &Path<'_>, errors: &mut Errors) {
    if let Err(detail) = Selector::compile(source) {
        errors.invalid(path, source, detail);
    }
}

/// Checks configurations; `own` checks what a claim's have besides.
pub(super) fn check_all(
    configurations: List<'_, DeviceClaimConfiguration<'_>>,
    max: usize,
    path: &Path<'_>,
    errors: &mut Errors,
    own: impl Fn(DeviceClaimConfiguration<'_>, &Path<'_>, &mut Errors),
) {
    if configurations.len() > max {
        errors.too_many(path, configurations.len(), max);
        return;
    }
    for (path, configuration) in path.items(configurations) {
        own(configuration, &path, errors);
        let path = path.field("opaque");
        let Some(opaque) = configuration.opaque().present() else {
            errors.required(&path, "");
            continue;
        };
        names::check_csi_driver_name(opaque.driver(), &path.field("driver"), errors);
        check_opaque(opaque.parameters().as_node(), &path.field("parameters"), errors);
    }
}

/// Checks JSON that only a driver reads.
pub(super) fn check_opaque(value: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    match value.and_then(Node::as_raw) {
        None | Some("" | "null") => errors.required(path, ""),
        Some(raw) if raw.len() > PARAMETERS_MAX => errors.too_long(path, PARAMETERS_MAX),
        Some(raw) if !raw.trim_start().starts_with('{') => {
            errors.invalid(path, "<value omitted>", "must be a valid JSON object");
        }
        Some(_) => {}
    }
}

//! The costs and estimates that the standard functions and the libraries share.

use crate::{Context, Estimate, Operand, Overload, Value, traversal_cost};

/// The cost of reading one byte of a string.
pub(crate) const TRAVERSAL: f64 = 0.1;
/// The cost of creating a list.
pub(crate) const NEW_LIST: u64 = 10;

/// `size * factor`, rounded up. Kubernetes computes it in floating point, and its errors show the result.
#[allow(clippy::cast_possible_truncation, reason = "the cast saturates, as a cost should")]
pub(crate) fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// An estimate for a result of unknown size.
pub(crate) fn only(cost: u64) -> Estimate {
    Estimate { cost, size: None }
}

/// The cost of reading the first argument.
pub(crate) fn read_once(_: &Context<'_, '_>, arguments: &[Value<'_>]) -> u64 {
    traversal_cost(arguments[0].size())
}

/// The cost of reading the first argument and writing as much.
pub(crate) fn read_twice(_: &Context<'_, '_>, arguments: &[Value<'_>]) -> u64 {
    traversal_cost(arguments[0].size() * 2)
}

/// Marks an overload that parses its first argument.
pub(crate) fn parses(overload: &mut Overload) {
    overload.cost(read_once).estimate(|operands| only(scaled(operands[0].size, TRAVERSAL)));
}

/// Marks an overload that reads its first argument and returns something of at most that size.
pub(crate) fn transforms(overload: &mut Overload) {
    let estimate = |o: &[Operand]| Estimate { cost: scaled(o[0].size, TRAVERSAL), size: Some(o[0].size) };
    overload.cost(read_once).estimate(estimate);
}

/// The cost of matching a text against a regular expression.
pub(crate) fn of_search(text_size: u64, pattern_size: u64) -> u64 {
    scaled(text_size.saturating_add(1), TRAVERSAL).saturating_mul(scaled(pattern_size, 0.25))
}

//! The bounds on expressions and on their evaluation.

/// The longest expression, in code points.
pub const EXPRESSION_LENGTH: usize = 100_000;
/// The deepest nesting of an expression.
pub const EXPRESSION_DEPTH: usize = 250;
/// The highest cost of one evaluation of one expression.
pub const EXPRESSION_COST: u64 = 1_000_000;
/// The highest cost of all rules for one custom resource, or of one binding of a policy.
pub const REQUEST_COST: u64 = 10_000_000;
/// The highest cost of the match conditions of one webhook or policy.
pub const MATCH_CONDITIONS_COST: u64 = 2_500_000;
/// The most bytes that one [`Arena`](crate::Arena) holds.
pub const MEMORY: usize = 32 << 20;
/// The deepest nesting of a value that is compared or converted.
pub const VALUE_DEPTH: usize = 256;
/// The most stack that evaluations may hold while they wait for a lazy variable.
pub(crate) const NESTING_STACK_BYTES: usize = 256 << 10;
/// The steps that count as one unit of cost, where Kubernetes' cost model misses work.
pub(crate) const STEPS_PER_COST: u64 = 16;

//! A compiled expression.

use crate::{Activation, Arena, CompileError, Environment, Error, Type, Value};

/// A checked expression, ready to be evaluated by any number of threads.
#[derive(Debug)]
pub struct Program {
    result: Type,
    estimated_cost: u64,
    used: Vec<usize>,
}

/// The result of an evaluation.
#[derive(Debug)]
pub struct Outcome<'a> {
    /// The value, or why there is none.
    pub result: Result<Value<'a>, Error>,
    /// The cost, also of an evaluation that failed.
    pub cost: u64,
}

impl Program {
    pub(crate) fn compile(_: &Environment, _: &str) -> Result<Self, CompileError> {
        Err(CompileError("CEL is not available in this build".to_owned()))
    }

    /// The static type of the result.
    pub fn result_type(&self) -> &Type {
        &self.result
    }

    /// The highest cost that an evaluation can have, given the sizes in the schemas.
    pub fn estimated_cost(&self) -> u64 {
        self.estimated_cost
    }

    /// Whether the expression mentions the variable with this index.
    pub fn uses(&self, variable: usize) -> bool {
        self.used.contains(&variable)
    }

    /// Evaluates the expression, and stops once it has cost more than `limit`.
    pub fn evaluate<'a>(&'a self, _arena: &'a Arena, _activation: &dyn Activation<'a>, _limit: u64) -> Outcome<'a> {
        Outcome { result: Err(Error::new("CEL is not available in this build")), cost: 0 }
    }
}

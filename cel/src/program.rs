//! A compiled expression.

use crate::limits::NESTING_STACK_BYTES;
use crate::typed::Typed;
use crate::{Activation, Arena, CompileError, Context, Environment, Error, Type, Value};
use crate::{checker, constants, estimate, evaluator, parser};

/// A checked expression, ready to be evaluated by any number of threads.
#[derive(Debug)]
pub struct Program {
    root: Typed,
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

impl Environment {
    /// Parses and checks an expression.
    pub fn compile(&self, source: &str) -> Result<Program, CompileError> {
        let expr = parser::parse(source, self.bindings)?;
        let (mut root, used) = checker::check(self, source, expr)?;
        let estimated_cost = estimate::estimate(self, &root);
        constants::fold(&mut root);
        Ok(Program { root, estimated_cost, used })
    }
}

impl Program {
    /// The static type of the result.
    pub fn result_type(&self) -> &Type {
        &self.root.ty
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
    pub fn evaluate<'a>(&'a self, arena: &'a Arena, activation: &dyn Activation<'a>, limit: u64) -> Outcome<'a> {
        // Programs nest through lazy variables, from any depth of an expression or of a comparison. No count of levels
        // covers all those frames, so the stack itself is measured.
        let (outer, here) = (arena.stack_base.get(), std::ptr::from_ref(std::hint::black_box(&limit)).addr());
        if outer.is_some_and(|base| base.abs_diff(here) > NESTING_STACK_BYTES) {
            let error = Error::limit("operation cancelled: variables are nested too deeply: use a shorter chain");
            return Outcome { result: Err(error), cost: 0 };
        }
        arena.stack_base.set(outer.or(Some(here)));
        let cx = Context::new(arena, activation, limit);
        let result = evaluator::evaluate(&cx, &self.root);
        arena.stack_base.set(outer);
        Outcome { result, cost: cx.cost() }
    }
}

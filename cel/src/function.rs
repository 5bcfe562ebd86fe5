//! How functions are declared: overloads with their types, implementations and costs.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Context, Error, Type, Value};

/// The most arguments of a function, with its receiver.
pub(crate) const ARGUMENTS_MAX: usize = 4;
/// The cost of building a list.
pub(crate) const LIST_COST: u64 = 10;
/// The cost of building a map.
pub(crate) const MAP_COST: u64 = 30;
/// The cost of building an object.
pub(crate) const OBJECT_COST: u64 = 40;
/// The function of the list library that the `sortBy` macro calls with the list and its keys.
pub(crate) const SORT_BY_KEYS: &str = "@sortByAssociatedKeys";

/// The body of an overload. A receiver is the first argument. The arguments have the declared types at their top level;
/// the elements of a list may have any type.
pub type Implementation = for<'a> fn(&Context<'a, '_>, &[Value<'a>]) -> Result<Value<'a>, Error>;

/// What an overload has made of a literal argument, such as a compiled regular expression.
pub type Prepared = Arc<dyn Any + Send + Sync>;

pub(crate) type Cost = for<'a> fn(&Context<'a, '_>, &[Value<'a>]) -> u64;
pub(crate) type Prepare = fn(&str) -> Result<Prepared, String>;

/// What the cost estimate knows about an argument.
#[derive(Clone, Debug)]
pub struct Operand {
    /// The static type.
    pub ty: Type,
    /// The largest size: 1 for a scalar, `u64::MAX` if it is unknown.
    pub size: u64,
    /// The smallest size: that of a literal, otherwise 0.
    pub min_size: u64,
    /// The largest size of an element, for a list whose elements have a known size.
    pub element_size: Option<u64>,
    /// The value of an integer literal.
    pub integer: Option<i64>,
}

/// The worst case of a call, without the cost of evaluating its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    /// The highest cost.
    pub cost: u64,
    /// The largest size of the result, if it is known.
    pub size: Option<u64>,
}

/// The cost of reading `size` bytes or elements: a tenth, rounded up.
pub fn traversal_cost(size: u64) -> u64 {
    size.div_ceil(10)
}

/// One signature of a function.
pub struct Overload {
    pub(crate) member: bool,
    pub(crate) params: Vec<Type>,
    pub(crate) result: Type,
    pub(crate) run: Implementation,
    pub(crate) cost: Option<Cost>,
    pub(crate) estimate: Option<fn(&[Operand]) -> Estimate>,
    pub(crate) prepare: Option<(usize, Prepare)>,
}

impl Overload {
    /// Sets the cost of a call, which is charged before it runs. The default is 1. For a cost that depends on the result,
    /// return 0 here and call [`Context::charge`] in the implementation.
    pub fn cost(&mut self, cost: Cost) -> &mut Self {
        self.cost = Some(cost);
        self
    }

    /// Sets the static estimate. The default is a cost of 1 and a result of unknown size.
    pub fn estimate(&mut self, estimate: fn(&[Operand]) -> Estimate) -> &mut Self {
        self.estimate = Some(estimate);
        self
    }

    /// Runs `prepare` at compile time if argument `index` (a receiver is 0) is a string literal. Its error is reported at
    /// that argument, and its result is kept with the call, from which constants are folded.
    pub fn prepare(&mut self, index: usize, prepare: Prepare) -> &mut Self {
        self.prepare = Some((index, prepare));
        self
    }
}

/// All functions, by name.
#[derive(Default)]
pub struct Library {
    pub(crate) functions: BTreeMap<&'static str, Vec<Overload>>,
    pub(crate) types: Vec<&'static str>,
}

impl Library {
    /// Adds an overload that is called as `name(a, b)`. The name may be qualified: `sets.contains`.
    pub fn global(&mut self, name: &'static str, params: &[Type], result: Type, run: Implementation) -> &mut Overload {
        assert!(params.len() <= ARGUMENTS_MAX, "{name} has too many parameters");
        let overloads = self.functions.entry(name).or_default();
        let (index, params) = (overloads.len(), params.to_vec());
        overloads.push(Overload { member: false, params, result, run, cost: None, estimate: None, prepare: None });
        &mut overloads[index]
    }

    /// Adds an overload that is called as `a.name(b)`. The receiver is the first of `params`.
    pub fn member(&mut self, name: &'static str, params: &[Type], result: Type, run: Implementation) -> &mut Overload {
        let overload = self.global(name, params, result, run);
        overload.member = true;
        overload
    }

    /// Adds a signature for the checker alone: the evaluator has a node of its own for this function.
    pub(crate) fn special(&mut self, name: &'static str, member: bool, params: &[Type], result: Type) {
        self.global(name, params, result, |_, _| Err(Error::no_such_overload())).member = member;
    }

    /// Lets expressions name an opaque type, as in `type(x) == net.IP`.
    pub fn type_name(&mut self, name: &'static str) {
        self.types.push(name);
    }
}

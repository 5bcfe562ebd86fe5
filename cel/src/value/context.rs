//! The state of one evaluation: its variables, its memory and its cost so far.

use std::cell::Cell;

use crate::authorizer::Authorizer;
use crate::limits::STEPS_PER_COST;
use crate::{Arena, Error, List, Map, Opaque, Value};

/// Supplies the variables of an evaluation. An array of values is one.
pub trait Activation<'a> {
    /// The value of the variable that the environment declared as number `index`, from 0. Called at every use.
    fn variable(&self, index: usize) -> Result<Value<'a>, Error>;

    /// The value of a field of [`Value::lazy`]. Called at every use. It may evaluate another program in the same arena.
    fn lazy(&self, name: &str) -> Result<Value<'a>, Error> {
        Err(Error::new(format!("no such key: {name}")))
    }

    /// The authorizer behind the `authorizer` variable.
    fn authorizer(&self) -> Option<&dyn Authorizer> {
        None
    }
}

impl<'a, const N: usize> Activation<'a> for [Value<'a>; N] {
    fn variable(&self, index: usize) -> Result<Value<'a>, Error> {
        self.get(index).copied().ok_or_else(|| Error::new("no such attribute"))
    }
}

/// What a function needs to read and build values. Values live for `'a`.
pub struct Context<'a, 'c> {
    pub(crate) arena: &'a Arena,
    pub(crate) activation: &'c dyn Activation<'a>,
    cost: Cell<u64>,
    steps: Cell<u64>,
    limit: u64,
}

impl<'a, 'c> Context<'a, 'c> {
    /// A context that allows a cost of `limit`. Callers need one only to look into a result.
    pub fn new(arena: &'a Arena, activation: &'c dyn Activation<'a>, limit: u64) -> Self {
        Self { arena, activation, cost: Cell::new(0), steps: Cell::new(0), limit }
    }

    /// The arena.
    pub fn arena(&self) -> &'a Arena {
        self.arena
    }

    /// The activation's authorizer.
    pub fn authorizer(&self) -> Option<&'c dyn Authorizer> {
        self.activation.authorizer()
    }

    /// Adds to the cost, in Kubernetes' units.
    #[inline]
    pub fn charge(&self, cost: u64) -> Result<(), Error> {
        self.cost.set(self.cost.get().saturating_add(cost));
        if self.cost.get() > self.limit { Err(exceeded()) } else { Ok(()) }
    }

    /// Counts real work, in steps of about 10 ns. Steps decide the cost only where they far exceed what Kubernetes' model
    /// charges, so they bound CPU time without changing the cost of ordinary expressions.
    #[inline]
    pub fn work(&self, steps: usize) -> Result<(), Error> {
        self.steps.set(self.steps.get().saturating_add(steps as u64));
        if self.steps.get() / STEPS_PER_COST > self.limit { Err(exceeded()) } else { Ok(()) }
    }

    /// The highest cost that the evaluation may reach.
    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// The cost so far.
    pub fn cost(&self) -> u64 {
        self.cost.get().max(self.steps.get() / STEPS_PER_COST)
    }

    /// A string with a copy of `text`. A part of an argument needs no copy: use [`Value::String`].
    pub fn string(&self, text: &str) -> Result<Value<'a>, Error> {
        Ok(Value::String(self.arena.str(text)?))
    }

    /// A list with a copy of `items`.
    pub fn list(&self, items: &[Value<'a>]) -> Result<Value<'a>, Error> {
        Ok(Value::List(List::new(self.arena.slice(items)?)))
    }

    /// A map with a copy of `entries`. Of equal keys, the last one stays.
    pub fn map(&self, entries: &[(Value<'a>, Value<'a>)]) -> Result<Value<'a>, Error> {
        Ok(Value::Map(Map::build(self, entries.to_vec())?))
    }

    /// `optional.of(value)`.
    pub fn some(&self, value: Value<'a>) -> Result<Value<'a>, Error> {
        Ok(Value::Optional(Some(self.arena.one(value)?)))
    }

    /// A library's value.
    pub fn opaque<T: Opaque>(&self, value: T) -> Result<Value<'a>, Error> {
        self.arena.opaque(value)
    }
}

fn exceeded() -> Error {
    Error::limit("operation cancelled: actual cost limit exceeded")
}

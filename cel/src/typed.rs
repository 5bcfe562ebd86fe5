//! The checked tree, in which every name is resolved. The cost estimate and the evaluator read it.

use std::fmt;

use apimachinery::Node;

use crate::ast::{Item, Literal, Macro, Selection};
use crate::{Overload, Prepared, Type};

/// An expression with its static type.
#[derive(Debug)]
pub(crate) struct Typed {
    pub(crate) offset: usize,
    pub(crate) ty: Type,
    pub(crate) op: Op,
}

#[derive(Debug)]
pub(crate) enum Op {
    Literal(Literal),
    /// A list or map of constants, which is read in place.
    Constant(Box<Node>),
    /// A variable of the environment, by index.
    Variable(usize),
    /// A variable of a macro; 0 is the innermost one.
    Local(usize),
    Select(Box<Typed>, Box<str>, Selection),
    /// `a[b]`, or `a[?b]` if it is optional.
    Index {
        operands: Box<[Typed; 2]>,
        optional: bool,
    },
    /// The condition and both branches.
    Conditional(Box<[Typed; 3]>),
    /// See [`Kind::Logic`](crate::ast::Kind::Logic).
    Logic {
        decisive: bool,
        terms: Vec<Typed>,
    },
    /// `a.or(b)`, or `a.orValue(b)` if it unwraps.
    Or {
        operands: Box<[Typed; 2]>,
        unwrap: bool,
    },
    Call(Box<Call>),
    List(Vec<Item<Typed>>),
    Map(Vec<(Typed, Item<Typed>)>),
    /// An object literal. Its keys are string literals, and its type has the name.
    Object(Vec<(Typed, Item<Typed>)>),
    Macro(Box<Macro<Typed>>),
}

/// A call of a function or an operator.
pub(crate) struct Call {
    pub(crate) name: &'static str,
    /// The overloads that the static types allow. The values of the arguments choose among them.
    pub(crate) overloads: Vec<&'static Overload>,
    pub(crate) args: Vec<Typed>,
    pub(crate) prepared: Option<Prepared>,
    /// The cost, where Kubernetes charges a fixed one instead of the overload's.
    pub(crate) fixed_cost: Option<u64>,
}

impl Call {
    pub(crate) fn is_operator(&self) -> bool {
        self.name.ends_with('_') || self.name == "@in"
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple(self.name).field(&self.args).finish()
    }
}

impl Typed {
    /// The direct subexpressions.
    pub(crate) fn children(&mut self) -> Vec<&mut Self> {
        match &mut self.op {
            Op::Literal(_) | Op::Constant(_) | Op::Variable(_) | Op::Local(_) => Vec::new(),
            Op::Select(operand, ..) => vec![operand],
            Op::Index { operands, .. } | Op::Or { operands, .. } => operands.iter_mut().collect(),
            Op::Conditional(parts) => parts.iter_mut().collect(),
            Op::Logic { terms, .. } => terms.iter_mut().collect(),
            Op::Call(call) => call.args.iter_mut().collect(),
            Op::List(items) => items.iter_mut().map(|item| &mut item.value).collect(),
            Op::Map(entries) | Op::Object(entries) => {
                entries.iter_mut().flat_map(|(key, item)| [key, &mut item.value]).collect()
            }
            Op::Macro(call) => call.filter.iter_mut().chain([&mut call.range, &mut call.body]).collect(),
        }
    }

    /// The text, if this is a string literal.
    pub(crate) fn as_str(&self) -> Option<&str> {
        match &self.op {
            Op::Literal(Literal::String(text)) => Some(text),
            _ => None,
        }
    }
}

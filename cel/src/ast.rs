//! The syntax tree. Macros stay nodes of their own, so no later stage deals with accumulators or copied subtrees.

use crate::{Timestamp, Value};

/// An expression.
#[derive(Debug)]
pub(crate) struct Expr {
    /// The byte offset at which problems are reported.
    pub(crate) offset: usize,
    /// The length of the longest path to a leaf.
    pub(crate) height: usize,
    pub(crate) kind: Kind,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Literal(Literal),
    Ident(String),
    Select(Box<Expr>, String, Selection),
    /// A function or an operator, under cel-go's name: `_+_`. A receiver is the first argument.
    Call {
        name: String,
        member: bool,
        args: Vec<Expr>,
    },
    /// A chain of `||`, which `true` decides, or of `&&`, which `false` decides.
    Logic {
        decisive: bool,
        terms: Vec<Expr>,
    },
    List(Vec<Item<Expr>>),
    Map(Vec<(Expr, Item<Expr>)>),
    /// The type's name, and for each field its offset, name and value.
    Object(String, Vec<(usize, String, Item<Expr>)>),
    Macro(Vec<String>, Box<Macro<Expr>>),
}

/// A constant scalar.
#[derive(Debug)]
pub(crate) enum Literal {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Box<str>),
    Bytes(Box<[u8]>),
    Duration(i64),
    Timestamp(Timestamp),
    Type(Box<str>),
}

impl Literal {
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(value) => Value::Int(*value),
            Self::Uint(value) => Value::Uint(*value),
            Self::Double(value) => Value::Double(*value),
            Self::String(text) => Value::String(text),
            Self::Bytes(bytes) => Value::Bytes(bytes),
            Self::Duration(nanos) => Value::Duration(*nanos),
            Self::Timestamp(time) => Value::Timestamp(*time),
            Self::Type(name) => Value::Type(name),
        }
    }
}

/// The ways to select a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    /// `a.b`
    Required,
    /// `a.?b`
    Optional,
    /// `has(a.b)`
    Presence,
}

/// An element or value in a literal.
#[derive(Debug)]
pub(crate) struct Item<E> {
    pub(crate) value: E,
    /// Whether it is marked with `?`: it is an optional, and is left out if that is empty.
    pub(crate) optional: bool,
}

/// A macro that binds variables, such as `range.map(x, filter, body)`.
#[derive(Debug)]
pub(crate) struct Macro<E> {
    pub(crate) kind: MacroKind,
    /// Whether it binds an index or key, and a value.
    pub(crate) two_variables: bool,
    pub(crate) range: E,
    pub(crate) filter: Option<E>,
    pub(crate) body: E,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MacroKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    /// `map` and `transformList`.
    Map,
    TransformMap,
    TransformMapEntry,
    SortBy,
    OptMap,
    OptFlatMap,
    /// `cel.bind`, whose value stands in place of a range.
    Bind,
}

impl Expr {
    pub(crate) fn new(offset: usize, kind: Kind) -> Self {
        let below = match &kind {
            Kind::Literal(_) | Kind::Ident(_) => None,
            Kind::Select(operand, ..) => Some(operand.height),
            Kind::Call { args: children, .. } | Kind::Logic { terms: children, .. } => {
                children.iter().map(|child| child.height).max()
            }
            Kind::List(items) => items.iter().map(|item| item.value.height).max(),
            Kind::Map(entries) => entries.iter().map(|(key, item)| key.height.max(item.value.height)).max(),
            Kind::Object(_, fields) => fields.iter().map(|(.., item)| item.value.height).max(),
            Kind::Macro(_, call) => call.filter.iter().chain([&call.range, &call.body]).map(|part| part.height).max(),
        };
        Self { offset, height: below.unwrap_or(0) + 1, kind }
    }

    /// The dotted name that the expression spells, if it is an identifier with plain selections.
    pub(crate) fn qualified_name(&self) -> Option<String> {
        let (mut parts, mut expr) = (Vec::new(), self);
        while let Kind::Select(operand, field, Selection::Required) = &expr.kind {
            parts.push(field.as_str());
            expr = operand;
        }
        let Kind::Ident(root) = &expr.kind else { return None };
        parts.push(root);
        parts.reverse();
        Some(parts.join("."))
    }
}

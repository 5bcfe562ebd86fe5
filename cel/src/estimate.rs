//! The worst-case cost of an expression, from the sizes that the schemas declare.
//!
//! Published CRDs are tuned to pass kube-apiserver's estimate, so this one follows it, also where it is too low. The cost
//! limit at run time is what bounds an evaluation.

use crate::ast::{Item, Literal, Macro, MacroKind, Selection};
use crate::function::{LIST_COST, MAP_COST, OBJECT_COST, SORT_BY_KEYS};
use crate::typed::{Call, Op, Typed};
use crate::{Environment, Estimate, Operand, Schema, Shape, Type, library};

/// Where in the schemas a value comes from.
#[derive(Clone, Copy, Default)]
enum Origin<'e> {
    /// The expression computes it.
    #[default]
    Computed,
    Declared(&'e Schema),
    /// It is part of a variable, and the schema says nothing about that part.
    Undeclared,
}

/// One step from a value to a part of it.
#[derive(Clone, Copy)]
enum Step<'s> {
    Field(&'s str),
    Element,
    Key,
    Index,
}

/// What is known about an expression.
#[derive(Clone, Copy, Default)]
struct Bound<'e> {
    cost: u64,
    size: Option<u64>,
    /// The largest key and value of a computed list or map.
    entries: Option<(u64, u64)>,
    origin: Origin<'e>,
}

impl Bound<'_> {
    fn max_size(&self) -> u64 {
        self.size.unwrap_or(u64::MAX)
    }
}

struct Estimator<'e> {
    environment: &'e Environment,
    locals: Vec<Bound<'e>>,
}

pub(crate) fn estimate(environment: &Environment, typed: &Typed) -> u64 {
    Estimator { environment, locals: Vec::new() }.bound(typed).cost
}

fn sum<const N: usize>(costs: [u64; N]) -> u64 {
    costs.into_iter().fold(0, u64::saturating_add)
}

fn costing<'e>(cost: u64) -> Bound<'e> {
    Bound { cost, ..Bound::default() }
}

fn is_scalar(ty: &Type) -> bool {
    match ty {
        Type::Optional(value) => is_scalar(value),
        _ => matches!(ty, Type::Bool | Type::Int | Type::Uint | Type::Double | Type::Duration | Type::Timestamp),
    }
}

fn union(a: Option<(u64, u64)>, b: Option<(u64, u64)>) -> Option<(u64, u64)> {
    a.zip(b).map(|(a, b)| (a.0.max(b.0), a.1.max(b.1)))
}

impl<'e> Origin<'e> {
    fn of(schema: &'e Schema) -> Self {
        match &schema.shape {
            Shape::Optional(value) => Self::Declared(value),
            _ => Self::Declared(schema),
        }
    }

    fn size(self) -> Option<u64> {
        let Self::Declared(schema) = self else { return None };
        Some(if matches!(schema.shape, Shape::Bool | Shape::Int | Shape::Double) { 0 } else { schema.max_size })
    }
}

impl<'e> Estimator<'e> {
    fn descend(&self, origin: Origin<'e>, step: Step<'_>) -> Origin<'e> {
        // kube-apiserver gives the keys of a map no size.
        static KEY: Schema = Schema { shape: Shape::String, max_size: 0 };
        let schema = match origin {
            Origin::Declared(schema) => schema,
            Origin::Undeclared => return Origin::Undeclared,
            // It also takes the first step of every path to mean `self`.
            Origin::Computed => {
                return self.environment.variables.first().map_or(Origin::Undeclared, |(_, root)| Origin::of(root));
            }
        };
        match (&schema.shape, step) {
            (Shape::List(element, _) | Shape::Map(element), Step::Element) => Origin::of(element),
            (Shape::Map(_), Step::Key) => Origin::Declared(&KEY),
            (Shape::Object(object), Step::Field(name)) => {
                object.field(name).map_or(Origin::Undeclared, |field| Origin::of(&field.schema))
            }
            _ => Origin::Undeclared,
        }
    }

    fn bound(&mut self, typed: &Typed) -> Bound<'e> {
        let mut bound = match &typed.op {
            Op::Literal(Literal::Type(_)) => {
                Bound { origin: self.descend(Origin::Computed, Step::Element), ..costing(1) }
            }
            Op::Literal(literal) => Bound { size: Some(literal.value().size()), ..costing(0) },
            Op::Constant(_) => costing(0),
            Op::Variable(index) => Bound { origin: Origin::of(&self.environment.variables[*index].1), ..costing(1) },
            Op::Local(distance) => self.local(*distance, &typed.ty),
            Op::Select(operand, field, selection) => self.select(operand, field, *selection),
            Op::Index { operands, optional } => self.index(operands, *optional),
            Op::Conditional(parts) => self.conditional(parts),
            Op::Logic { terms, .. } => costing(self.total(terms)),
            Op::Or { operands, .. } => costing(self.total(&**operands).saturating_add(1)),
            Op::Call(call) => self.call(call),
            Op::List(items) => self.list(items),
            Op::Map(entries) => self.map(entries),
            Op::Object(fields) => costing(self.map(fields).cost.saturating_add(OBJECT_COST - MAP_COST)),
            Op::Macro(call) => self.macro_call(call),
        };
        bound.size = bound.size.or(bound.origin.size()).or(is_scalar(&typed.ty).then_some(1));
        bound
    }

    fn total(&mut self, parts: &[Typed]) -> u64 {
        parts.iter().map(|part| self.bound(part).cost).fold(0, u64::saturating_add)
    }

    fn local(&self, distance: usize, ty: &Type) -> Bound<'e> {
        let local = self.locals[self.locals.len() - 1 - distance];
        Bound { cost: 1, size: local.origin.size().or(is_scalar(ty).then_some(1)).or(local.size), ..local }
    }

    #[inline(never)]
    fn select(&mut self, operand: &Typed, field: &str, selection: Selection) -> Bound<'e> {
        let of = self.bound(operand);
        match selection {
            Selection::Presence => costing(of.cost),
            Selection::Optional => costing(of.cost.saturating_add(1)),
            Selection::Required => {
                let own = matches!(operand.ty, Type::Map(..) | Type::Object(_)).into();
                Bound { origin: self.descend(of.origin, Step::Field(field)), ..costing(sum([of.cost, own])) }
            }
        }
    }

    #[inline(never)]
    fn index(&mut self, [container, key]: &[Typed; 2], optional: bool) -> Bound<'e> {
        let of = self.bound(container);
        let bound = costing(sum([of.cost, self.bound(key).cost, 1]));
        if optional || matches!(container.ty, Type::Optional(_)) {
            return bound;
        }
        Bound { size: of.entries.map(|(_, value)| value), origin: self.descend(of.origin, Step::Element), ..bound }
    }

    #[inline(never)]
    fn conditional(&mut self, [condition, a, b]: &[Typed; 3]) -> Bound<'e> {
        let (condition, a, b) = (self.bound(condition).cost, self.bound(a), self.bound(b));
        let (size, entries) = (Some(a.max_size().max(b.max_size())), union(a.entries, b.entries));
        Bound { size, entries, ..costing(sum([condition, a.cost.max(b.cost)])) }
    }

    #[inline(never)]
    fn call(&mut self, call: &Call) -> Bound<'e> {
        let (mut bounds, mut operands, mut cost) = (Vec::new(), Vec::new(), 0);
        for arg in &call.args {
            let bound = self.bound(arg);
            cost = sum([cost, bound.cost]);
            operands.push(operand(arg, bound));
            bounds.push(bound);
        }
        let worst = worst_case(call.overloads.iter().map(|overload| overload.estimate), &operands);
        let (size, entries) = match (call.name, &bounds[..]) {
            ("dyn", [only]) => (only.size, only.entries),
            ("_+_", [a, b]) => (worst.size, union(a.entries, b.entries)),
            _ => (worst.size, None),
        };
        Bound { size, entries, ..costing(sum([cost, worst.cost])) }
    }

    #[inline(never)]
    fn list(&mut self, items: &[Item<Typed>]) -> Bound<'e> {
        let (mut cost, mut largest) = (LIST_COST, 0);
        for item in items {
            let item = self.bound(&item.value);
            (cost, largest) = (sum([cost, item.cost]), largest.max(item.max_size()));
        }
        Bound { size: Some(items.len() as u64), entries: Some((1, largest)), ..costing(cost) }
    }

    #[inline(never)]
    fn map(&mut self, entries: &[(Typed, Item<Typed>)]) -> Bound<'e> {
        let mut map = Bound { size: Some(entries.len() as u64), entries: Some((0, 0)), ..costing(MAP_COST) };
        for (key, item) in entries {
            let (key, value) = (self.bound(key), self.bound(&item.value));
            map.cost = sum([map.cost, key.cost, value.cost]);
            map.entries = union(map.entries, Some((key.max_size(), value.max_size())));
        }
        map
    }

    /// Declares the variables of a macro.
    #[inline(never)]
    fn declare(&mut self, call: &Macro<Typed>, range: Bound<'e>) {
        let steps: &[Step<'_>] = match (matches!(call.range.ty, Type::List(_)), call.two_variables) {
            _ if call.kind == MacroKind::Bind => return self.locals.push(range),
            _ if matches!(call.kind, MacroKind::OptMap | MacroKind::OptFlatMap) => return self.locals.push(costing(1)),
            (true, false) => &[Step::Element],
            (true, true) => &[Step::Index, Step::Element],
            (false, false) => &[Step::Key],
            (false, true) => &[Step::Key, Step::Element],
        };
        for step in steps {
            let size = range.entries.map(|(key, value)| if matches!(step, Step::Element) { value } else { key });
            self.locals.push(Bound { size, origin: self.descend(range.origin, *step), ..costing(1) });
        }
    }

    #[inline(never)]
    fn macro_call(&mut self, call: &Macro<Typed>) -> Bound<'e> {
        let (range, outer) = (self.bound(&call.range), self.locals.len());
        self.declare(call, range);
        let filter = call.filter.as_ref().map_or(0, |filter| self.bound(filter).cost);
        let body = self.bound(&call.body);
        let element = self.locals[outer];
        self.locals.truncate(outer);
        macro_bound(call, range, filter, body, element)
    }
}

/// Adds to the costs of a macro's parts those of the operators that cel-go expands it to.
#[inline(never)]
fn macro_bound<'e>(
    call: &Macro<Typed>,
    range: Bound<'e>,
    filter: u64,
    body: Bound<'e>,
    element: Bound<'e>,
) -> Bound<'e> {
    let looping = |once: u64, each: u64| {
        costing(sum([range.cost, once, range.max_size().saturating_mul(sum([filter, body.cost, each]))]))
    };
    let list = |each: u64, largest: u64| Bound {
        size: Some(range.max_size()),
        entries: Some((1, largest)),
        ..looping(LIST_COST + 1, LIST_COST + each)
    };
    match call.kind {
        MacroKind::All => looping(1, 3),
        MacroKind::Exists => looping(1, 4),
        MacroKind::ExistsOne => looping(2, 2),
        MacroKind::Filter => list(3, element.origin.size().unwrap_or(element.max_size())),
        MacroKind::Map => list(2, body.max_size()),
        MacroKind::TransformMap => Bound { size: Some(range.max_size()), ..looping(MAP_COST + 1, 3) },
        MacroKind::TransformMapEntry => Bound { size: Some(range.max_size()), ..looping(MAP_COST + 1, 2) },
        MacroKind::Bind => Bound { cost: sum([range.cost, body.cost, LIST_COST]), origin: Origin::Computed, ..body },
        MacroKind::OptMap => costing(sum([range.cost, range.cost, body.cost, LIST_COST + 3])),
        MacroKind::OptFlatMap => costing(sum([range.cost, range.cost, body.cost, LIST_COST + 2])),
        MacroKind::SortBy => {
            let (keys, key_type) = (list(2, body.max_size()), Type::list(call.body.ty.clone()));
            let overloads = library::shared().functions.get(SORT_BY_KEYS).into_iter().flatten();
            let fitting = overloads.filter(|overload| call.body.ty == Type::Dyn || overload.params[1] == key_type);
            let operands = [operand(&call.range, range), Operand { ty: key_type.clone(), ..operand(&call.body, keys) }];
            let sorting = worst_case(fitting.map(|overload| overload.estimate), &operands);
            Bound { size: sorting.size, ..costing(sum([keys.cost, sorting.cost, LIST_COST + 2])) }
        }
    }
}

fn worst_case(estimates: impl Iterator<Item = Option<fn(&[Operand]) -> Estimate>>, operands: &[Operand]) -> Estimate {
    let each = estimates.map(|estimate| estimate.map_or(Estimate { cost: 1, size: None }, |of| of(operands)));
    each.fold(Estimate { cost: 0, size: None }, |a, b| Estimate { cost: a.cost.max(b.cost), size: a.size.max(b.size) })
}

fn operand(typed: &Typed, bound: Bound<'_>) -> Operand {
    let is_literal = matches!(typed.op, Op::Literal(_) | Op::List(_) | Op::Map(_));
    let declared = match bound.origin {
        Origin::Declared(Schema { shape: Shape::List(element, _), .. }) => Origin::of(element).size(),
        _ => None,
    };
    Operand {
        ty: typed.ty.clone(),
        size: bound.max_size(),
        min_size: if is_literal { bound.size.unwrap_or(0) } else { 0 },
        element_size: declared.or(bound.entries.map(|(_, value)| value)),
        integer: if let Op::Literal(Literal::Int(value)) = typed.op { Some(value) } else { None },
    }
}

//! Checks of a well-typed tree: literals have elements of one type, and literal arguments are valid.

use super::mismatch;
use crate::ast::{Item, Literal};
use crate::library::check_format;
use crate::source::Problems;
use crate::typed::{Call, Op, Typed};
use crate::{Timestamp, Type};

/// Checks the tree, and prepares the literal arguments of its calls.
pub(super) fn validate(typed: &mut Typed) -> Problems {
    let mut problems = Problems::default();
    visit(typed, false, &mut problems);
    problems
}

fn visit(typed: &mut Typed, mut may_mix: bool, problems: &mut Problems) {
    match &mut typed.op {
        Op::Call(call) => {
            may_mix |= call.name == "format";
            check_arguments(call, typed.offset, problems);
        }
        Op::List(items) if !may_mix => check_elements(&mut items.iter().map(element), 1, problems),
        Op::Map(entries) if !may_mix => {
            check_elements(&mut entries.iter().map(|(key, _)| (key.offset, &key.ty)), usize::MAX, problems);
            check_elements(&mut entries.iter().map(|(_, item)| element(item)), usize::MAX, problems);
        }
        _ => {}
    }
    for child in typed.children() {
        visit(child, may_mix, problems);
    }
}

fn element(item: &Item<Typed>) -> (usize, &Type) {
    match &item.value.ty {
        Type::Optional(inner) if item.optional => (item.value.offset, inner),
        ty => (item.value.offset, ty),
    }
}

/// Reports at most `most` of the elements whose type differs from the first one's.
fn check_elements(elements: &mut dyn Iterator<Item = (usize, &Type)>, most: usize, problems: &mut Problems) {
    let Some((_, expected)) = elements.next() else { return };
    for (offset, found) in elements.filter(|(_, ty)| *ty != expected).take(most) {
        problems.add(offset, mismatch(expected, found));
    }
}

#[inline(never)]
fn check_arguments(call: &mut Call, offset: usize, problems: &mut Problems) {
    if let Some((index, prepare)) = call.overloads.iter().find_map(|overload| overload.prepare)
        && let Some(text) = call.args[index].as_str()
    {
        match prepare(text) {
            Ok(prepared) => call.prepared = Some(prepared),
            Err(message) => problems.add(call.args[index].offset, message),
        }
    }
    if call.name == "timestamp"
        && let [Typed { op: Op::Literal(Literal::Int(seconds)), offset, .. }] = call.args[..]
        && Timestamp::from_seconds(seconds).is_err()
    {
        problems.add(offset, "invalid timestamp argument".to_owned());
    }
    if call.name == "format"
        && let [template, Typed { op: Op::List(items), .. }] = &call.args[..]
        && let Some(text) = template.as_str()
    {
        let types: Vec<Type> = items.iter().map(|item| item.value.ty.clone()).collect();
        if let Err((culprit, message)) = check_format(text, &types) {
            problems.add(culprit.and_then(|index| items.get(index)).map_or(offset, |item| item.value.offset), message);
        }
    }
}

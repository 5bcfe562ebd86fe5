//! The signatures and costs of the operators.

use std::cmp::Ordering;

use super::{A, B};
use crate::Type::{Bool, Bytes, Double, Duration, Int, Timestamp, Uint};
use crate::cost::only;
use crate::value::BYTES_PER_STEP;
use crate::{Context, Error, Estimate, Implementation, Library, Operand, Type, Value, traversal_cost};

const NUMBERS: [Type; 3] = [Int, Uint, Double];

pub(super) fn declare(library: &mut Library) {
    declare_arithmetic(library);
    declare_comparisons(library);
    library.global("!_", &[Bool], Bool, |_, args| Ok(Value::Bool(!args[0].as_bool()?)));
    library
        .global("@in", &[A, Type::list(A)], Bool, |cx, args| args[1].as_list()?.contains(cx, args[0]).map(Value::Bool))
        .cost(|_, args| args[1].size())
        .estimate(|args| only(args[1].size));
    library.global("@in", &[A, Type::map(A, B)], Bool, |cx, args| {
        Ok(Value::Bool(args[1].as_map()?.get(cx, args[0])?.is_some()))
    });

    library.special("_?_:_", false, &[Bool, A, A], A);
    for (container, key, element) in [(Type::list(A), Int, A), (Type::map(A, B), A, B)] {
        let (plain, optional) = ([container.clone(), key.clone()], [Type::optional(container), key]);
        library.special("_[_]", false, &plain, element.clone());
        library.special("_[_]", false, &optional, Type::optional(element.clone()));
        library.special("_[?_]", false, &plain, Type::optional(element.clone()));
        library.special("_[?_]", false, &optional, Type::optional(element));
    }
}

fn declare_arithmetic(library: &mut Library) {
    let plus: Implementation = |cx, args| args[0].plus(cx, args[1]);
    let minus: Implementation = |_, args| args[0].minus(args[1]);
    for ty in NUMBERS {
        let both = [ty.clone(), ty.clone()];
        library.global("_+_", &both, ty.clone(), plus);
        library.global("_-_", &both, ty.clone(), minus);
        library.global("_*_", &both, ty.clone(), |_, args| args[0].times(args[1]));
        library.global("_/_", &both, ty.clone(), |_, args| args[0].divided_by(args[1]));
        if ty != Double {
            library.global("_%_", &both, ty.clone(), |_, args| args[0].modulo(args[1]));
        }
        if ty != Uint {
            library.global("-_", &both[..1], ty, |_, args| args[0].negated());
        }
    }
    for ty in [Type::String, Bytes] {
        library
            .global("_+_", &[ty.clone(), ty.clone()], ty, plus)
            .cost(|_, args| traversal_cost(args[0].size() + args[1].size()))
            .estimate(|args| Estimate { cost: traversal_cost(total_size(args)), size: Some(total_size(args)) });
    }
    library
        .global("_+_", &[Type::list(A), Type::list(A)], Type::list(A), plus)
        .estimate(|args| Estimate { cost: 1, size: Some(total_size(args)) });
    library.global("_+_", &[Duration, Duration], Duration, plus);
    library.global("_+_", &[Duration, Timestamp], Timestamp, plus);
    library.global("_+_", &[Timestamp, Duration], Timestamp, plus);
    library.global("_-_", &[Duration, Duration], Duration, minus);
    library.global("_-_", &[Timestamp, Duration], Timestamp, minus);
    library.global("_-_", &[Timestamp, Timestamp], Duration, minus);
}

fn declare_comparisons(library: &mut Library) {
    library
        .global("_==_", &[A, A], Bool, |cx, args| args[0].equals(cx, args[1]).map(Value::Bool))
        .cost(comparison_cost)
        .estimate(|args| match (&args[0].ty, &args[1].ty) {
            (Type::Opaque(a), Type::Opaque(b)) if a == b => only(1),
            _ => comparison_estimate(args),
        });
    library
        .global("_!=_", &[A, A], Bool, |cx, args| Ok(Value::Bool(!args[0].equals(cx, args[1])?)))
        .cost(comparison_cost)
        .estimate(comparison_estimate);
    let relations: [(&str, Implementation); 4] = [
        ("_<_", |cx, args| ordered(cx, args, Ordering::is_lt)),
        ("_<=_", |cx, args| ordered(cx, args, Ordering::is_le)),
        ("_>_", |cx, args| ordered(cx, args, Ordering::is_gt)),
        ("_>=_", |cx, args| ordered(cx, args, Ordering::is_ge)),
    ];
    for (name, run) in relations {
        for left in NUMBERS {
            for right in NUMBERS {
                library.global(name, &[left.clone(), right], Bool, run);
            }
        }
        for ty in [Bool, Timestamp, Duration] {
            library.global(name, &[ty.clone(), ty], Bool, run);
        }
        for ty in [Type::String, Bytes] {
            library.global(name, &[ty.clone(), ty], Bool, run).cost(comparison_cost).estimate(comparison_estimate);
        }
    }
}

fn ordered<'a>(cx: &Context<'a, '_>, args: &[Value<'a>], holds: fn(Ordering) -> bool) -> Result<Value<'a>, Error> {
    cx.work(args[0].byte_length().min(args[1].byte_length()) / BYTES_PER_STEP)?;
    Ok(Value::Bool(holds(args[0].compare(args[1])?)))
}

fn total_size(args: &[Operand]) -> u64 {
    args[0].size.saturating_add(args[1].size)
}

/// The traversal of the smaller operand. Only a string that is no larger than the other operand is read for its size.
fn comparison_cost(_: &Context<'_, '_>, args: &[Value<'_>]) -> u64 {
    let [a, b] = [args[0], args[1]].map(|mut value| {
        while let Value::Optional(Some(inner)) = value {
            value = *inner;
        }
        (if let Value::String(text) = value { text.len() as u64 } else { value.size() }, value)
    });
    traversal_cost(if a.0 <= b.0 { a.1.size() } else { b.1.size() })
}

fn comparison_estimate(args: &[Operand]) -> Estimate {
    only(traversal_cost(args[0].size.min(args[1].size)))
}

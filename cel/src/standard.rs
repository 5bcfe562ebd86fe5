//! CEL's standard functions and operators, with Kubernetes' costs. `matches` is in the library of regular expressions.

mod conversions;
mod operators;
mod optionals;
mod time;

use crate::cost::{only, read_once};
use crate::{Context, Error, Estimate, Library, Operand, Type, Value, traversal_cost};

const A: Type = Type::Param("A");
const B: Type = Type::Param("B");

pub(crate) fn declare(library: &mut Library) {
    operators::declare(library);
    conversions::declare(library);
    optionals::declare(library);
    time::declare(library);
    for sized in [Type::Bytes, Type::list(A), Type::map(A, B), Type::String] {
        library.global("size", std::slice::from_ref(&sized), Type::Int, size);
        library.member("size", &[sized], Type::Int, size);
    }
    let strings = [Type::String, Type::String];
    library
        .member("contains", &strings, Type::Bool, |_, args| {
            Ok(Value::Bool(args[0].as_str()?.contains(args[1].as_str()?)))
        })
        .cost(|_, args| search_cost(args[0].size(), args[1].size()))
        .estimate(|args| only(search_cost(args[0].size, args[1].size)));
    library
        .member("startsWith", &strings, Type::Bool, |_, args| {
            Ok(Value::Bool(args[0].as_str()?.starts_with(args[1].as_str()?)))
        })
        .cost(read_once)
        .estimate(second_traversal);
    library
        .member("endsWith", &strings, Type::Bool, |_, args| {
            Ok(Value::Bool(args[0].as_str()?.ends_with(args[1].as_str()?)))
        })
        .cost(read_once)
        .estimate(second_traversal);
}

fn size<'a>(_: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    Ok(Value::Int(args[0].size().cast_signed()))
}

fn search_cost(text: u64, wanted: u64) -> u64 {
    traversal_cost(text).saturating_mul(traversal_cost(wanted))
}

fn second_traversal(args: &[Operand]) -> Estimate {
    only(traversal_cost(args[1].size))
}

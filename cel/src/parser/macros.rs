//! Recognises the calls that are macros.

use super::Parser;
use crate::ast::{Expr, Kind, Macro, MacroKind, Selection};

/// The node for a call at `offset`: a macro, if the name and the number of arguments make it one.
#[inline(never)]
pub(super) fn call(parser: &mut Parser<'_>, name: &str, member: bool, mut args: Vec<Expr>, offset: usize) -> Expr {
    let problems = &mut parser.problems;
    if !member && name == "has" && args.len() == 1 {
        let argument = args.remove(0);
        if let Kind::Select(operand, field, Selection::Required) = argument.kind {
            return Expr::new(offset, Kind::Select(operand, field, Selection::Presence));
        }
        problems.add(argument.offset, "invalid argument to has() macro".to_owned());
        return argument;
    }
    let shape = match &args[..] {
        _ if !member => None,
        [Expr { kind: Kind::Ident(namespace), .. }, _, _, _]
            if parser.bindings && namespace == "cel" && name == "bind" =>
        {
            // The value takes the place of the receiver.
            args.swap(0, 2);
            args.remove(2);
            Some((MacroKind::Bind, 1))
        }
        _ => shape(name, args.len() - 1),
    };
    let Some((kind, variables)) = shape else {
        return Expr::new(offset, Kind::Call { name: name.to_owned(), member, args });
    };
    let mut rest = args.split_off(1 + variables);
    let range = args.remove(0);
    match names(kind, args) {
        Ok(names) => {
            let body = rest.remove(rest.len() - 1);
            let call = Macro { kind, two_variables: variables == 2, range, filter: rest.pop(), body };
            Expr::new(offset, Kind::Macro(names, Box::new(call)))
        }
        Err((offset, message)) => {
            problems.add(offset, message);
            range
        }
    }
}

/// The macro with this name and number of arguments, and how many variables it binds.
fn shape(name: &str, arguments: usize) -> Option<(MacroKind, usize)> {
    Some(match (name, arguments) {
        ("all", 2 | 3) => (MacroKind::All, arguments - 1),
        ("exists", 2 | 3) => (MacroKind::Exists, arguments - 1),
        ("exists_one", 2 | 3) | ("existsOne", 3) => (MacroKind::ExistsOne, arguments - 1),
        ("filter", 2) => (MacroKind::Filter, 1),
        ("map", 2 | 3) => (MacroKind::Map, 1),
        ("transformList", 3 | 4) => (MacroKind::Map, 2),
        ("transformMap", 3 | 4) => (MacroKind::TransformMap, 2),
        ("transformMapEntry", 3 | 4) => (MacroKind::TransformMapEntry, 2),
        ("sortBy", 2) => (MacroKind::SortBy, 1),
        ("optMap", 2) => (MacroKind::OptMap, 1),
        ("optFlatMap", 2) => (MacroKind::OptFlatMap, 1),
        _ => return None,
    })
}

fn names(kind: MacroKind, variables: Vec<Expr>) -> Result<Vec<String>, (usize, String)> {
    let not_a_name = match kind {
        MacroKind::Bind => "cel.bind() variable names must be simple identifiers",
        MacroKind::OptMap => "optMap() variable name must be a simple identifier",
        MacroKind::OptFlatMap => "optFlatMap() variable name must be a simple identifier",
        MacroKind::Map | MacroKind::Filter | MacroKind::SortBy if variables.len() == 1 => {
            "argument is not an identifier"
        }
        _ => "argument must be a simple name",
    };
    let mut names = Vec::new();
    for Expr { offset, kind, .. } in variables {
        let Kind::Ident(name) = kind else { return Err((offset, not_a_name.to_owned())) };
        if names.contains(&name) {
            return Err((offset, format!("duplicate variable name: {name}")));
        }
        if name == "__result__" {
            return Err((offset, "iteration variable overwrites accumulator variable".to_owned()));
        }
        names.push(name);
    }
    Ok(names)
}

//! The type checker. It resolves names and overloads, and turns the syntax tree into the checked tree.

mod inference;
mod literals;
mod macros;
mod validation;

use std::sync::Arc;

use inference::Inference;

use crate::ast::{Expr, Kind, Literal, Selection};
use crate::source::{Problems, without_position};
use crate::typed::{Call, Op, Typed};
use crate::{CompileError, Environment, Overload, Type, library};

struct Checker<'e> {
    environment: &'e Environment,
    inference: Inference,
    /// The variables of the enclosing macros, innermost last.
    locals: Vec<(String, Type)>,
    used: Vec<usize>,
    problems: Problems,
}

/// What checking makes of an expression.
type Checked = (Type, Op);

/// The result for an expression whose problem has been reported.
const FAILED: Checked = (Type::Error, Op::Literal(Literal::Null));

/// The checked tree, and the indexes of the variables that it uses.
pub(crate) fn check(environment: &Environment, source: &str, expr: Expr) -> Result<(Typed, Vec<usize>), CompileError> {
    let inference = Inference::new(source.len());
    let mut checker = Checker { environment, inference, locals: vec![], used: vec![], problems: Problems::default() };
    let mut typed = checker.check(expr);
    checker.finish(&mut typed);
    if checker.inference.is_exhausted() {
        return Err(without_position("the types in the expression are too complex: nest fewer lists and maps"));
    }
    checker.problems.into_result(source)?;
    validation::validate(&mut typed).into_result(source)?;
    Ok((typed, checker.used))
}

impl Checker<'_> {
    fn check(&mut self, expr: Expr) -> Typed {
        let offset = expr.offset;
        let (ty, op) = match self.lookup(&expr) {
            Some(found) => found,
            None => match expr.kind {
                Kind::Literal(literal) => (literals::type_of(&literal), Op::Literal(literal)),
                Kind::Ident(name) => self.undeclared(offset, &name),
                Kind::Select(operand, field, selection) => self.select(offset, *operand, field, selection),
                Kind::Call { name, member, args } => self.call(offset, &name, member, args),
                Kind::Logic { decisive, terms } => self.logic(decisive, terms),
                Kind::List(items) => self.list(items),
                Kind::Map(entries) => self.map(entries),
                Kind::Object(name, fields) => self.object(offset, &name, fields),
                Kind::Macro(names, call) => self.macro_call(offset, names, call),
            },
        };
        Typed { offset, ty: self.inference.resolve(&ty), op }
    }

    fn check_all(&mut self, exprs: Vec<Expr>) -> Vec<Typed> {
        let mut checked = Vec::with_capacity(exprs.len());
        for expr in exprs {
            checked.push(self.check(expr));
        }
        checked
    }

    /// Gives every node its final type.
    fn finish(&mut self, typed: &mut Typed) {
        typed.ty = self.inference.finish(&typed.ty);
        for child in typed.children() {
            self.finish(child);
        }
    }

    fn undeclared(&mut self, offset: usize, name: &str) -> Checked {
        self.problems.add(offset, format!("undeclared reference to '{name}' (in container '')"));
        FAILED
    }

    /// Requires a type to be compatible with the expected one.
    fn require(&mut self, typed: &Typed, expected: &Type) -> bool {
        let fits = self.inference.assign(&typed.ty, expected);
        if !fits {
            self.problems.add(typed.offset, mismatch(expected, &typed.ty));
        }
        fits
    }

    /// The variable or type that an identifier or a dotted name stands for.
    #[inline(never)]
    fn lookup(&mut self, expr: &Expr) -> Option<Checked> {
        let name = expr.qualified_name()?;
        let root = name.split('.').next()?;
        if let Some((distance, (_, ty))) = self.locals.iter().rev().enumerate().find(|(_, (local, _))| local == root) {
            return (root == name).then(|| (ty.clone(), Op::Local(distance)));
        }
        let name = name.trim_prefix('.');
        if let Some(index) = self.environment.variables.iter().position(|(declared, _)| **declared == *name) {
            if !self.used.contains(&index) {
                self.used.push(index);
            }
            return Some((self.environment.variables[index].1.ty(), Op::Variable(index)));
        }
        let ty = self.type_named(name)?;
        Some((Type::Type(Arc::new(ty)), Op::Literal(Literal::Type(name.into()))))
    }

    #[inline(never)]
    fn select(&mut self, offset: usize, operand: Expr, field: String, selection: Selection) -> Checked {
        let operand = Box::new(self.check(operand));
        let ty = self.selected_type(offset, &operand.ty, &field, selection);
        (ty, Op::Select(operand, field.into(), selection))
    }

    #[inline(never)]
    fn selected_type(&mut self, offset: usize, operand: &Type, field: &str, selection: Selection) -> Type {
        let (target, is_optional) = match operand {
            Type::Optional(value) => (&**value, true),
            other => (other, selection == Selection::Optional),
        };
        let ty = match target {
            Type::Map(_, value) => (**value).clone(),
            Type::Object(object) if !object.open => match object.field(field) {
                Some(field) => field.schema.ty(),
                None => self.undefined_field(offset, field),
            },
            Type::Object(_) | Type::Dyn | Type::Error | Type::Variable(_) => {
                self.inference.assign(&Type::Dyn, target);
                Type::Dyn
            }
            _ => {
                self.problems.add(offset, format!("type '{target}' does not support field selection"));
                Type::Dyn
            }
        };
        match selection {
            Selection::Presence => Type::Bool,
            _ if is_optional => Type::optional(ty),
            _ => ty,
        }
    }

    fn undefined_field(&mut self, offset: usize, field: &str) -> Type {
        self.problems.add(offset, format!("undefined field '{field}'"));
        Type::Error
    }

    #[inline(never)]
    fn logic(&mut self, decisive: bool, terms: Vec<Expr>) -> Checked {
        let terms = self.check_all(terms);
        let wrong = terms.iter().filter(|term| !self.require(term, &Type::Bool)).count();
        (if wrong == 0 { Type::Bool } else { Type::Error }, Op::Logic { decisive, terms })
    }

    #[inline(never)]
    fn call(&mut self, offset: usize, name: &str, member: bool, mut args: Vec<Expr>) -> Checked {
        // In `sets.contains(a, b)`, what looks like a receiver is part of the function's name.
        let prefix = args.first().filter(|_| member).and_then(Expr::qualified_name);
        let qualified = prefix.map(|prefix| format!("{prefix}.{name}")).filter(|name| function(name).is_some());
        if qualified.is_some() {
            args.remove(0);
        }
        let args = self.check_all(args);
        self.resolve_call(offset, qualified.as_deref().unwrap_or(name), member && qualified.is_none(), args)
    }

    #[inline(never)]
    fn resolve_call(&mut self, offset: usize, name: &str, member: bool, args: Vec<Typed>) -> Checked {
        let Some((name, _)) = function(name) else { return self.undeclared(offset, name) };
        let types: Vec<Type> = args.iter().map(|arg| arg.ty.clone()).collect();
        let Some((ty, overloads)) = self.overloads(offset, name, member, &types) else { return FAILED };
        let op = match name {
            "_?_:_" => args.try_into().map(Op::Conditional),
            "_[_]" | "_[?_]" => args.try_into().map(|operands| Op::Index { operands, optional: name == "_[?_]" }),
            "or" | "orValue" => args.try_into().map(|operands| Op::Or { operands, unwrap: name == "orValue" }),
            _ => Ok(Op::Call(Box::new(Call { name, overloads, args, prepared: None, fixed_cost: None }))),
        };
        op.map_or(FAILED, |op| (ty, op))
    }

    /// The overloads that fit the arguments, and their common result type. It is a problem if there is none.
    fn overloads(
        &mut self,
        offset: usize,
        name: &str,
        member: bool,
        args: &[Type],
    ) -> Option<(Type, Vec<&'static Overload>)> {
        let (mut result, mut fitting) = (None, Vec::new());
        let declared = function(name).map_or(&[][..], |(_, overloads)| overloads);
        for overload in declared.iter().filter(|overload| overload.member == member) {
            if let Some(ty) = self.inference.apply(&overload.params, &overload.result, args) {
                result = Some(if result.is_none_or(|other| other == ty) { ty } else { Type::Dyn });
                fitting.push(overload);
            }
        }
        if result.is_none() {
            let mut types: Vec<String> = args.iter().map(|ty| self.inference.finish(ty).to_string()).collect();
            let receiver = if member { types.remove(0) + "." } else { String::new() };
            let signature = format!("{receiver}({})", types.join(", "));
            self.problems.add(offset, format!("found no matching overload for '{name}' applied to '{signature}'"));
        }
        Some((result?, fitting))
    }
}

fn function(name: &str) -> Option<(&'static str, &'static [Overload])> {
    let (name, overloads) = library::shared().functions.get_key_value(name.trim_prefix('.'))?;
    Some((name, overloads))
}

fn mismatch(expected: &Type, found: &Type) -> String {
    format!("expected type '{expected}' but found '{found}'")
}

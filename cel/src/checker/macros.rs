//! Checks macros. cel-go checks their expansions, so its messages name the operators in those.

use super::{Checked, Checker};
use crate::Type;
use crate::ast::{Expr, Macro, MacroKind};
use crate::function::SORT_BY_KEYS;
use crate::typed::{Op, Typed};

impl Checker<'_> {
    #[inline(never)]
    pub(super) fn macro_call(&mut self, offset: usize, names: Vec<String>, call: Box<Macro<Expr>>) -> Checked {
        let Macro { kind, two_variables, range, filter, body } = *call;
        let range = self.check(range);
        let outer = self.locals.len();
        self.declare(offset, kind, &range, names);
        let filter = filter.map(|filter| self.check(filter));
        let call = Box::new(Macro { kind, two_variables, range, filter, body: self.check(body) });
        let ty = self.macro_type(offset, &call, self.locals[outer].1.clone());
        self.locals.truncate(outer);
        (ty, Op::Macro(call))
    }

    /// Declares the variables of a macro.
    #[inline(never)]
    fn declare(&mut self, offset: usize, kind: MacroKind, range: &Typed, names: Vec<String>) {
        let types = match &range.ty {
            ty if kind == MacroKind::Bind => [ty.clone(), Type::Error],
            _ if matches!(kind, MacroKind::OptMap | MacroKind::OptFlatMap) => {
                self.result_of(offset, "hasValue", true, std::slice::from_ref(&range.ty));
                [self.result_of(offset, "value", true, std::slice::from_ref(&range.ty)), Type::Error]
            }
            Type::List(element) if names.len() == 2 => [Type::Int, (**element).clone()],
            Type::List(element) => [(**element).clone(), Type::Error],
            Type::Map(key, value) => [(**key).clone(), (**value).clone()],
            Type::Dyn | Type::Error | Type::Variable(_) => {
                self.inference.assign(&Type::Dyn, &range.ty);
                [Type::Dyn, Type::Dyn]
            }
            other => {
                let problem = "cannot be range of a comprehension (must be list, map, or dynamic)";
                self.problems.add(range.offset, format!("expression of type '{other}' {problem}"));
                [Type::Error, Type::Error]
            }
        };
        self.locals.extend(names.into_iter().zip(types));
    }

    fn result_of(&mut self, offset: usize, name: &str, member: bool, args: &[Type]) -> Type {
        self.overloads(offset, name, member, args).map_or(Type::Error, |(ty, _)| ty)
    }

    /// The type of a macro whose first variable has the type `first`.
    #[inline(never)]
    fn macro_type(&mut self, offset: usize, call: &Macro<Typed>, first: Type) -> Type {
        let body = call.body.ty.clone();
        let (ty, condition) = match call.kind {
            MacroKind::All | MacroKind::Exists => {
                self.require(&call.body, &Type::Bool);
                return Type::Bool;
            }
            MacroKind::ExistsOne => {
                self.result_of(offset, "_?_:_", false, &[body, Type::Int, Type::Int]);
                return Type::Bool;
            }
            MacroKind::SortBy => {
                return self.result_of(offset, SORT_BY_KEYS, true, &[call.range.ty.clone(), Type::list(body)]);
            }
            MacroKind::Bind => return body,
            MacroKind::OptMap => return Type::optional(body),
            MacroKind::OptFlatMap => {
                let none = Type::optional(self.inference.fresh());
                return self.result_of(offset, "_?_:_", false, &[Type::Bool, body, none]);
            }
            MacroKind::Filter => (Type::list(first), Some(&call.body)),
            MacroKind::Map => (Type::list(body), call.filter.as_ref()),
            MacroKind::TransformMap => (Type::map(first, body), call.filter.as_ref()),
            MacroKind::TransformMapEntry => {
                let map = Type::map(self.inference.fresh(), self.inference.fresh());
                if !self.inference.assign(&body, &map) {
                    let signature = format!("(map(dyn, dyn), {})", self.inference.finish(&body));
                    let message = format!("found no matching overload for 'cel.@mapInsert' applied to '{signature}'");
                    self.problems.add(offset, message);
                }
                (map, call.filter.as_ref())
            }
        };
        if let Some(condition) = condition {
            self.result_of(offset, "_?_:_", false, &[condition.ty.clone(), ty.clone(), ty.clone()]);
        }
        ty
    }
}

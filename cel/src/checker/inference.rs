//! Type inference: which types are assignable to each other, and what that says about type variables.
//!
//! A short expression can have a type of exponential size, so every step here is counted and every descent is bounded.

use std::sync::Arc;

use crate::Type;
use crate::value::BYTES_PER_STEP;

/// The deepest descent into a type, with the hops from a variable to its binding.
const DEPTH_MAX: usize = 640;
/// The steps charged for building one level of a type.
const ALLOCATION_STEPS: usize = 16;

/// The type variables of one expression.
pub(super) struct Inference {
    bindings: Vec<Option<Type>>,
    /// The bindings that the current attempt has replaced.
    trail: Vec<(usize, Option<Type>)>,
    steps_left: usize,
}

/// The type with its parameters replaced by what `replace` returns for them; `None` if it replaces none.
fn rebuilt(ty: &Type, replace: &mut dyn FnMut(&Type) -> Option<Type>) -> Option<Type> {
    match ty {
        Type::List(element) => replace(element).map(Type::list),
        Type::Optional(value) => replace(value).map(Type::optional),
        Type::Type(of) => replace(of).map(|of| Type::Type(Arc::new(of))),
        Type::Map(key, value) => match (replace(key), replace(value)) {
            (None, None) => None,
            (new_key, new_value) => Some(Type::Map(
                new_key.map_or_else(|| key.clone(), Arc::new),
                new_value.map_or_else(|| value.clone(), Arc::new),
            )),
        },
        _ => None,
    }
}

impl Inference {
    pub(super) fn new(source_bytes: usize) -> Self {
        Self { bindings: Vec::new(), trail: Vec::new(), steps_left: 10_000 + 100 * source_bytes }
    }

    /// Whether a bound was hit, which makes all later results meaningless.
    pub(super) fn is_exhausted(&self) -> bool {
        self.steps_left == 0
    }

    fn step(&mut self, depth: usize) -> bool {
        self.steps_left = if depth > DEPTH_MAX { 0 } else { self.steps_left.saturating_sub(1) };
        self.steps_left > 0
    }

    pub(super) fn fresh(&mut self) -> Type {
        self.bindings.push(None);
        Type::Variable(self.bindings.len() - 1)
    }

    /// Matches arguments with a signature. If they fit, it keeps what that implies and returns the result type.
    pub(super) fn apply(&mut self, params: &[Type], result: &Type, args: &[Type]) -> Option<Type> {
        let (mut names, variables) = (Vec::new(), self.bindings.len());
        let fits = params.len() == args.len()
            && params.iter().zip(args).all(|(param, arg)| {
                let instance = self.instantiate(param, &mut names);
                self.unify(arg, instance.as_ref().unwrap_or(param), 0)
            });
        if !self.settle(fits) {
            self.bindings.truncate(variables);
            return None;
        }
        let instance = self.instantiate(result, &mut names);
        Some(self.resolve(instance.as_ref().unwrap_or(result)))
    }

    /// Replaces the type parameters of a signature by variables.
    fn instantiate(&mut self, ty: &Type, names: &mut Vec<(&'static str, Type)>) -> Option<Type> {
        let Type::Param(name) = ty else { return rebuilt(ty, &mut |inner| self.instantiate(inner, names)) };
        if let Some((_, variable)) = names.iter().find(|(known, _)| known == name) {
            return Some(variable.clone());
        }
        let variable = self.fresh();
        names.push((name, variable.clone()));
        Some(variable)
    }

    /// Whether the types are compatible. If they are, it keeps what that implies.
    pub(super) fn assign(&mut self, a: &Type, b: &Type) -> bool {
        let fits = self.unify(a, b, 0);
        self.settle(fits)
    }

    fn settle(&mut self, keep: bool) -> bool {
        while let Some((variable, previous)) = self.trail.pop() {
            if !keep {
                self.bindings[variable] = previous;
            }
        }
        keep
    }

    fn unify(&mut self, a: &Type, b: &Type, depth: usize) -> bool {
        if !self.step(depth) {
            return false;
        }
        if let Type::Variable(variable) = b {
            let was_bound = self.bindings[*variable].is_some();
            let fits = self.bind(*variable, a, depth);
            if fits || was_bound {
                return fits;
            }
        }
        match (a, b) {
            (Type::Variable(variable), _) => self.bind(*variable, b, depth),
            (Type::Dyn | Type::Error, _) | (_, Type::Dyn | Type::Error) | (Type::Type(_), Type::Type(_)) => true,
            (Type::Null, other) | (other, Type::Null) => matches!(
                other,
                Type::Null | Type::Object(_) | Type::Opaque(_) | Type::Optional(_) | Type::Duration | Type::Timestamp
            ),
            (Type::List(_), Type::List(_))
            | (Type::Optional(_), Type::Optional(_))
            | (Type::Map(..), Type::Map(..)) => {
                a.parameters().zip(b.parameters()).all(|(a, b)| self.unify(a, b, depth + 1))
            }
            _ => a == b,
        }
    }

    /// Binds a variable to `ty`, or widens its binding to cover `ty`.
    fn bind(&mut self, variable: usize, ty: &Type, depth: usize) -> bool {
        if *ty == Type::Variable(variable) {
            return true;
        }
        let bound = self.bindings[variable].clone();
        let widest = match &bound {
            Some(bound) if !self.unify(ty, bound, depth + 1) => return false,
            Some(bound) if !self.is_as_general(ty, bound, depth) => return true,
            _ => ty,
        };
        if self.occurs(variable, widest, depth) {
            return bound.is_some();
        }
        let previous = self.bindings[variable].replace(widest.clone());
        self.trail.push((variable, previous));
        true
    }

    fn occurs(&mut self, variable: usize, within: &Type, depth: usize) -> bool {
        match within {
            _ if !self.step(depth) => true,
            Type::Variable(other) if *other == variable => true,
            Type::Variable(other) => {
                self.bindings[*other].clone().is_some_and(|bound| self.occurs(variable, &bound, depth + 1))
            }
            _ => within.parameters().any(|inner| self.occurs(variable, inner, depth + 1)),
        }
    }

    /// Whether `a` admits everything that `b` does.
    fn is_as_general(&mut self, a: &Type, b: &Type, depth: usize) -> bool {
        match (a, b) {
            _ if !self.step(depth) => false,
            (Type::Dyn | Type::Variable(_), _) | (Type::Type(_), Type::Type(_)) => true,
            (Type::List(_), Type::List(_))
            | (Type::Optional(_), Type::Optional(_))
            | (Type::Map(..), Type::Map(..)) => {
                a.parameters().zip(b.parameters()).all(|(a, b)| self.is_as_general(a, b, depth + 1))
            }
            _ => a == b,
        }
    }

    /// The element type of a literal that has had elements of the type `previous`, and now one of the type `next`.
    pub(super) fn join(&mut self, previous: Option<Type>, next: Type) -> Type {
        match previous {
            Some(previous) if !self.assign(&previous, &next) => Type::Dyn,
            Some(previous) if self.is_as_general(&previous, &next, 0) => previous,
            _ => next,
        }
    }

    /// The type with its bound variables replaced.
    pub(super) fn resolve(&mut self, ty: &Type) -> Type {
        self.substitute(ty, false, 0).unwrap_or_else(|| ty.clone())
    }

    /// The type with its bound variables replaced, and `dyn` for all others.
    pub(super) fn finish(&mut self, ty: &Type) -> Type {
        self.substitute(ty, true, 0).unwrap_or_else(|| ty.clone())
    }

    fn substitute(&mut self, ty: &Type, free_is_dyn: bool, depth: usize) -> Option<Type> {
        if !self.step(depth) {
            return Some(Type::Error);
        }
        if let Type::Variable(variable) = ty {
            return match self.bindings[*variable].clone() {
                Some(bound) => self.substitute(&bound, free_is_dyn, depth + 1).or(Some(bound)),
                None => free_is_dyn.then_some(Type::Dyn),
            };
        }
        if let Type::Object(object) = ty {
            // Comparing object types compares their names.
            self.steps_left = self.steps_left.saturating_sub(object.name().len() / BYTES_PER_STEP);
        }
        let new = rebuilt(ty, &mut |inner| self.substitute(inner, free_is_dyn, depth + 1))?;
        self.steps_left = self.steps_left.saturating_sub(ALLOCATION_STEPS);
        Some(new)
    }
}

//! Checks literals: scalars, lists, maps, objects and the names of types.

use std::sync::{Arc, LazyLock};

use super::{Checked, Checker, FAILED, mismatch};
use crate::ast::{Expr, Item, Literal};
use crate::typed::{Op, Typed};
use crate::{ObjectType, Shape, Type, library};

static JSON_PATCH: LazyLock<Arc<ObjectType>> = LazyLock::new(|| {
    let fields = [("op", Shape::String), ("path", Shape::String), ("from", Shape::String), ("value", Shape::Dyn)];
    Arc::new(ObjectType::new("JSONPatch", fields.map(|(name, shape)| (name, shape.into()))))
});

pub(super) fn type_of(literal: &Literal) -> Type {
    match literal {
        Literal::Null => Type::Null,
        Literal::Bool(_) => Type::Bool,
        Literal::Int(_) => Type::Int,
        Literal::Uint(_) => Type::Uint,
        Literal::Double(_) => Type::Double,
        Literal::String(_) => Type::String,
        Literal::Bytes(_) => Type::Bytes,
        Literal::Duration(_) => Type::Duration,
        Literal::Timestamp(_) => Type::Timestamp,
        Literal::Type(_) => Type::Type(Arc::new(Type::Dyn)),
    }
}

impl Checker<'_> {
    /// The type that a name denotes.
    pub(super) fn type_named(&self, name: &str) -> Option<Type> {
        let mutation = self.environment.mutation;
        Some(match name {
            "bool" => Type::Bool,
            "int" => Type::Int,
            "uint" => Type::Uint,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => Type::Bytes,
            "null_type" => Type::Null,
            "list" => Type::list(Type::Dyn),
            "map" => Type::map(Type::Dyn, Type::Dyn),
            "optional_type" => Type::optional(Type::Dyn),
            "type" => Type::Type(Arc::new(Type::Dyn)),
            "google.protobuf.Duration" => Type::Duration,
            "google.protobuf.Timestamp" => Type::Timestamp,
            "JSONPatch" if mutation => Type::Object(JSON_PATCH.clone()),
            _ if mutation && (name == "Object" || name.starts_with("Object.")) => {
                Type::Object(Arc::new(ObjectType::open(name)))
            }
            _ => Type::Opaque(library::shared().types.iter().find(|known| **known == name)?),
        })
    }

    /// Checks an element, and returns the type that it contributes to its literal.
    fn item(&mut self, item: Item<Expr>) -> (Type, Item<Typed>) {
        let value = self.check(item.value);
        let ty = match &value.ty {
            Type::Optional(inner) if item.optional => (**inner).clone(),
            ty if item.optional && *ty != Type::Dyn => {
                self.problems.add(value.offset, mismatch(&Type::optional(ty.clone()), ty));
                ty.clone()
            }
            ty => ty.clone(),
        };
        (ty, Item { value, optional: item.optional })
    }

    #[inline(never)]
    pub(super) fn list(&mut self, items: Vec<Item<Expr>>) -> Checked {
        let (mut element, mut checked) = (None, Vec::with_capacity(items.len()));
        for item in items {
            let (ty, item) = self.item(item);
            element = Some(self.inference.join(element, ty));
            checked.push(item);
        }
        (Type::list(element.unwrap_or_else(|| self.inference.fresh())), Op::List(checked))
    }

    #[inline(never)]
    pub(super) fn map(&mut self, entries: Vec<(Expr, Item<Expr>)>) -> Checked {
        let (mut keys, mut values, mut checked) = (None, None, Vec::with_capacity(entries.len()));
        for (key, item) in entries {
            let key = self.check(key);
            keys = Some(self.inference.join(keys, key.ty.clone()));
            let (ty, item) = self.item(item);
            values = Some(self.inference.join(values, ty));
            checked.push((key, item));
        }
        let [key, value] = [keys, values].map(|ty| ty.unwrap_or_else(|| self.inference.fresh()));
        (Type::map(key, value), Op::Map(checked))
    }

    #[inline(never)]
    pub(super) fn object(&mut self, offset: usize, name: &str, fields: Vec<(usize, String, Item<Expr>)>) -> Checked {
        let object = match self.type_named(name.trim_prefix('.')) {
            Some(Type::Object(object)) => object,
            Some(other) => {
                self.problems.add(offset, format!("'{other}' is not a message type"));
                return FAILED;
            }
            None => return self.undeclared(offset, name),
        };
        let mut checked = Vec::with_capacity(fields.len());
        for (offset, field, item) in fields {
            let (ty, item) = self.item(item);
            if !object.open {
                self.check_field(offset, &object, &field, &ty);
            }
            checked.push((Typed { offset, ty: Type::String, op: Op::Literal(Literal::String(field.into())) }, item));
        }
        (Type::Object(object), Op::Object(checked))
    }

    #[inline(never)]
    fn check_field(&mut self, offset: usize, object: &ObjectType, name: &str, ty: &Type) {
        let declared = match object.field(name) {
            Some(field) => field.schema.ty(),
            None => self.undefined_field(offset, name),
        };
        if !self.inference.assign(&declared, ty) {
            let message = format!("expected type of field '{name}' is '{declared}' but provided type is '{ty}'");
            self.problems.add(offset, message);
        }
    }
}

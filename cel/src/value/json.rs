//! Shows the forms that an API object takes in memory as the JSON objects that they encode to.

use std::ops::ControlFlow;

use apimachinery::codec::json::{absent_is_omitted, omitted};
use apimachinery::schema::{FieldDef, FieldKind, Type};
use apimachinery::{Node, Object, Struct};

use super::{Flow, List, Map};
use crate::{Context, Error, Schema, Value};

/// A JSON object.
#[derive(Clone, Copy, Debug)]
pub(super) enum JsonObject<'a> {
    Map(&'a apimachinery::Map),
    Struct(&'a Struct),
    Object(&'a Object),
    /// An absent struct that is encoded all the same.
    Zero(Type),
}

/// The value of a property, before it is converted.
#[derive(Clone, Copy)]
pub(super) enum Member<'a> {
    Node(&'a Node),
    Text(&'a str),
    /// The zero value of an absent field that is encoded all the same.
    Zero(&'static FieldKind),
}

impl<'a> Member<'a> {
    const NULL: Self = Self::Node(&Node::Null);

    fn of(field: &'static FieldDef, node: Option<&'a Node>) -> Option<Self> {
        let is_time = matches!(field.kind, FieldKind::Time | FieldKind::MicroTime);
        let is_nil = matches!(field.kind, FieldKind::List(_) | FieldKind::Map(_) | FieldKind::Bytes);
        match node {
            Some(node) if omitted(field, node) => None,
            Some(node) if is_time && node.is_zero() => Some(Self::NULL),
            Some(node) => Some(Self::Node(node)),
            None if absent_is_omitted(field) => None,
            None if field.pointer || is_nil || is_time => Some(Self::NULL),
            None => Some(Self::Zero(&field.kind)),
        }
    }

    pub(super) fn is_null(self) -> bool {
        matches!(self, Self::Node(Node::Null))
    }

    pub(super) fn read(self, cx: &Context<'a, '_>, schema: &'a Schema) -> Result<Value<'a>, Error> {
        Ok(match self {
            Self::Node(node) => return Value::read(cx, node, schema),
            Self::Text(text) => Value::String(text),
            Self::Zero(FieldKind::Struct(ty) | FieldKind::OrBool(ty) | FieldKind::OrList(ty)) => {
                Value::Map(Map::from_json(JsonObject::Zero(ty), schema))
            }
            Self::Zero(FieldKind::String) => Value::String(""),
            Self::Zero(FieldKind::Duration) => Value::String("0s"),
            Self::Zero(FieldKind::Quantity) => Value::String("0"),
            Self::Zero(FieldKind::Bool) => Value::Bool(false),
            Self::Zero(FieldKind::Int32 | FieldKind::Int64 | FieldKind::IntOrString) => Value::Int(0),
            Self::Zero(FieldKind::Float) => Value::Double(0.0),
            Self::Zero(FieldKind::List(_)) => Value::List(List::new(&[])),
            Self::Zero(_) => Value::Null,
        })
    }
}

impl<'a> JsonObject<'a> {
    pub(super) fn get(self, name: &str) -> Option<Member<'a>> {
        match self {
            Self::Map(map) => map.get(name).map(Member::Node),
            Self::Object(object) if name == "apiVersion" => Some(Member::Text(&object.api_version)),
            Self::Object(object) if name == "kind" => Some(Member::Text(&object.kind)),
            Self::Object(Object { body: value, .. }) | Self::Struct(value) => match value.ty().field(name) {
                Some((index, field)) if !field.is_rest() => Member::of(field, value.by_index(index)),
                _ => rest(value)?.get(name).map(Member::Node),
            },
            Self::Zero(ty) => Member::of(ty.field(name)?.1, None),
        }
    }

    /// Visits every property.
    pub(super) fn each(self, visit: &mut dyn FnMut(&'a str, Member<'a>) -> Flow) -> Flow {
        let (envelope, ty, body, map) = match self {
            Self::Map(map) => (None, None, None, Some(map)),
            Self::Struct(value) => (None, Some(value.ty()), Some(value), rest(value)),
            Self::Object(object) => (Some(object), Some(object.body.ty()), Some(&object.body), rest(&object.body)),
            Self::Zero(ty) => (None, Some(ty), None, None),
        };
        let envelope = envelope.into_iter().flat_map(|object| {
            [("apiVersion", Member::Text(&object.api_version)), ("kind", Member::Text(&object.kind))]
        });
        let fields = (0..).zip(ty.map_or(&[][..], |ty| ty.fields)).filter(|(_, field)| !field.is_rest());
        let fields = fields.filter_map(|(index, field)| {
            Some((field.name, Member::of(field, body.and_then(|body| body.by_index(index)))?))
        });
        let others = map.into_iter().flat_map(|map| map.iter()).map(|(name, node)| (name, Member::Node(node)));
        for (name, member) in envelope.chain(fields).chain(others) {
            if visit(name, member)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    pub(super) fn len(self) -> usize {
        let present = |ty: Type, body: Option<&'a Struct>| {
            let fields = (0..).zip(ty.fields).filter(|(_, field)| !field.is_rest());
            fields.filter_map(|(index, field)| Member::of(field, body.and_then(|body| body.by_index(index)))).count()
        };
        match self {
            Self::Map(map) => map.len(),
            Self::Struct(value) => present(value.ty(), Some(value)) + rest(value).map_or(0, apimachinery::Map::len),
            Self::Object(object) => 2 + Self::Struct(&object.body).len(),
            Self::Zero(ty) => present(ty, None),
        }
    }
}

/// The properties of a custom resource that its type does not name.
fn rest(value: &Struct) -> Option<&apimachinery::Map> {
    value.by_index(value.ty().rest()?)?.as_map()
}

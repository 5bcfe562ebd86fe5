//! Conversion between values and the nodes of API objects.

use apimachinery::codec::json::{VALUE_DEPTH, to_exact_value};
use apimachinery::{Node, Object};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

use super::compare::descend;
use super::json::JsonObject;
use super::{BYTES_PER_STEP, List, Map};
use crate::time::parse_declared_duration;
use crate::{Arena, Context, Error, Schema, Shape, Timestamp, Value};

impl<'a> Value<'a> {
    /// Reads a node as `schema` declares it. Nothing below its top level is read until an expression asks for it.
    pub fn from_node(arena: &'a Arena, node: &'a Node, schema: &'a Schema) -> Result<Self, Error> {
        use Shape::{Dyn, IntOrString, Of};
        Ok(match (node, &schema.shape) {
            (Node::Str(text), Shape::String | IntOrString | Dyn | Of(_)) => Self::String(text),
            (Node::Int(value), Shape::Int | IntOrString | Dyn | Of(_)) => Self::Int(*value),
            (Node::Bool(value), Shape::Bool | Dyn | Of(_)) => Self::Bool(*value),
            (Node::Int(value), Shape::Double) => Self::Double(*value as f64),
            (Node::Float(value), Shape::Double | Dyn | Of(_)) => Self::Double(*value),
            (Node::List(_), Shape::List(..) | Dyn | Of(_)) => Self::List(List::from_json(node, schema)),
            (Node::Map(map), Shape::Object(_) | Shape::Map(_) | Dyn | Of(_)) => {
                Self::Map(Map::from_json(JsonObject::Map(map), schema))
            }
            (Node::Struct(value), Shape::Object(_) | Shape::Map(_) | Dyn | Of(_)) => {
                Self::Map(Map::from_json(JsonObject::Struct(value), schema))
            }
            (Node::Null, _) => Self::Null,
            (_, Shape::Optional(inner)) => return Self::from_node(arena, node, inner),
            (Node::Raw(text), _) => return Self::from_node(arena, arena.parsed(text, parse_json)?, schema),
            (Node::Str(text), shape) => return decode(arena, text, shape).unwrap_or_else(|| Err(misfit(node, shape))),
            (_, shape) => return Err(misfit(node, shape)),
        })
    }

    /// As [`from_node`](Self::from_node), and counts the work of decoding.
    pub(super) fn read(cx: &Context<'a, '_>, node: &'a Node, schema: &'a Schema) -> Result<Self, Error> {
        match (node, &schema.shape) {
            (Node::Str(text), Shape::Duration | Shape::Date | Shape::DateTime) => cx.work(2 * text.len())?,
            (Node::Str(text), Shape::Bytes) => cx.work(text.len() / 8)?,
            (Node::Raw(text), _) => cx.work(text.len() / BYTES_PER_STEP)?,
            _ => {}
        }
        Self::from_node(cx.arena, node, schema)
    }

    /// Reads a whole object, with `apiVersion` and `kind`, as its JSON would be read.
    pub fn from_object(object: &'a Object, schema: &'a Schema) -> Self {
        Self::Map(Map::from_json(JsonObject::Object(object), schema))
    }

    /// An object of the type `schema` whose fields come from [`Activation::lazy`](crate::Activation::lazy). It is `null`
    /// if the schema declares no object.
    pub fn lazy(schema: &'a Schema) -> Self {
        if let Shape::Object(ty) = &schema.shape { Self::Map(Map::lazy(ty)) } else { Self::Null }
    }

    /// The value as plain JSON: maps, lists and scalars. Its size counts against the arena's limit.
    pub fn to_node(self, cx: &Context<'a, '_>) -> Result<Node, Error> {
        self.to_node_at(cx, 0)
    }

    fn to_node_at(self, cx: &Context<'a, '_>, depth: usize) -> Result<Node, Error> {
        descend(cx, depth)?;
        cx.arena.reserve(size_of::<Node>() + self.byte_length())?;
        match self {
            Self::List(list) => {
                let mut items = Vec::new();
                for element in list.iter(cx) {
                    items.push(element?.to_node_at(cx, depth + 1)?);
                }
                Ok(Node::List(items))
            }
            Self::Map(map) => {
                let (entries, mut nodes) = (map.entries(cx)?, Vec::new());
                cx.arena.reserve(size_of_val(&*entries))?;
                for (key, value) in entries {
                    let Self::String(key) = key else { return Err(key.conversion_error("JSON key")) };
                    cx.arena.reserve(key.len())?;
                    nodes.push((key, value.to_node_at(cx, depth + 1)?));
                }
                Ok(Node::Map(nodes.into_iter().collect()))
            }
            Self::Optional(Some(value)) => value.to_node_at(cx, depth + 1),
            scalar => scalar.to_scalar_node(cx),
        }
    }

    #[inline(never)]
    fn to_scalar_node(self, cx: &Context<'a, '_>) -> Result<Node, Error> {
        Ok(match self {
            Self::Null => Node::Null,
            Self::Bool(value) => Node::Bool(value),
            Self::Int(value) => Node::Int(value),
            Self::Uint(value) => value.try_into().map_or(Node::Float(value as f64), Node::Int),
            Self::Double(value) if value.is_finite() => Node::Float(value),
            Self::String(_) | Self::Duration(_) | Self::Timestamp(_) => Node::Str(self.to_text(cx)?.into()),
            Self::Bytes(bytes) => Node::Str(STANDARD.encode(bytes).into()),
            Self::Optional(None) => return Err(Error::new("optional.none() dereference")),
            _ => return Err(self.conversion_error("JSON")),
        })
    }
}

/// Decodes a string with a format; `None` if the shape is no such format.
#[inline(never)]
fn decode<'a>(arena: &'a Arena, text: &str, shape: &Shape) -> Option<Result<Value<'a>, Error>> {
    let (value, format) = match shape {
        Shape::Duration => (parse_declared_duration(text).map(Value::Duration), "duration"),
        Shape::Date => (Timestamp::parse(&format!("{text}T00:00:00Z")).map(Value::Timestamp), "date formatted string"),
        Shape::DateTime => (Timestamp::parse_date_time(text).map(Value::Timestamp), "date-time formatted string"),
        Shape::Bytes => match STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text)) {
            Ok(bytes) => return Some(arena.slice(&bytes).map(Value::Bytes)),
            Err(_) => (None, "byte formatted string"),
        },
        _ => return None,
    };
    Some(value.ok_or_else(|| Error::new(format!("Invalid {format} {text}"))))
}

/// The error for data that does not have its declared type.
#[cold]
fn misfit(node: &Node, shape: &Shape) -> Error {
    let found = match node {
        Node::Bool(_) => "bool",
        Node::Int(_) => "int64",
        Node::Float(_) => "float64",
        Node::Str(_) => "string",
        Node::List(_) => "[]interface {}",
        _ => "map[string]interface {}",
    };
    Error::new(match shape {
        Shape::IntOrString => "invalid data, expected XIntOrString value to be either a string or integer".to_owned(),
        Shape::List(..) => "invalid data, expected an array for the provided schema with type=array".to_owned(),
        Shape::Map(_) | Shape::Object(_) => {
            "invalid data, expected a map for the provided schema with type=object".to_owned()
        }
        Shape::Bool => format!("invalid data, expected bool, got {found}"),
        Shape::Int => format!("invalid data, expected int, got {found}"),
        Shape::Double => format!("invalid data, expected float, got {found}"),
        _ => format!("invalid data, expected string, got {found}"),
    })
}

fn parse_json(text: &str) -> Result<Node, Error> {
    to_exact_value(text.as_bytes(), VALUE_DEPTH)
        .map(json_node)
        .map_err(|error| Error::new(format!("invalid data: {error}")))
}

fn json_node(value: serde_json::Value) -> Node {
    use serde_json::Value as Json;
    match value {
        Json::Null => Node::Null,
        Json::Bool(value) => Node::Bool(value),
        Json::Number(number) => number.as_i64().map_or(Node::Float(number.as_f64().unwrap_or_default()), Node::Int),
        Json::String(text) => Node::Str(text.into()),
        Json::Array(items) => Node::List(items.into_iter().map(json_node).collect()),
        Json::Object(entries) => Node::Map(entries.into_iter().map(|(key, value)| (key, json_node(value))).collect()),
    }
}

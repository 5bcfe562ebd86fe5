//! A borrowed value, whichever form its object has.

use jiff::Timestamp;
use serde_json::Value;

use super::{Place, Read};
use crate::codec::json;
use crate::object::Object;
use crate::quantity::Quantity;
use crate::schema::Type;
use crate::value::{Map, Node, Struct};
use crate::{meta, time, validation};

/// A value that may be absent. Every view dereferences to one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Any<'a>(pub(super) Source<'a>);

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Source<'a> {
    #[default]
    Absent,
    Struct(&'a Struct),
    Node(&'a Node),
    Json(&'a Value),
}

impl<'a> Any<'a> {
    /// A field or a key by its name. It is for data of unknown shape; a known field has a method in its view.
    pub fn member(self, name: &str) -> Self {
        match self.0 {
            Source::Absent => self,
            Source::Struct(value) | Source::Node(Node::Struct(value)) => value.member(name).into(),
            Source::Node(node) => node.get(name).into(),
            Source::Json(value) => value.get(name).into(),
        }
    }

    /// Whether the value is there and not null.
    pub fn is_set(self) -> bool {
        !matches!(self.0, Source::Absent | Source::Node(Node::Null) | Source::Json(Value::Null))
    }

    /// The string, if this is one.
    pub fn as_str(self) -> Option<&'a str> {
        match self.0 {
            Source::Node(Node::Str(text)) => Some(text),
            Source::Json(Value::String(text)) => Some(text),
            _ => None,
        }
    }

    /// The string; empty for anything else.
    pub fn text(self) -> &'a str {
        self.as_str().unwrap_or_default()
    }

    /// The integer, if this is one.
    pub fn as_i64(self) -> Option<i64> {
        self.as_node().and_then(Node::as_i64).or_else(|| self.as_json()?.as_i64())
    }

    /// The float, if this is one.
    pub fn as_f64(self) -> Option<f64> {
        self.as_node().and_then(Node::as_f64).or_else(|| self.as_json()?.as_f64())
    }

    /// The boolean, if this is one.
    pub fn as_bool(self) -> Option<bool> {
        self.as_node().and_then(Node::as_bool).or_else(|| self.as_json()?.as_bool())
    }

    /// The time, if this is one.
    pub fn as_time(self) -> Option<Timestamp> {
        time::parse(self.as_str()?)
    }

    /// The quantity, if this is the text of one.
    pub fn as_quantity(self) -> Option<Quantity> {
        self.as_str()?.parse().ok()
    }

    /// The node of a tree. The struct or object that a view was made of is no node; see [`as_struct`](Self::as_struct).
    pub fn as_node(self) -> Option<&'a Node> {
        if let Source::Node(node) = self.0 { Some(node) } else { None }
    }

    /// The struct of a tree.
    pub fn as_struct(self) -> Option<&'a Struct> {
        if let Source::Struct(value) = self.0 { Some(value) } else { self.as_node()?.as_struct() }
    }

    /// The map of a tree.
    pub fn as_map(self) -> Option<&'a Map> {
        self.as_node()?.as_map()
    }

    /// The JSON, unless this is part of a tree.
    pub fn as_json(self) -> Option<&'a Value> {
        if let Source::Json(value) = self.0 { Some(value) } else { None }
    }

    /// A copy as JSON, in which an absent value is null.
    pub fn to_json(self) -> Value {
        let parsed = |text: &[u8]| json::to_value(text).expect("a tree encodes as valid JSON");
        match self.0 {
            Source::Absent | Source::Node(Node::Null) => Value::Null,
            Source::Json(value) => value.clone(),
            Source::Struct(value) | Source::Node(Node::Struct(value)) => parsed(&json::encode_struct(value)),
            Source::Node(Node::Raw(text)) => parsed(text.as_bytes()),
            Source::Node(Node::Bool(value)) => (*value).into(),
            Source::Node(Node::Int(value)) => (*value).into(),
            Source::Node(Node::Float(value)) => (*value).into(),
            Source::Node(Node::Str(text)) => (**text).into(),
            Source::Node(Node::List(items)) => items.iter().map(|item| Any::from(item).to_json()).collect(),
            Source::Node(Node::Map(map)) => map.iter().map(|(key, value)| (key, Any::from(value).to_json())).collect(),
        }
    }

    /// The value as a field error shows it.
    pub fn shown(self) -> validation::Value {
        match self.0 {
            Source::Absent | Source::Node(_) => meta::shown(self.as_node()),
            Source::Struct(value) => meta::shown(Some(&value.clone().into())),
            Source::Json(Value::String(text)) => validation::Value::Str(text.clone()),
            Source::Json(value) => validation::Value::text(value.to_string()),
        }
    }

    /// A view of the wrong type would read every field as absent.
    #[inline]
    pub(super) fn debug_assert_type(self, expected: Option<Type>) {
        if cfg!(debug_assertions)
            && let Some((value, expected)) = self.as_struct().zip(expected)
        {
            assert!(value.ty().name == expected.name, "{:?} is read as {expected:?}", value.ty());
        }
    }
}

impl PartialEq for Any<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self.0, other.0) {
            _ if !self.is_set() || !other.is_set() => self.is_set() == other.is_set(),
            (Source::Node(one), Source::Node(other)) => one == other,
            (Source::Json(one), Source::Json(other)) => one == other,
            (Source::Json(_), _) | (_, Source::Json(_)) => self.to_json() == other.to_json(),
            _ => self.as_struct() == other.as_struct(),
        }
    }
}

impl<'a> From<&'a Object> for Any<'a> {
    fn from(object: &'a Object) -> Self {
        Self(Source::Struct(&object.body))
    }
}

impl<'a> From<&'a Struct> for Any<'a> {
    fn from(value: &'a Struct) -> Self {
        Self(Source::Struct(value))
    }
}

impl<'a> From<&'a Node> for Any<'a> {
    fn from(node: &'a Node) -> Self {
        Self(Source::Node(node))
    }
}

impl<'a> From<&'a Value> for Any<'a> {
    fn from(value: &'a Value) -> Self {
        Self(Source::Json(value))
    }
}

impl<'a, T> From<Option<&'a T>> for Any<'a>
where
    &'a T: Into<Self>,
{
    fn from(value: Option<&'a T>) -> Self {
        value.map_or(Self(Source::Absent), Into::into)
    }
}

macro_rules! scalars {
    ($($ty:ty = |$value:ident| $read:expr;)+) => {$(
        impl<'a> Read<'a> for $ty {
            type Mut = Place<'a>;

            fn read($value: Any<'a>) -> Self {
                $read
            }

            fn editor(place: Place<'a>) -> Self::Mut {
                place
            }
        }
    )+};
}

scalars! {
    Any<'a> = |value| value;
    &'a str = |value| value.text();
    Option<&'a str> = |value| value.as_str();
    i64 = |value| value.as_i64().unwrap_or(0);
    Option<i64> = |value| value.as_i64();
    bool = |value| value.as_bool().unwrap_or(false);
    Option<bool> = |value| value.as_bool();
    Option<f64> = |value| value.as_f64();
}

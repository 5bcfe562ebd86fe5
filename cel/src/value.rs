//! Run-time values. They are `Copy`, and borrow from the objects that are read, from the program, or from the arena.

use std::any::Any;
use std::fmt;
use std::ops::ControlFlow;

mod arithmetic;
mod compare;
mod context;
mod json;
mod list;
mod map;
mod node;
mod text;

pub use context::{Activation, Context};
pub use list::List;
pub use map::Map;

use crate::{Arena, Error, Timestamp};

/// The bytes that can be compared, copied or counted in one step of [`Context::work`].
pub(crate) const BYTES_PER_STEP: usize = 64;

/// The result of one turn of a loop.
pub(crate) type Flow = Result<ControlFlow<()>, Error>;

#[cold]
pub(crate) fn no_such_key<'a>(cx: &Context<'a, '_>, key: Value<'a>) -> Error {
    Error::new(format!("no such key: {}", key.describe(cx)))
}

/// A value.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// `null`.
    Null,
    /// `bool`.
    Bool(bool),
    /// `int`.
    Int(i64),
    /// `uint`.
    Uint(u64),
    /// `double`.
    Double(f64),
    /// `string`.
    String(&'a str),
    /// `bytes`.
    Bytes(&'a [u8]),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A timestamp.
    Timestamp(Timestamp),
    /// A list.
    List(List<'a>),
    /// A map or an object.
    Map(Map<'a>),
    /// An optional.
    Optional(Option<&'a Value<'a>>),
    /// A type, by name.
    Type(&'a str),
    /// A value of a library's type.
    Opaque(&'a dyn Opaque),
}

/// Equality for values whose type is known only at run time.
pub trait AnyEq: Any {
    /// Whether it equals `other`, which may have any type.
    fn eq_any(&self, other: &dyn Any) -> bool;
}

impl<T: Any + PartialEq> AnyEq for T {
    fn eq_any(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

/// A value of a library's type, such as a URL.
pub trait Opaque: AnyEq + fmt::Debug {
    /// The name in [`Type::Opaque`](crate::Type::Opaque).
    fn type_name(&self) -> &'static str;

    /// The size for run-time costs.
    fn size(&self) -> u64 {
        1
    }

    /// The memory that it owns.
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Arena {
    /// Takes over a library's value.
    pub fn opaque<T: Opaque>(&self, value: T) -> Result<Value<'_>, Error> {
        let heap_bytes = value.heap_bytes();
        Ok(Value::Opaque(self.own(value, heap_bytes)?))
    }
}

macro_rules! accessor {
    ($name:ident, $variant:ident, $ty:ty) => {
        #[doc = concat!("The content of a [`Value::", stringify!($variant), "`]; otherwise `no such overload`.")]
        #[inline]
        pub fn $name(self) -> Result<$ty, Error> {
            match self {
                Self::$variant(content) => Ok(content),
                _ => Err(Error::no_such_overload()),
            }
        }
    };
}

impl<'a> Value<'a> {
    accessor!(as_bool, Bool, bool);
    accessor!(as_int, Int, i64);
    accessor!(as_str, String, &'a str);
    accessor!(as_list, List, List<'a>);
    accessor!(as_map, Map, Map<'a>);
    accessor!(as_optional, Optional, Option<&'a Value<'a>>);

    /// The content of a [`Value::Opaque`] of this type; otherwise `no such overload`.
    pub fn as_opaque<T: Opaque>(self) -> Result<&'a T, Error> {
        match self {
            Self::Opaque(opaque) => (opaque as &dyn Any).downcast_ref().ok_or_else(Error::no_such_overload),
            _ => Err(Error::no_such_overload()),
        }
    }

    /// The name of the run-time type: `int`, `list`, `map`, `Object.spec`, `kubernetes.URL`.
    pub fn type_name(self) -> &'a str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::String(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::List(_) => "list",
            Self::Map(map) => map.type_name(),
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Opaque(opaque) => opaque.type_name(),
        }
    }

    /// The length of a string or of bytes; 0 for everything else.
    pub(crate) fn byte_length(self) -> usize {
        match self {
            Self::String(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// The `int` that a number of any type equals.
    #[expect(clippy::cast_possible_truncation, reason = "the number is whole and in range")]
    pub(crate) fn as_whole_number(self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(value),
            Self::Uint(value) => value.try_into().ok(),
            Self::Double(value) if value.fract() == 0.0 && value.abs() < i64::MAX as f64 => Some(value as i64),
            _ => None,
        }
    }

    /// The size for run-time costs: code points, bytes, elements or entries, and 1 for everything else.
    pub fn size(self) -> u64 {
        match self {
            Self::String(text) => text.chars().count() as u64,
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::List(list) => list.len() as u64,
            Self::Map(map) => map.len() as u64,
            Self::Optional(Some(value)) => value.size(),
            Self::Opaque(opaque) => opaque.size(),
            _ => 1,
        }
    }
}

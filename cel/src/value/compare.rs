//! Equality and order.

use std::any::Any;
use std::cmp::Ordering;

use super::BYTES_PER_STEP;
use crate::limits::VALUE_DEPTH;
use crate::{Context, Error, Value};

/// Counts one step into a value at `depth`.
pub(super) fn descend(cx: &Context<'_, '_>, depth: usize) -> Result<(), Error> {
    if depth > VALUE_DEPTH {
        return Err(Error::limit("operation cancelled: a value is nested too deeply"));
    }
    cx.work(1)
}

impl<'a> Value<'a> {
    /// `==`: numbers compare by value, and other values of different types are unequal. It counts its own work.
    pub fn equals(self, cx: &Context<'a, '_>, other: Self) -> Result<bool, Error> {
        self.equals_at(cx, other, 0)
    }

    pub(super) fn equals_at(self, cx: &Context<'a, '_>, other: Self, depth: usize) -> Result<bool, Error> {
        descend(cx, depth)?;
        cx.work(self.byte_length().min(other.byte_length()) / BYTES_PER_STEP)?;
        Ok(match (self, other) {
            (Self::String(a), Self::String(b)) | (Self::Type(a), Self::Type(b)) => a == b,
            (Self::Null, Self::Null) | (Self::Optional(None), Self::Optional(None)) => true,
            (Self::Optional(Some(a)), Self::Optional(Some(b))) => return a.equals_at(cx, *b, depth + 1),
            (Self::List(a), Self::List(b)) => return a.equals(cx, b, depth + 1),
            (Self::Map(a), Self::Map(b)) => return a.equals(cx, b, depth + 1),
            (Self::Opaque(a), Self::Opaque(b)) => {
                cx.work(a.heap_bytes() / BYTES_PER_STEP)?;
                a.eq_any(b as &dyn Any)
            }
            _ => self.order(other) == Some(Ordering::Equal),
        })
    }

    /// The order behind `<`. It fails for values that have none.
    pub fn compare(self, other: Self) -> Result<Ordering, Error> {
        self.order(other).ok_or_else(|| match (self.as_number(), other.as_number()) {
            (Some(_), Some(_)) => Error::new("NaN values cannot be ordered"),
            _ => Error::no_such_overload(),
        })
    }

    pub(super) fn order(self, other: Self) -> Option<Ordering> {
        Some(match (self, other) {
            (Self::Int(a), Self::Int(b)) | (Self::Duration(a), Self::Duration(b)) => a.cmp(&b),
            (Self::Uint(a), Self::Uint(b)) => a.cmp(&b),
            (Self::Int(a), Self::Uint(b)) => i128::from(a).cmp(&b.into()),
            (Self::Uint(a), Self::Int(b)) => i128::from(a).cmp(&b.into()),
            (Self::Bool(a), Self::Bool(b)) => a.cmp(&b),
            (Self::String(a), Self::String(b)) => a.cmp(b),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Timestamp(a), Self::Timestamp(b)) => a.total_nanos().cmp(&b.total_nanos()),
            _ => return self.as_number()?.partial_cmp(&other.as_number()?),
        })
    }

    /// A number of any type as the nearest `double`.
    pub(crate) fn as_number(self) -> Option<f64> {
        match self {
            Self::Int(value) => Some(value as f64),
            Self::Uint(value) => Some(value as f64),
            Self::Double(value) => Some(value),
            _ => None,
        }
    }
}

//! The arithmetic operators. Integers never wrap.

use super::BYTES_PER_STEP;
use crate::{Context, Error, Value};

fn int<'a>(result: Option<i64>) -> Result<Value<'a>, Error> {
    result.map(Value::Int).ok_or_else(|| Error::new("integer overflow"))
}

fn uint<'a>(result: Option<u64>) -> Result<Value<'a>, Error> {
    result.map(Value::Uint).ok_or_else(|| Error::new("unsigned integer overflow"))
}

fn duration<'a>(result: Option<i64>) -> Result<Value<'a>, Error> {
    result.map(Value::Duration).ok_or_else(|| Error::new("integer overflow"))
}

impl<'a> Value<'a> {
    /// `+`.
    pub fn plus(self, cx: &Context<'a, '_>, other: Self) -> Result<Self, Error> {
        let bytes = self.byte_length() + other.byte_length();
        cx.work(bytes / BYTES_PER_STEP)?;
        cx.arena.check_room(bytes)?;
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => int(a.checked_add(b)),
            (Self::Uint(a), Self::Uint(b)) => uint(a.checked_add(b)),
            (Self::Double(a), Self::Double(b)) => Ok(Self::Double(a + b)),
            (Self::String(a), Self::String(b)) => cx.string(&[a, b].concat()),
            (Self::Bytes(a), Self::Bytes(b)) => cx.arena.slice(&[a, b].concat()).map(Self::Bytes),
            (Self::List(a), Self::List(b)) => a.concatenate(cx, b).map(Self::List),
            (Self::Duration(a), Self::Duration(b)) => duration(a.checked_add(b)),
            (Self::Timestamp(time), Self::Duration(nanos)) | (Self::Duration(nanos), Self::Timestamp(time)) => {
                time.add(nanos.into()).map(Self::Timestamp)
            }
            _ => Err(Error::no_such_overload()),
        }
    }

    pub(crate) fn minus(self, other: Self) -> Result<Self, Error> {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => int(a.checked_sub(b)),
            (Self::Uint(a), Self::Uint(b)) => uint(a.checked_sub(b)),
            (Self::Double(a), Self::Double(b)) => Ok(Self::Double(a - b)),
            (Self::Duration(a), Self::Duration(b)) => duration(a.checked_sub(b)),
            (Self::Timestamp(time), Self::Duration(nanos)) => time.add(-i128::from(nanos)).map(Self::Timestamp),
            (Self::Timestamp(a), Self::Timestamp(b)) => duration((a.total_nanos() - b.total_nanos()).try_into().ok()),
            _ => Err(Error::no_such_overload()),
        }
    }

    pub(crate) fn times(self, other: Self) -> Result<Self, Error> {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => int(a.checked_mul(b)),
            (Self::Uint(a), Self::Uint(b)) => uint(a.checked_mul(b)),
            (Self::Double(a), Self::Double(b)) => Ok(Self::Double(a * b)),
            _ => Err(Error::no_such_overload()),
        }
    }

    pub(crate) fn divided_by(self, other: Self) -> Result<Self, Error> {
        match (self, other) {
            (_, Self::Int(0) | Self::Uint(0)) => Err(Error::new("division by zero")),
            (Self::Int(a), Self::Int(b)) => int(a.checked_div(b)),
            (Self::Uint(a), Self::Uint(b)) => uint(a.checked_div(b)),
            (Self::Double(a), Self::Double(b)) => Ok(Self::Double(a / b)),
            _ => Err(Error::no_such_overload()),
        }
    }

    pub(crate) fn modulo(self, other: Self) -> Result<Self, Error> {
        match (self, other) {
            (_, Self::Int(0) | Self::Uint(0)) => Err(Error::new("modulus by zero")),
            (Self::Int(a), Self::Int(b)) => int(a.checked_rem(b)),
            (Self::Uint(a), Self::Uint(b)) => uint(a.checked_rem(b)),
            _ => Err(Error::no_such_overload()),
        }
    }

    pub(crate) fn negated(self) -> Result<Self, Error> {
        match self {
            Self::Int(value) => int(value.checked_neg()),
            Self::Double(value) => Ok(Self::Double(-value)),
            _ => Err(Error::no_such_overload()),
        }
    }
}

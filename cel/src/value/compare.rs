//! Equality and order.

use std::cmp::Ordering;

use crate::{Context, Error, Value};

impl<'a> Value<'a> {
    /// `==`: numbers compare by value, and other values of different types are unequal. It counts its own work.
    pub fn equals(self, _cx: &Context<'a, '_>, _other: Self) -> Result<bool, Error> {
        Err(Error::no_such_overload())
    }

    /// The order behind `<`. It fails for values that have none.
    pub fn compare(self, _other: Self) -> Result<Ordering, Error> {
        Err(Error::no_such_overload())
    }

    /// `+`.
    pub fn plus(self, _cx: &Context<'a, '_>, _other: Self) -> Result<Self, Error> {
        Err(Error::no_such_overload())
    }

    /// `string(value)`.
    pub fn to_text(self, _cx: &Context<'a, '_>) -> Result<&'a str, Error> {
        Err(Error::no_such_overload())
    }
}

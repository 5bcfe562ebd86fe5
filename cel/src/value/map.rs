//! Maps and objects.

use crate::{Context, Error, Value};

/// A map or an object.
#[derive(Clone, Copy, Debug)]
pub struct Map<'a>(&'a [(Value<'a>, Value<'a>)]);

impl<'a> Map<'a> {
    pub(crate) fn build(cx: &Context<'a, '_>, entries: Vec<(Value<'a>, Value<'a>)>) -> Result<Self, Error> {
        Ok(Self(cx.arena.slice(&entries)?))
    }

    /// `map`, or the name of an object's type.
    pub fn type_name(self) -> &'a str {
        "map"
    }

    /// The number of entries.
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The value of a key, or of a field.
    pub fn get(self, _cx: &Context<'a, '_>, _key: Value<'a>) -> Result<Option<Value<'a>>, Error> {
        Err(Error::no_such_overload())
    }

    /// All keys with their values.
    pub fn entries(self, _cx: &Context<'a, '_>) -> Result<Vec<(Value<'a>, Value<'a>)>, Error> {
        Ok(self.0.to_vec())
    }
}

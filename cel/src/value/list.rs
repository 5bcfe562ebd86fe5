//! Lists.

use crate::{Context, Error, Value};

/// A list. Elements of a JSON list are converted when they are read, which can fail.
#[derive(Clone, Copy, Debug)]
pub struct List<'a>(&'a [Value<'a>]);

impl<'a> List<'a> {
    /// A list of these values.
    pub fn new(items: &'a [Value<'a>]) -> Self {
        Self(items)
    }

    /// The number of elements.
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Whether there is no element.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The element at `index`.
    pub fn get(self, _cx: &Context<'a, '_>, index: usize) -> Result<Value<'a>, Error> {
        self.0.get(index).copied().ok_or_else(|| Error::new(format!("index out of bounds: {index}")))
    }

    /// The elements in order.
    pub fn iter(self, cx: &Context<'a, '_>) -> impl Iterator<Item = Result<Value<'a>, Error>> {
        (0..self.len()).map(move |index| self.get(cx, index))
    }

    /// All elements.
    pub fn to_vec(self, cx: &Context<'a, '_>) -> Result<Vec<Value<'a>>, Error> {
        self.iter(cx).collect()
    }
}

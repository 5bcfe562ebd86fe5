//! Lists, with Kubernetes' rules for those that are sets or maps.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use apimachinery::Node;

use super::BYTES_PER_STEP;
use super::compare::descend;
use crate::{Context, Error, ListKind, Schema, Shape, Value};

/// A list. Elements of a JSON list are converted when they are read, which can fail.
#[derive(Clone, Copy, Debug)]
pub struct List<'a>(Elements<'a>);

#[derive(Clone, Copy, Debug)]
enum Elements<'a> {
    Values(&'a [Value<'a>]),
    /// A [`Node::List`] with its schema.
    Json(&'a Node, &'a Schema),
    /// The sum of two lists, with its length. Kubernetes charges 1 for it, so it copies nothing.
    Sum(&'a [List<'a>; 2], usize),
    /// The sum of a set or map list and another list.
    Merged(&'a &'a [Value<'a>], &'a ListKind),
}

impl<'a> List<'a> {
    /// A list of these values.
    pub fn new(items: &'a [Value<'a>]) -> Self {
        Self(Elements::Values(items))
    }

    pub(super) fn from_json(node: &'a Node, schema: &'a Schema) -> Self {
        Self(Elements::Json(node, schema))
    }

    /// The number of elements.
    pub fn len(self) -> usize {
        match self.0 {
            Elements::Values(items) | Elements::Merged(&items, _) => items.len(),
            Elements::Json(node, _) => node.items().len(),
            Elements::Sum(_, length) => length,
        }
    }

    /// Whether there is no element.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The element at `index`.
    pub fn get(mut self, cx: &Context<'a, '_>, mut index: usize) -> Result<Value<'a>, Error> {
        if index >= self.len() {
            return Err(Error::new(format!("index out of bounds: {index}")));
        }
        loop {
            cx.work(1)?;
            match self.0 {
                Elements::Values(items) | Elements::Merged(&items, _) => return Ok(items[index]),
                Elements::Json(node, schema) => {
                    let element = if let Shape::List(element, _) = &schema.shape { element } else { Schema::dynamic() };
                    return Value::read(cx, &node.items()[index], element);
                }
                Elements::Sum([first, _], _) if index < first.len() => self = *first,
                Elements::Sum([first, second], _) => (self, index) = (*second, index - first.len()),
            }
        }
    }

    /// The elements in order.
    pub fn iter(self, cx: &Context<'a, '_>) -> impl Iterator<Item = Result<Value<'a>, Error>> {
        (0..self.len()).map(move |index| self.get(cx, index))
    }

    /// All elements.
    pub fn to_vec(self, cx: &Context<'a, '_>) -> Result<Vec<Value<'a>>, Error> {
        cx.arena.check_room(self.len().saturating_mul(size_of::<Value<'_>>()))?;
        self.iter(cx).collect()
    }

    pub(crate) fn contains(self, cx: &Context<'a, '_>, wanted: Value<'a>) -> Result<bool, Error> {
        for element in self.iter(cx) {
            if element?.equals(cx, wanted)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The kind of a list in which the order does not matter.
    fn unordered_kind(self) -> Option<&'a ListKind> {
        match self.0 {
            Elements::Json(_, Schema { shape: Shape::List(_, kind), .. }) | Elements::Merged(_, kind) => {
                Some(kind).filter(|kind| !matches!(kind, ListKind::Atomic))
            }
            _ => None,
        }
    }

    pub(super) fn equals(self, cx: &Context<'a, '_>, other: Self, depth: usize) -> Result<bool, Error> {
        if self.len() != other.len() {
            return Ok(false);
        }
        if let Some(kind) = self.unordered_kind() {
            return self.equals_in_any_order(cx, other, kind, depth);
        }
        for index in 0..self.len() {
            if !self.get(cx, index)?.equals_at(cx, other.get(cx, index)?, depth)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[inline(never)]
    fn equals_in_any_order(
        self,
        cx: &Context<'a, '_>,
        other: Self,
        kind: &'a ListKind,
        depth: usize,
    ) -> Result<bool, Error> {
        let mut index = Index::new(cx, self, kind)?;
        for element in other.iter(cx) {
            let element = element?;
            let Some(position) = index.find(cx, element, depth)? else { return Ok(false) };
            // Each element matches once, so that `[1, 2]` differs from `[1, 1]`.
            index.positions.remove(&(index.hash(cx, element)?, position));
            if matches!(kind, ListKind::Map(_)) && !index.elements[position].equals_at(cx, element, depth)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `+`, by the kind of the left list.
    pub(super) fn concatenate(self, cx: &Context<'a, '_>, other: Self) -> Result<Self, Error> {
        // A sum is no longer than the longest list that could be stored, which bounds what functions allocate.
        let length = self.len() + other.len();
        cx.arena.check_room(length.saturating_mul(size_of::<Value<'_>>()))?;
        let Some(kind) = self.unordered_kind() else {
            return Ok(Self(Elements::Sum(cx.arena.one([self, other])?, length)));
        };
        let mut index = Index::new(cx, self, kind)?;
        for element in other.iter(cx) {
            let element = element?;
            match index.find(cx, element, 0)? {
                Some(position) => index.elements[position] = element,
                None => index.push(cx, element)?,
            }
        }
        Ok(Self(Elements::Merged(cx.arena.one(cx.arena.slice(&index.elements)?)?, kind)))
    }
}

/// The elements of a set or map list, by their identity: the whole element in a set, the keys in a map list.
struct Index<'a> {
    kind: &'a ListKind,
    elements: Vec<Value<'a>>,
    positions: BTreeSet<(u64, usize)>,
}

impl<'a> Index<'a> {
    /// The steps charged for hashing an element and finding its place.
    const STEPS: usize = 8;

    fn new(cx: &Context<'a, '_>, list: List<'a>, kind: &'a ListKind) -> Result<Self, Error> {
        let mut index = Self { kind, elements: Vec::new(), positions: BTreeSet::new() };
        for element in list.iter(cx) {
            index.push(cx, element?)?;
        }
        Ok(index)
    }

    fn push(&mut self, cx: &Context<'a, '_>, element: Value<'a>) -> Result<(), Error> {
        self.positions.insert((self.hash(cx, element)?, self.elements.len()));
        self.elements.push(element);
        Ok(())
    }

    fn find(&self, cx: &Context<'a, '_>, element: Value<'a>, depth: usize) -> Result<Option<usize>, Error> {
        let hash = self.hash(cx, element)?;
        for (_, position) in self.positions.range((hash, 0)..=(hash, usize::MAX)) {
            if self.is_same(cx, self.elements[*position], element, depth)? {
                return Ok(Some(*position));
            }
        }
        Ok(None)
    }

    fn is_same(&self, cx: &Context<'a, '_>, a: Value<'a>, b: Value<'a>, depth: usize) -> Result<bool, Error> {
        let ListKind::Map(keys) = self.kind else { return a.equals_at(cx, b, depth) };
        for key in keys.iter() {
            if !key_of(cx, a, key)?.equals_at(cx, key_of(cx, b, key)?, depth)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn hash(&self, cx: &Context<'a, '_>, element: Value<'a>) -> Result<u64, Error> {
        cx.work(Self::STEPS)?;
        let mut hasher = DefaultHasher::new();
        match self.kind {
            ListKind::Map(keys) => {
                keys.iter().try_for_each(|key| hash(cx, key_of(cx, element, key)?, &mut hasher, 0))?
            }
            _ => hash(cx, element, &mut hasher, 0)?,
        }
        Ok(hasher.finish())
    }
}

fn key_of<'a>(cx: &Context<'a, '_>, element: Value<'a>, key: &'a str) -> Result<Value<'a>, Error> {
    Ok(element.as_map()?.property(cx, key)?.unwrap_or(Value::Null))
}

/// Hashes a value so that equal values have equal hashes. Of a list or map, only the top levels count, in any order.
fn hash<'a>(cx: &Context<'a, '_>, value: Value<'a>, hasher: &mut DefaultHasher, depth: usize) -> Result<(), Error> {
    const LEVELS: usize = 2;
    descend(cx, depth)?;
    cx.work(4 * value.byte_length() / BYTES_PER_STEP)?;
    let parts = match value {
        Value::List(list) if depth < LEVELS => list.to_vec(cx)?,
        Value::Map(map) if depth < LEVELS => map.entries(cx)?.into_iter().map(|(_, value)| value).collect(),
        _ => Vec::new(),
    };
    let mut sum = 0_u64;
    for part in parts {
        let mut own = DefaultHasher::new();
        hash(cx, part, &mut own, depth + 1)?;
        sum = sum.wrapping_add(own.finish());
    }
    match value {
        Value::String(text) => text.hash(hasher),
        Value::Bytes(bytes) => bytes.hash(hasher),
        Value::Bool(value) => value.hash(hasher),
        Value::Duration(nanos) => nanos.hash(hasher),
        Value::Timestamp(time) => time.total_nanos().hash(hasher),
        // Adding zero turns -0.0 into 0.0.
        other => other.as_number().map_or(sum, |number| (number + 0.0).to_bits()).hash(hasher),
    }
    Ok(())
}

//! The views and editors of lists and maps.

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut, Range};

use serde_json::Value;

use super::any::Source;
use super::place::{Parent as _, Target};
use super::{Any, Place, Read, View};
use crate::value::{Map, Node, Struct};

/// A list of `T`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct List<'a, T>(Any<'a>, PhantomData<T>);

/// A map from strings to `T`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Entries<'a, T>(Any<'a>, PhantomData<T>);

/// The iterator of a [`List`].
#[derive(Clone)]
pub struct Items<'a, T>(List<'a, T>, Range<usize>);

/// Changes a [`List`].
pub struct ListMut<'a, T>(Place<'a>, PhantomData<T>);

/// Changes [`Entries`].
pub struct EntriesMut<'a, T>(Place<'a>, PhantomData<T>);

// What does not depend on the items' type is compiled once.
impl<'a> Any<'a> {
    fn count(self) -> usize {
        match self.0 {
            Source::Node(Node::List(items)) => items.len(),
            Source::Json(Value::Array(items)) => items.len(),
            _ => 0,
        }
    }

    fn item(self, index: usize) -> Self {
        match self.0 {
            Source::Node(Node::List(items)) => items.get(index).into(),
            Source::Json(Value::Array(items)) => items.get(index).into(),
            _ => Self::default(),
        }
    }

    /// The entries of a map, or the fields of a struct that are set.
    pub fn members(self) -> impl Iterator<Item = (&'a str, Self)> {
        let mut fields = self.as_struct().map(Struct::iter);
        let mut entries = self.as_map().map(Map::iter);
        let mut json = self.as_json().and_then(Value::as_object).map(|members| members.iter());
        std::iter::from_fn(move || {
            if let Some(fields) = &mut fields {
                fields.next().map(|(field, value)| (field.name, value.into()))
            } else if let Some(entries) = &mut entries {
                entries.next().map(|(key, value)| (key, value.into()))
            } else {
                json.as_mut()?.next().map(|(key, value)| (key.as_str(), value.into()))
            }
        })
    }
}

impl Place<'_> {
    fn item_places(&mut self) -> impl Iterator<Item = Place<'_>> {
        let (nodes, values): (&mut [Node], &mut [Value]) = match self.find() {
            Some(Target::Node(Node::List(items))) => (items, &mut []),
            Some(Target::Json(Value::Array(items))) => (&mut [], items),
            _ => (&mut [], &mut []),
        };
        nodes.iter_mut().map(Place::from).chain(values.iter_mut().map(Place::from))
    }

    /// Appends a null, which the caller replaces.
    fn new_item(&mut self) -> Place<'_> {
        let index = self.current().count();
        if index == 0 {
            self.set(Node::List(Vec::new()));
        }
        match self.make() {
            Target::Node(Node::List(items)) => {
                items.push(Node::Null);
                (&mut items[index]).into()
            }
            Target::Json(Value::Array(items)) => {
                items.push(Value::Null);
                (&mut items[index]).into()
            }
            _ => unreachable!("the list has been made"),
        }
    }
}

impl<'a, T: Read<'a>> List<'a, T> {
    /// The number of items.
    pub fn len(self) -> usize {
        self.0.count()
    }

    /// Whether it is empty or absent.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The item at an index.
    pub fn get(self, index: usize) -> Option<T> {
        if index < self.len() { Some(T::read(self.0.item(index))) } else { None }
    }

    /// The first item.
    pub fn first(self) -> Option<T> {
        self.get(0)
    }

    /// The items in order.
    pub fn iter(self) -> Items<'a, T> {
        Items(self, 0..self.len())
    }

    /// The items, in a vector.
    pub fn to_vec(self) -> Vec<T> {
        self.iter().collect()
    }
}

impl<'a> List<'a, &'a str> {
    /// Whether one of the items is `wanted`.
    pub fn contains(self, wanted: &str) -> bool {
        self.iter().any(|item| item == wanted)
    }

    /// Copies of the items.
    pub fn to_strings(self) -> Vec<String> {
        self.iter().map(str::to_owned).collect()
    }
}

impl<'a, T: Read<'a>> IntoIterator for List<'a, T> {
    type Item = T;
    type IntoIter = Items<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, T: Read<'a>> Iterator for Items<'a, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.0.get(self.1.next()?)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.1.size_hint()
    }
}

impl<'a, T: Read<'a>> DoubleEndedIterator for Items<'a, T> {
    fn next_back(&mut self) -> Option<T> {
        self.0.get(self.1.next_back()?)
    }
}

impl<'a, T: Read<'a>> ExactSizeIterator for Items<'a, T> {}

impl<'a, T: Read<'a>> Entries<'a, T> {
    /// The number of entries.
    pub fn len(self) -> usize {
        self.0.members().count()
    }

    /// Whether it is empty or absent.
    pub fn is_empty(self) -> bool {
        self.0.members().next().is_none()
    }

    /// The value of a key.
    pub fn get(self, key: &str) -> Option<T> {
        let value = self.0.member(key);
        if value.is_set() { Some(T::read(value)) } else { None }
    }

    /// Whether a key has a value.
    pub fn contains_key(self, key: &str) -> bool {
        self.0.member(key).is_set()
    }

    /// The keys with their values.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, T)> {
        self.0.members().map(|(key, value)| (key, T::read(value)))
    }

    /// The keys.
    pub fn keys(self) -> impl Iterator<Item = &'a str> {
        self.0.members().map(|(key, _)| key)
    }
}

impl<'a, T: Read<'a>> ListMut<'a, T> {
    /// The editors of the items. An absent list stays absent.
    pub fn iter_mut(&'a mut self) -> impl Iterator<Item = T::Mut> {
        self.0.item_places().map(T::editor)
    }

    /// Appends an item.
    pub fn push(&mut self, item: impl Into<Node>) {
        self.0.new_item().set(item);
    }

    /// Appends an item to a list in JSON.
    pub fn push_json(&mut self, item: Value) {
        self.0.new_item().set_json(item);
    }

    /// Keeps the items for which `keep` holds.
    pub fn retain(&mut self, mut keep: impl FnMut(Any<'_>) -> bool) {
        match self.0.find() {
            Some(Target::Node(Node::List(items))) => items.retain(|item| keep(item.into())),
            Some(Target::Json(Value::Array(items))) => items.retain(|item| keep(item.into())),
            _ => {}
        }
    }
}

impl<'a, T: View<'a>> ListMut<'a, T> {
    /// Appends an empty struct, which `fill` fills.
    pub fn push_with(&'a mut self, fill: impl FnOnce(&mut T::Mut)) {
        let mut item = self.0.new_item();
        let ty = T::SCHEMA.filter(|_| item.current().as_json().is_none());
        item.set(ty.map_or_else(|| Node::from(Map::default()), |ty| Struct::new(ty).into()));
        fill(&mut T::editor(item));
    }
}

impl<'a, T: Read<'a>> EntriesMut<'a, T> {
    /// The editor of a key's value. In a tree, a new struct must be [set](Place::set) whole.
    pub fn entry(&'a mut self, key: &'a str) -> T::Mut {
        T::editor(self.0.member(key))
    }

    /// Sets a key.
    pub fn insert(&mut self, key: &str, value: impl Into<Node>) {
        self.0.member(key).set(value);
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        self.0.member(key).unset();
    }

    /// Keeps the keys for which `keep` holds.
    pub fn retain(&mut self, mut keep: impl FnMut(&str) -> bool) {
        match self.0.find() {
            Some(Target::Node(Node::Map(map))) => map.retain(|key, _| keep(key)),
            Some(Target::Json(Value::Object(map))) => map.retain(|key, _| keep(key)),
            _ => {}
        }
    }
}

macro_rules! collection {
    ($name:ident, $editor:ident) => {
        impl<'a, T: Read<'a>> Read<'a> for $name<'a, T> {
            type Mut = $editor<'a, T>;

            fn read(value: Any<'a>) -> Self {
                Self(value, PhantomData)
            }

            fn editor(place: Place<'a>) -> Self::Mut {
                $editor(place, PhantomData)
            }
        }

        impl<'a, T: Read<'a>> View<'a> for $name<'a, T> {
            const SCHEMA: Option<crate::schema::Type> = None;
        }

        impl<'a, T> Deref for $name<'a, T> {
            type Target = Any<'a>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl<'a, T> Deref for $editor<'a, T> {
            type Target = Place<'a>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl<T> DerefMut for $editor<'_, T> {
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.0
            }
        }
    };
}

collection!(List, ListMut);
collection!(Entries, EntriesMut);

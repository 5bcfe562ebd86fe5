//! The run-time form of a schema, without descriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use self::pattern::Pattern;
use crate::value::Node;

pub(crate) mod pattern;
pub(crate) mod prune;
mod slot;
pub(crate) mod work;

pub use prune::prune;
pub use slot::{Property, Slot};

/// What a value and everything below it may be.
#[derive(Debug, Default)]
pub struct Structural {
    pub(crate) ty: JsonType,
    /// Whether null is a valid value.
    pub nullable: bool,
    /// The value that replaces an absent one.
    pub default: Option<Node>,
    /// Whether this schema or one below has a default.
    pub(crate) defaults_below: bool,
    pub(crate) properties: BTreeMap<Box<str>, Self>,
    /// The names of the properties that have a default.
    pub(crate) defaulted: Box<[Box<str>]>,
    pub(crate) additional: Additional,
    pub(crate) items: Option<Box<Self>>,
    pub(crate) preserve: bool,
    pub(crate) embedded: bool,
    pub(crate) int_or_string: bool,
    /// `x-kubernetes-list-type`.
    pub list_type: ListType,
    /// `x-kubernetes-list-map-keys`.
    pub list_map_keys: Box<[Box<str>]>,
    /// Whether ownership sees a map as one value.
    pub atomic: bool,
    pub(crate) rules: Option<Box<Rules>>,
}

/// The types of JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JsonType {
    /// Not said.
    #[default]
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
    /// A word that names no type; nothing is of it.
    Unknown,
}

/// What an object may have beside its properties.
#[derive(Debug, Default)]
pub(crate) enum Additional {
    /// Nothing.
    #[default]
    Nothing,
    /// Whatever there is.
    Anything,
    /// Values of this shape.
    Of(Box<Structural>),
}

/// How field ownership sees a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListType {
    /// One value.
    #[default]
    Atomic,
    /// Distinct scalars.
    Set,
    /// Objects told apart by their keys.
    Map,
}

/// What is demanded of a value besides its type.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    pub(crate) variants: Vec<Node>,
    /// The most work that comparing a value with all variants can take.
    pub(crate) variants_cost: usize,
    pub(crate) format: Box<str>,
    pub(crate) pattern: Option<Arc<Pattern>>,
    pub(crate) minimum: Option<(f64, bool)>,
    pub(crate) maximum: Option<(f64, bool)>,
    pub(crate) multiple_of: Option<f64>,
    pub(crate) length: (Option<usize>, Option<usize>),
    pub(crate) items: (Option<usize>, Option<usize>),
    pub(crate) properties: (Option<usize>, Option<usize>),
    pub(crate) required: Vec<Box<str>>,
    pub(crate) all_of: Vec<Structural>,
    pub(crate) any_of: Vec<Structural>,
    pub(crate) one_of: Vec<Structural>,
    pub(crate) not: Option<Structural>,
}

impl Rules {
    /// Whether there is a rule for a whole object besides which members it must have.
    pub(crate) fn are_more_than_required(&self) -> bool {
        self.properties != (None, None)
            || self.not.is_some()
            || [&self.all_of, &self.any_of, &self.one_of].iter().any(|schemas| !schemas.is_empty())
    }
}

impl Structural {
    /// The shape of a property; `None` if the schema says nothing of it.
    pub fn property(&self, name: &str) -> Option<&Self> {
        self.properties.get(name)
    }

    /// The shape of a member of an object: a property, or what additional ones must be.
    pub fn member(&self, name: &str) -> Option<&Self> {
        match (self.properties.get(name), &self.additional) {
            (Some(property), _) => Some(property),
            (None, Additional::Of(schema)) => Some(schema),
            (None, _) => None,
        }
    }

    /// The shape of the elements of a list.
    pub fn element(&self) -> Option<&Self> {
        self.items.as_deref()
    }

    /// The names of the properties.
    pub fn property_names(&self) -> impl Iterator<Item = &str> {
        self.properties.keys().map(|name| &**name)
    }

    /// Whether unknown members are kept.
    pub fn preserves_unknown_fields(&self) -> bool {
        self.preserve
    }

    /// Whether a field selector may name a field of this shape.
    pub fn is_selectable(&self) -> bool {
        matches!(self.ty, JsonType::String | JsonType::Boolean | JsonType::Integer)
    }

    /// The shape of the field at a path such as `.spec.color`, or what is wrong with the path.
    pub fn select(&self, path: &str) -> Result<&Self, String> {
        let (mut schema, mut rest) = (self, path);
        while !rest.is_empty() {
            let word = rest.find(['.', '[', ']']).unwrap_or(rest.len());
            if rest.starts_with('[') {
                return Err("array notation is not allowed".to_owned());
            }
            if !rest.starts_with('.') {
                return Err(format!("expected [ or . but got: {}", &rest[..word.max(1)]));
            }
            rest = &rest[1..];
            if rest.is_empty() {
                return Err("unexpected end of JSON path".to_owned());
            }
            let (name, after) = rest.split_at(rest.find(['.', '[', ']']).unwrap_or(rest.len()));
            schema = schema.member(name).ok_or("does not refer to a valid field")?;
            rest = after;
        }
        Ok(schema)
    }
}

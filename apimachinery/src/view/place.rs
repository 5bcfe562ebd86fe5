//! Changing a value, whichever form its object has.

use serde_json::Value;

use super::Any;
use crate::object::Object;
use crate::value::{Map, Node, Struct};

/// Where a value is or could be. Every editor dereferences to one. The structs on the way are made only when something is written.
///
/// # Panics
/// Writing panics if a tree's type has no such field, and so does a method for trees on JSON or the reverse. That is a mistake in the
/// calling code, never in data.
pub struct Place<'a>(Position<'a>);

enum Position<'a> {
    At(Target<'a>),
    Below(&'a mut (dyn Parent + Send + Sync), &'a str),
}

pub(super) enum Target<'a> {
    Struct(&'a mut Struct),
    Node(&'a mut Node),
    Json(&'a mut Value),
}

/// A place without its lifetime, so that a field can borrow it for a shorter one.
pub(super) trait Parent {
    fn read(&self) -> Any<'_>;
    fn find(&mut self) -> Option<Target<'_>>;
    fn make(&mut self) -> Target<'_>;
}

impl Parent for Place<'_> {
    fn read(&self) -> Any<'_> {
        match &self.0 {
            Position::At(Target::Struct(value)) => (&**value).into(),
            Position::At(Target::Node(node)) => (&**node).into(),
            Position::At(Target::Json(value)) => (&**value).into(),
            Position::Below(parent, name) => parent.read().member(name),
        }
    }

    fn find(&mut self) -> Option<Target<'_>> {
        match &mut self.0 {
            Position::At(target) => Some(target.reborrow()),
            Position::Below(parent, name) => match parent.find()? {
                Target::Struct(value) => value.get_mut(name).map(Target::Node),
                Target::Node(node) => node.get_mut(name).map(Target::Node),
                Target::Json(value) => value.get_mut(*name).map(Target::Json),
            },
        }
    }

    fn make(&mut self) -> Target<'_> {
        match &mut self.0 {
            Position::At(target) => target.reborrow(),
            Position::Below(parent, name) => parent.make().entry(name),
        }
    }
}

impl Target<'_> {
    fn reborrow(&mut self) -> Target<'_> {
        match self {
            Self::Struct(value) => Target::Struct(value),
            Self::Node(node) => Target::Node(node),
            Self::Json(value) => Target::Json(value),
        }
    }

    /// A value that can have no members is replaced, since it reads as absent.
    fn entry(self, name: &str) -> Self {
        match self {
            Self::Struct(value) | Self::Node(Node::Struct(value)) => Self::Node(value.entry(name)),
            Self::Node(node) => {
                if node.as_map().is_none() {
                    *node = Map::default().into();
                }
                if node.get(name).is_none() {
                    node.set(name, Node::Null);
                }
                Self::Node(node.get_mut(name).expect("the key has been inserted"))
            }
            Self::Json(value) => {
                if !value.is_object() {
                    *value = Value::Null;
                }
                Self::Json(&mut value[name])
            }
        }
    }
}

impl Place<'_> {
    /// A field or a key by its name. It is for data of unknown shape; a known field has a method in its editor.
    pub fn member<'b>(&'b mut self, name: &'b str) -> Place<'b> {
        Place(Position::Below(self, name))
    }

    /// What is there now.
    pub fn current(&self) -> Any<'_> {
        self.read()
    }

    /// Writes a value.
    pub fn set(&mut self, value: impl Into<Node>) {
        self.set_node(value.into());
    }

    fn set_node(&mut self, new: Node) {
        match (self.make(), new) {
            (Target::Node(node), new) => *node = new,
            (Target::Json(value), new) => *value = Any::from(&new).to_json(),
            (Target::Struct(value), Node::Struct(new)) => *value = new,
            (Target::Struct(value), new) => panic!("{:?} cannot become {new:?}", value.ty()),
        }
        debug_assert!(self.fits() != Some(false), "the field cannot hold {:?}", self.read());
    }

    /// Whether the field of a tree holds a value of its type.
    fn fits(&self) -> Option<bool> {
        let Position::Below(parent, name) = &self.0 else { return None };
        let (_, field) = parent.read().as_struct()?.ty().field(name)?;
        Some(self.read().as_node()?.fits(&field.kind))
    }

    /// Writes a value unless one is there, and returns whether it did.
    pub fn set_default(&mut self, value: impl Into<Node>) -> bool {
        let is_absent = !self.read().is_set();
        if is_absent {
            self.set(value);
        }
        is_absent
    }

    /// Writes into JSON.
    pub fn set_json(&mut self, value: impl Into<Value>) {
        *self.make_json() = value.into();
    }

    /// Makes this equal to another value, also if that is absent. JSON cannot be copied into a tree.
    pub fn copy_from(&mut self, other: Any<'_>) {
        if let Some(node) = other.as_node() {
            self.set(node.clone());
        } else if let Some(value) = other.as_struct() {
            self.set(value.clone());
        } else if let Some(value) = other.as_json() {
            self.set_json(value.clone());
        } else {
            self.unset();
        }
    }

    /// Removes the field or key.
    pub fn unset(&mut self) {
        self.take_node();
    }

    /// Removes the field or key, and returns it if it was part of a tree.
    pub fn take_node(&mut self) -> Option<Node> {
        let Position::Below(parent, name) = &mut self.0 else { panic!("only a field or a key can be removed") };
        match parent.find()? {
            Target::Struct(value) | Target::Node(Node::Struct(value)) => value.remove_field(name),
            Target::Node(node) => node.remove(name),
            Target::Json(value) => {
                value.as_object_mut()?.remove(*name);
                None
            }
        }
    }

    /// The struct of a tree, made if absent.
    pub fn make_struct(&mut self) -> &mut Struct {
        match self.make() {
            Target::Struct(value) | Target::Node(Node::Struct(value)) => value,
            _ => panic!("the place holds no struct of a tree"),
        }
    }

    /// The JSON, made as null if absent.
    pub fn make_json(&mut self) -> &mut Value {
        if let Target::Json(value) = self.make() { value } else { panic!("a tree holds no JSON") }
    }
}

impl<'a> From<&'a mut Object> for Place<'a> {
    fn from(object: &'a mut Object) -> Self {
        (&mut object.body).into()
    }
}

impl<'a> From<&'a mut Struct> for Place<'a> {
    fn from(value: &'a mut Struct) -> Self {
        Self(Position::At(Target::Struct(value)))
    }
}

impl<'a> From<&'a mut Node> for Place<'a> {
    fn from(node: &'a mut Node) -> Self {
        Self(Position::At(Target::Node(node)))
    }
}

impl<'a> From<&'a mut Value> for Place<'a> {
    fn from(value: &'a mut Value) -> Self {
        Self(Position::At(Target::Json(value)))
    }
}

impl<'a> From<&'a mut Place<'_>> for Place<'a> {
    fn from(place: &'a mut Place<'_>) -> Self {
        Self(match &mut place.0 {
            Position::At(target) => Position::At(target.reborrow()),
            Position::Below(parent, name) => Position::Below(&mut **parent, name),
        })
    }
}

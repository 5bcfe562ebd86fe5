//! Conversion between values and the nodes of API objects.

use apimachinery::{Node, Object};

use crate::{Arena, Error, Schema, Value};

impl<'a> Value<'a> {
    /// Reads a node as `schema` declares it. Nothing below its top level is read until an expression asks for it.
    pub fn from_node(_arena: &'a Arena, _node: &'a Node, _schema: &'a Schema) -> Result<Self, Error> {
        Err(Error::no_such_overload())
    }

    /// Reads a whole object, with `apiVersion` and `kind`, as its JSON would be read.
    pub fn from_object(_object: &'a Object, _schema: &'a Schema) -> Self {
        Self::Null
    }

    /// An object of the type `schema` whose fields come from [`Activation::lazy`](crate::Activation::lazy).
    pub fn lazy(_schema: &'a Schema) -> Self {
        Self::Null
    }

    /// The value as plain JSON: maps, lists and scalars.
    pub fn to_node(self, _cx: &crate::Context<'a, '_>) -> Result<Node, Error> {
        Err(Error::no_such_overload())
    }
}

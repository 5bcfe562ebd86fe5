//! Walking a tree leaf by leaf, to share whole leaves with another one.

use std::sync::Arc;

use super::{Item, Node};

/// The leaves of a tree in order, with their items; none is empty.
pub(super) struct Leaves<'a, T: Item> {
    /// Still to be visited, the next one last.
    nodes: Vec<&'a Arc<Node<T>>>,
}

impl<'a, T: Item> Leaves<'a, T> {
    pub(super) fn new(root: &'a Arc<Node<T>>) -> Self {
        Self { nodes: vec![root] }
    }
}

impl<'a, T: Item> Iterator for Leaves<'a, T> {
    type Item = (&'a [T], &'a Arc<Node<T>>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let node = self.nodes.pop()?;
            match &**node {
                Node::Leaf(items) if items.is_empty() => {}
                Node::Leaf(items) => return Some((items, node)),
                Node::Inner(inner) => self.nodes.extend(inner.children.iter().rev().map(|child| &child.node)),
            }
        }
    }
}

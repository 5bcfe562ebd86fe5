//! Prefetches the paths to many keys at once.
//!
//! A way down a large tree is a dozen loads, each of which needs the one before and is in no cache: that waiting is half of what
//! applying a put takes. The ways to different keys do not need each other. Taken side by side, a step at a time, their loads are
//! under way together (group prefetching: Chen et al., ICDE 2004). Nothing is decided here: what follows only waits less.

use std::hint::black_box;

use super::{Item, Node, Tree, leaf};

impl<T: Item> Tree<T> {
    /// Brings what looking for these keys will read into the processor's caches. Returns the items that seem to have them.
    pub(crate) fn prefetch<'k>(&self, keys: impl IntoIterator<Item = T::Key<'k>>) -> Vec<&T> {
        let keys = keys.into_iter();
        let mut ways = Vec::with_capacity(keys.size_hint().1.unwrap_or_default());
        ways.extend(keys.map(|key| (key, &self.root)));
        // The loops that load do nothing else, so that the processor is in many of their rounds at once.
        while ways.first().is_some_and(|(_, node)| matches!(***node, Node::Inner(_))) {
            for (key, node) in &mut ways {
                if let Node::Inner(inner) = &***node {
                    *node = &inner.children[inner.child_of(*key)].node;
                }
            }
            for (_, node) in &ways {
                black_box(matches!(***node, Node::Leaf(_)));
            }
            for (_, node) in &ways {
                match &***node {
                    Node::Inner(inner) => inner.bounds.prefetch(),
                    Node::Leaf(items) => across(items, T::fingerprint),
                }
            }
        }
        let likely = ways.iter().filter_map(|(key, node)| match &***node {
            Node::Leaf(items) => items.get(leaf::last_alike(items, *key)?),
            Node::Inner(_) => None,
        });
        let mut items = Vec::with_capacity(ways.len());
        items.extend(likely);
        for item in &items {
            black_box(T::bytes(&black_box(item.key())).first().copied());
        }
        items
    }
}

/// Loads a slice of up to four cache lines. Always in as many steps: a loop whose end is guessed wrong waits for its loads.
pub(super) fn across<E>(slice: &[E], load: impl Fn(&E) -> u64) {
    let Some(last) = slice.len().checked_sub(1) else { return };
    black_box([0, last / 3, last - last / 3, last].map(|at| load(&slice[at])));
}

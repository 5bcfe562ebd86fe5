//! The nodes of a snapshot, with their labels as numbers, so that finding a node's topology domain compares no text.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::{NodeFacts, NodeInfo};
use crate::selectors::stable_hash;

/// Stands for a label key or value for as long as a node has it. Never reused.
pub(crate) type Symbol = u64;

/// The position of a node in [`Nodes`]. Stays while the node exists or has pods.
pub(crate) type Slot = usize;

/// A node and what the scheduler derives from it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    pub(crate) name: Box<str>,
    pub(crate) info: NodeInfo,
    /// How many of its pods have each priority.
    pub(crate) priorities: BTreeMap<i32, usize>,
    labels: Box<[(Symbol, Symbol)]>,
}

/// A node that exists.
#[derive(Clone, Copy)]
pub(crate) struct NodeRef<'a> {
    pub(crate) slot: Slot,
    pub(crate) facts: &'a NodeFacts,
    pub(crate) node: &'a Node,
}

impl NodeRef<'_> {
    /// The value of a label; `key` is `None` if no node has it.
    pub(crate) fn domain(self, key: Option<Symbol>) -> Option<Symbol> {
        let key = key?;
        self.node.labels.iter().find(|(known, _)| *known == key).map(|(_, value)| *value)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    slots: Vec<Node>,
    free: Vec<Slot>,
    by_name: BTreeMap<Box<str>, Slot>,
    /// The nodes that can get pods, by the hash of their name: any stretch of them is a fair sample of the cluster.
    shuffled: Vec<(u64, Slot)>,
    /// Each text with its symbol and the number of its uses.
    symbols: HashMap<Box<str>, (Symbol, usize)>,
    next_symbol: Symbol,
}

impl Nodes {
    pub(crate) fn get(&self, slot: Slot) -> Option<NodeRef<'_>> {
        let node = self.slots.get(slot)?;
        Some(NodeRef { slot, facts: node.info.node.as_deref()?, node })
    }

    pub(crate) fn named(&self, name: &str) -> Option<NodeRef<'_>> {
        self.get(*self.by_name.get(name)?)
    }

    /// All nodes that exist, by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.by_name.values().filter_map(|slot| self.get(*slot))
    }

    /// How many nodes exist and are not being deleted.
    pub(crate) fn usable(&self) -> usize {
        self.shuffled.len()
    }

    /// The usable nodes, beginning at one that `seed` chooses.
    pub(crate) fn sample(&self, seed: u64) -> impl Iterator<Item = NodeRef<'_>> {
        let (before, after) = self.shuffled.split_at(self.shuffled.partition_point(|(hash, _)| *hash < seed));
        after.iter().chain(before).filter_map(|(_, slot)| self.get(*slot))
    }

    pub(crate) fn symbol(&self, text: &str) -> Option<Symbol> {
        self.symbols.get(text).map(|(symbol, _)| *symbol)
    }

    pub(super) fn at(&self, slot: Slot) -> &Node {
        &self.slots[slot]
    }

    pub(super) fn at_mut(&mut self, slot: Slot) -> &mut Node {
        &mut self.slots[slot]
    }

    /// The slot for this name, which need not be that of an existing node.
    pub(super) fn reserve(&mut self, name: &str) -> Slot {
        if let Some(slot) = self.by_name.get(name) {
            return *slot;
        }
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Node::default());
            self.slots.len() - 1
        });
        self.slots[slot] = Node { name: name.into(), ..Node::default() };
        self.by_name.insert(name.into(), slot);
        slot
    }

    pub(super) fn release_if_unused(&mut self, slot: Slot) {
        let node = &self.slots[slot];
        if node.info.node.is_none() && node.info.pods.is_empty() {
            self.by_name.remove(&node.name);
            self.free.push(slot);
        }
    }

    pub(super) fn set_facts(&mut self, slot: Slot, facts: Option<Arc<NodeFacts>>) {
        // The new labels are interned before the old ones are released, so that those in both keep their symbols.
        let labels = facts.iter().flat_map(|facts| &facts.labels);
        self.slots[slot].labels = labels.map(|(key, value)| (self.intern(key), self.intern(value))).collect();
        let entry = (stable_hash(&self.slots[slot].name), slot);
        match (self.shuffled.binary_search(&entry), facts.as_ref().is_some_and(|facts| !facts.deleting)) {
            (Err(position), true) => self.shuffled.insert(position, entry),
            (Ok(position), false) => drop(self.shuffled.remove(position)),
            _ => {}
        }
        let before = std::mem::replace(&mut self.slots[slot].info.node, facts);
        for (key, value) in before.iter().flat_map(|facts| &facts.labels) {
            self.release(key);
            self.release(value);
        }
    }

    fn intern(&mut self, text: &str) -> Symbol {
        let (symbol, uses) = self.symbols.entry(text.into()).or_insert_with(|| {
            self.next_symbol += 1;
            (self.next_symbol, 0)
        });
        *uses += 1;
        *symbol
    }

    fn release(&mut self, text: &str) {
        if let Some((_, uses)) = self.symbols.get_mut(text) {
            *uses -= 1;
            if *uses == 0 {
                self.symbols.remove(text);
            }
        }
    }
}

//! The first bytes in which the keys of a node differ, side by side.
//!
//! A key lies somewhere in memory, and nearly always in no cache: comparing with one costs more than all else that a step down the
//! tree does. Keys of one node mostly begin alike (`/registry/pods/default/...`), so the eight bytes after what they share decide
//! nearly always, and only keys that have the same ones there are compared as a whole.

use std::{cmp::Ordering, hint::black_box, ops::Range};

use super::prefetch::across;

/// Of keys in ascending order. None are kept of keys that are numbers, which are compared as quickly.
#[derive(Clone, Default)]
pub(super) struct Heads {
    /// What all keys begin with: a copy, since the way to one of them leads through memory twice.
    alike: Box<[u8]>,
    /// The eight bytes after those, as numbers that are ordered as they are.
    heads: Vec<u64>,
}

impl Heads {
    /// `alike` is what the lowest and the highest key share; in between nothing else can stand.
    pub(super) fn new(alike: &[u8], heads: impl IntoIterator<Item = u64>) -> Self {
        Self { alike: alike.into(), heads: heads.into_iter().collect() }
    }

    /// The keys that may be equal to this one: all before them are lower, all after them higher.
    pub(super) fn candidates(&self, key: &[u8]) -> Range<usize> {
        let begins = &key[..key.len().min(self.alike.len())];
        match begins.cmp(&self.alike) {
            Ordering::Less => return 0..0,
            Ordering::Greater => return self.heads.len()..self.heads.len(),
            Ordering::Equal => {}
        }
        let head = head(key, self.alike.len());
        // Counted, not searched: then all of them are fetched from memory at once.
        let start = self.heads.iter().filter(|other| **other < head).count();
        let equal = self.heads[start..].iter().take_while(|other| **other == head).count();
        start..start + equal
    }

    /// Takes a key in, unless it begins otherwise than the others: then all are to be made again.
    #[must_use]
    pub(super) fn insert(&mut self, at: usize, key: &[u8]) -> bool {
        let fits = key.starts_with(&self.alike);
        if fits {
            self.heads.insert(at, head(key, self.alike.len()));
        }
        fits
    }

    pub(super) fn prefetch(&self) {
        across(&self.heads, |head| *head);
        black_box(self.alike.first().copied());
    }

    pub(super) fn remove(&mut self, at: usize) {
        self.heads.remove(at);
    }
}

/// In how many bytes both begin alike.
pub(super) fn shared(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Eight bytes from `at` on. What is not there counts as zeros, so a key and one that goes on with zeros have the same.
pub(super) fn head(bytes: &[u8], at: usize) -> u64 {
    let rest = bytes.get(at..).unwrap_or_default();
    if let Some(head) = rest.first_chunk() {
        return u64::from_be_bytes(*head);
    }
    let mut head = [0; 8];
    head[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(head)
}

//! Collecting into a `BTreeMap` with little machine code.

use std::collections::BTreeMap;

/// `collect` sorts the pairs first, and that sort is compiled again for each call site.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Inserts the pairs one by one; the last value of a key stays. For thousands of pairs, `collect` is faster.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

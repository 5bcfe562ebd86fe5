//! A map for caches whose entries become useless without notice, such as those of expired tokens and deleted namespaces.
//!
//! Whenever the map has doubled, an insertion first removes the useless entries. So its size follows the number of useful ones
//! instead of creeping up to its limit over months, and an insertion takes constant time on average.

use std::{borrow::Borrow, collections::HashMap, hash::Hash};

/// A smaller map is not swept.
const SWEPT_MIN: usize = 32;

/// It starts again empty if `MAX` entries are still useful at a sweep, so it never has twice as many.
pub(crate) struct SweptMap<K, V, const MAX: usize> {
    entries: HashMap<K, V>,
    sweep_at: usize,
}

impl<K, V, const MAX: usize> Default for SweptMap<K, V, MAX> {
    fn default() -> Self {
        Self { entries: HashMap::new(), sweep_at: SWEPT_MIN }
    }
}

impl<K: Eq + Hash, V, const MAX: usize> SweptMap<K, V, MAX> {
    /// The entry may be useless by now, which the caller has to check.
    pub(crate) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key)
    }

    pub(crate) fn insert(&mut self, key: K, value: V, is_useful: impl Fn(&K, &V) -> bool) {
        if self.entries.len() >= self.sweep_at {
            self.entries.retain(|key, value| is_useful(key, value));
            if self.entries.len() >= MAX {
                self.entries.clear();
            }
            self.sweep_at = SWEPT_MIN.max(2 * self.entries.len());
            self.entries.shrink_to(self.sweep_at);
        }
        self.entries.insert(key, value);
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Inserts 10,000 entries of which the newest `useful` are of use. Returns the map, its largest size, and the entries examined.
    fn churn(useful: usize) -> (SweptMap<usize, (), 1000>, usize, usize) {
        let (mut map, mut largest, examined) = (SweptMap::default(), 0, Cell::new(0));
        for newest in 0..10_000 {
            map.insert(newest, (), |key, ()| {
                examined.set(examined.get() + 1);
                newest - key < useful
            });
            largest = largest.max(map.entries.len());
        }
        (map, largest, examined.get())
    }

    #[test]
    fn the_size_follows_the_useful_entries_and_none_of_those_is_lost() {
        let (map, largest, _) = churn(100);
        assert!(largest <= 200, "{largest}");
        assert!((9900..10_000).all(|key| map.get(&key).is_some()));
    }

    #[test]
    fn size_and_work_are_bounded_however_many_entries_are_useful() {
        for useful in [1, 999, 1000, usize::MAX] {
            let (_, largest, examined) = churn(useful);
            assert!(largest < 2000 && examined <= 20_000, "{useful}: {largest} entries, {examined} examined");
        }
    }
}

//! Where the children of an inner node begin.

use super::{
    Item,
    heads::{Heads, head, shared},
};

/// The lowest key of each child.
pub(super) struct Bounds<T: Item> {
    /// For each child: no key in the subtree is below it, and none before it is not. The first one is not looked at: whatever is
    /// below the second one goes to the first child.
    firsts: Vec<T::Owned>,
    /// Of all but the first one.
    heads: Heads,
}

impl<T: Item> Clone for Bounds<T> {
    fn clone(&self) -> Self {
        Self { firsts: self.firsts.clone(), heads: self.heads.clone() }
    }
}

impl<T: Item> Bounds<T> {
    pub(super) fn new(firsts: Vec<T::Owned>) -> Self {
        let heads = match firsts.get(1..) {
            Some(later @ [lowest, ..]) if T::HAS_BYTES => {
                let highest = later.last().unwrap_or(lowest);
                let alike = shared(T::owned_bytes(lowest), T::owned_bytes(highest));
                Heads::new(
                    &T::owned_bytes(lowest)[..alike],
                    later.iter().map(|first| head(T::owned_bytes(first), alike)),
                )
            }
            _ => Heads::default(),
        };
        Self { firsts, heads }
    }

    pub(super) fn first(&self) -> Option<&T::Owned> {
        self.firsts.first()
    }

    pub(super) fn prefetch(&self) {
        self.heads.prefetch();
    }

    /// The last child that may hold the key.
    pub(super) fn child_of(&self, key: T::Key<'_>) -> usize {
        let Some(later @ [_, ..]) = self.firsts.get(1..) else { return 0 };
        let candidates = match T::HAS_BYTES {
            true => self.heads.candidates(T::bytes(&key)),
            // Numbers mostly grow: revisions, and the sequences of a session.
            false if later.last().is_some_and(|last| T::compare_owned(last, key).is_le()) => return later.len(),
            false => 0..later.len(),
        };
        candidates.start + later[candidates].partition_point(|first| T::compare_owned(first, key).is_le())
    }

    /// Lets a child begin here; never the first one.
    pub(super) fn insert(&mut self, at: usize, first: T::Owned) {
        let fits = T::HAS_BYTES && self.firsts.len() > 1 && self.heads.insert(at - 1, T::owned_bytes(&first));
        self.firsts.insert(at, first);
        if T::HAS_BYTES && !fits {
            self.renew();
        }
    }

    /// Joins a child, never the first one, with the one before it.
    pub(super) fn remove(&mut self, at: usize) {
        self.firsts.remove(at);
        if T::HAS_BYTES {
            self.heads.remove(at - 1);
        }
    }

    /// The children from this one on. What is left on either side may share more than both did.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let upper = self.firsts.split_off(at);
        self.renew();
        Self::new(upper)
    }

    /// Takes over the children of the next node.
    pub(super) fn absorb(&mut self, next: Self) {
        self.firsts.extend(next.firsts);
        self.renew();
    }

    fn renew(&mut self) {
        *self = Self::new(std::mem::take(&mut self.firsts));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::revision::{Current, Past};

    /// Keys of few bytes of few kinds, so that many begin alike, are a part of another, or end in zeros.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let end = || prop::collection::vec(prop_oneof![Just(0), Just(1), Just(255)], 0..12);
        prop_oneof![end(), end().prop_map(|end| [b"/registry/", &*end].concat())]
    }

    /// By comparing with every key.
    fn child_of<T: Item>(bounds: &Bounds<T>, key: T::Key<'_>) -> usize {
        bounds.firsts.iter().skip(1).filter(|first| T::compare_owned(first, key).is_le()).count()
    }

    fn check(bounds: &Bounds<Current>, keys: &[Vec<u8>]) -> Result<(), TestCaseError> {
        for key in keys {
            prop_assert_eq!(bounds.child_of(key), child_of(bounds, key), "{:?}", key);
        }
        Ok(())
    }

    proptest! {
        #[test]
        fn every_key_goes_where_comparing_with_all_sends_it(
            firsts in prop::collection::btree_set(key(), 2..20),
            more in prop::collection::btree_set(key(), 0..6),
            keys in prop::collection::vec(key(), 1..30),
            (gone, split) in (1_usize..20, 1_usize..20),
        ) {
            let mut bounds = Bounds::<Current>::new(firsts.into_iter().map(Bytes::from).collect());
            check(&bounds, &keys)?;
            for first in more {
                let at = bounds.firsts.partition_point(|other| **other < *first);
                if at > 0 && bounds.firsts.get(at).is_none_or(|other| **other != *first) {
                    bounds.insert(at, first.into());
                }
            }
            check(&bounds, &keys)?;
            bounds.remove(gone.min(bounds.firsts.len() - 1));
            check(&bounds, &keys)?;
            let upper = bounds.split_off(split.min(bounds.firsts.len()));
            check(&bounds, &keys)?;
            check(&upper, &keys)?;
            bounds.absorb(upper);
            check(&bounds, &keys)?;
        }

        #[test]
        fn versions_of_one_key_are_told_apart(
            firsts in prop::collection::btree_set((key(), 1_i64..4, 0_u32..2), 2..20),
            keys in prop::collection::vec((key(), 0_i64..5, 0_u32..3), 1..30),
        ) {
            let firsts = firsts.into_iter().map(|(key, revision, sub)| (Bytes::from(key), revision, sub)).collect();
            let bounds = Bounds::<Past>::new(firsts);
            for (key, revision, sub) in &keys {
                let key = (&**key, *revision, *sub);
                prop_assert_eq!(bounds.child_of(key), child_of(&bounds, key));
            }
        }
    }
}

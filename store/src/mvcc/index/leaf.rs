//! Key search within a leaf.
//!
//! An item points to a record, and that to its key: each step of a binary search waits for memory twice, which was a fifth of what
//! a put costs a member. So items carry a hash of their key, as in the FPTree (Oukid et al., SIGMOD 2016). It only says where to look
//! first; keys decide.

use std::cmp::Ordering;

use super::Item;

/// The same for equal bytes, and hardly ever for others.
pub(crate) fn fingerprint(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}

/// Where the item with this key is.
pub(super) fn find<T: Item>(items: &[T], key: T::Key<'_>) -> Option<usize> {
    match last_alike(items, key) {
        None if T::HAS_BYTES => None,
        guess => search_from(items, key, guess).ok(),
    }
}

/// Where it is, or else where it belongs.
pub(super) fn search<T: Item>(items: &[T], key: T::Key<'_>) -> Result<usize, usize> {
    search_from(items, key, last_alike(items, key))
}

/// The last item that seems to have the bytes of this key.
pub(super) fn last_alike<T: Item>(items: &[T], key: T::Key<'_>) -> Option<usize> {
    let wanted = T::HAS_BYTES.then(|| fingerprint(T::bytes(&key)))?;
    items.iter().rposition(|item| item.fingerprint() == wanted)
}

fn search_from<T: Item>(items: &[T], key: T::Key<'_>, guess: Option<usize>) -> Result<usize, usize> {
    match guess.map(|at| (at, items[at].compare(key))) {
        Some((at, Ordering::Equal)) => Ok(at),
        // A newer version of a key comes after the last one: what follows that has another fingerprint, so another key.
        Some((at, Ordering::Less)) if T::HAS_BYTES && T::bytes(&items[at].key()) == T::bytes(&key) => Err(at + 1),
        // Compaction looks for the oldest version of a key.
        Some((at, Ordering::Greater))
            if let Some(first) = items.iter().position(|item| item.fingerprint() == items[at].fingerprint())
                && items[first].compare(key).is_eq() =>
        {
            Ok(first)
        }
        _ => items.binary_search_by(|item| item.compare(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::session::Session;

    #[test]
    fn a_wrong_guess_changes_nothing() {
        let ids = [1, 3, 5, 7];
        let items = ids.map(|id| Session { id, floor: 0, used: 0 });
        for (key, guess) in (0..9).flat_map(|key| (0..4).map(move |guess| (key, guess))) {
            assert_eq!(search_from(&items, key, Some(guess)), ids.binary_search(&key));
        }
    }
}

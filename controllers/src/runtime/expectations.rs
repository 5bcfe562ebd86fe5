//! Expectations: a key is not reconciled again until the cache shows its writes.
//!
//! A cache lags behind writes, so an early reconcile would create the same pod twice. Each write records an
//! expectation, and the key waits until all are met or have expired.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Key, Resource};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::framework::Item;
use crate::framework::caches::Caches;

/// A watch that lags by more than this is broken, and acting late is better than never.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What the cache has to show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) resource: Resource,
    pub(crate) key: Key,
    pub(crate) what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum What {
    /// This revision of the object, or that it is gone.
    Revision(i64),
    /// That this object is gone, or going.
    Deleted { uid: String },
}

#[derive(Default)]
pub(super) struct Expectations {
    open: Mutex<BTreeMap<Item, (Instant, Vec<Expected>)>>,
    swept: Mutex<Option<Instant>>,
}

impl Expectations {
    pub(super) fn add(&self, item: &Item, expected: Vec<Expected>) {
        if !expected.is_empty() {
            let (mut open, mut swept, now) = (self.open.lock(), self.swept.lock(), Instant::now());
            // Nobody asks again about a key whose object is gone.
            if swept.is_none_or(|swept| now >= swept + TIMEOUT) {
                open.retain(|_, (deadline, _)| now < *deadline + TIMEOUT);
                *swept = Some(now);
            }
            open.insert(item.clone(), (now + TIMEOUT, expected));
        }
    }

    /// Whether everything the key's last plan did is visible.
    pub(super) fn met(&self, item: &Item, caches: &Caches) -> bool {
        let mut open = self.open.lock();
        let Some((deadline, expected)) = open.get_mut(item) else { return true };
        expected.retain(|expected| !visible(expected, caches));
        let late = Instant::now() >= *deadline;
        if late && let Some(first) = expected.first() {
            let first = format!("{} {} {:?}", first.resource, first.key, first.what);
            tracing::warn!(missing = expected.len(), first, "own writes are still not visible");
        }
        let met = late || expected.is_empty();
        if met {
            open.remove(item);
        }
        met
    }
}

fn visible(expected: &Expected, caches: &Caches) -> bool {
    let cache = caches.of(&expected.resource);
    let entry = cache.get(&expected.key);
    match &expected.what {
        What::Revision(revision) => {
            entry.is_some_and(|entry| entry.object.revision() >= *revision) || cache.revision() >= *revision
        }
        What::Deleted { uid } => {
            entry.is_none_or(|entry| entry.object.header().deleting || *entry.object.header().uid != **uid)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::SourceEvent;
    use client::source::wire::stored_object;

    use super::*;
    use crate::framework::caches::resources::CONFIG_MAPS;

    fn see(caches: &Caches, name: &str, revision: i64) {
        let text =
            format!(r#"{{"metadata":{{"name":"{name}","namespace":"a","uid":"u","resourceVersion":"{revision}"}}}}"#);
        caches.of(&CONFIG_MAPS).apply(SourceEvent::Applied(Arc::new(stored_object(&text).unwrap())));
    }

    #[tokio::test]
    async fn a_key_waits_until_its_writes_are_visible() {
        let caches = Caches::new();
        let item = Item::new(CONFIG_MAPS, Key::new("a", "x"));
        let expectations = Expectations::default();
        assert!(expectations.met(&item, &caches));
        let expected = |what| Expected { resource: CONFIG_MAPS, key: Key::new("a", "x"), what };
        expectations.add(&item, vec![expected(What::Revision(7))]);
        see(&caches, "x", 6);
        assert!(!expectations.met(&item, &caches));
        see(&caches, "x", 7);
        assert!(expectations.met(&item, &caches));
        expectations.add(&item, vec![expected(What::Deleted { uid: "u".into() })]);
        assert!(!expectations.met(&item, &caches));
        expectations.add(&item, vec![expected(What::Deleted { uid: "another".into() })]);
        assert!(expectations.met(&item, &caches));
    }

    #[tokio::test(start_paused = true)]
    async fn keys_that_are_never_reconciled_again_are_forgotten() {
        let expectations = Expectations::default();
        for number in 0..100 {
            let (resource, key) = (Resource::new("", "v1", "pods"), Key::new("a", number.to_string()));
            expectations.add(
                &Item::new(resource.clone(), key.clone()),
                vec![Expected { resource, key, what: What::Revision(1) }],
            );
            tokio::time::advance(TIMEOUT).await;
        }
        assert_eq!(expectations.open.lock().len(), 2);
    }
}

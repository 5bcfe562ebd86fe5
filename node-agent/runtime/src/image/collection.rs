//! Removes unused images: all of them, the replaced ones, or those that have been unused for the longest.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use super::{Error, Images, Inner, blocking, demo, index::Entry, is_built_in, unfinished};

/// An image that was asked for so recently is not collected, as its container may not be there yet.
const ASKED_RECENTLY: Duration = Duration::from_secs(120);

/// When each image, by id, was needed since the agent started.
#[derive(Debug, Default)]
pub(super) struct Uses {
    /// When a container last asked for it.
    asked: HashMap<String, Instant>,
    /// When a collection last found that it had to stay.
    needed: HashMap<String, Instant>,
}

impl Uses {
    pub(super) fn ask(&mut self, id: &str) {
        self.asked.insert(id.to_owned(), Instant::now());
        self.needed.insert(id.to_owned(), Instant::now());
    }
}

impl Images {
    /// Removes images that are not in use, by id or by `repository@digest`, and what only they needed. Returns the
    /// bytes freed.
    pub async fn collect(&self, in_use: &HashSet<String>) -> Result<u64, Error> {
        self.collect_except(in_use, demo::is_demo, "all unused images are to go").await
    }

    /// As [`Images::collect`], but only images whose reference went to another image. Archives that found no room are
    /// tried again afterwards.
    pub async fn collect_replaced(&self, in_use: &HashSet<String>) -> Result<u64, Error> {
        self.inner.importer.retry();
        self.collect_except(in_use, |_| true, "its name stands for another image").await
    }

    /// Gives up the images whose last attempt has ended at least `idle` ago; otherwise they stay for a day. Returns the
    /// bytes of their downloads. Their unpacked layers go with the next collection.
    pub async fn discard_unfinished(&self, idle: Duration) -> Result<u64, Error> {
        let store = Arc::clone(&self.inner.store);
        blocking(move || store.discard_unfinished(idle)).await
    }

    /// Removes unused images one by one, the longest unused first, until `is_enough`. An image that came to this node less than
    /// `min_age` ago stays, and so does an import whose archive is gone, since nothing could bring it back. Returns the bytes freed.
    pub async fn collect_oldest(
        &self,
        in_use: &HashSet<String>,
        min_age: Duration,
        is_enough: impl Fn() -> bool + Send + 'static,
    ) -> Result<u64, Error> {
        let inner = Arc::clone(&self.inner);
        let in_use = in_use.clone();
        blocking(move || {
            let mut freed = 0;
            for id in inner.oldest_first(min_age) {
                if is_enough() {
                    break;
                }
                let stays = |reference: Option<&str>, entry: &Entry| {
                    reference.is_some_and(demo::is_demo) || entry.id.to_string() != id
                };
                freed += inner.collect(&in_use, stays, "the disk is nearly full")?;
            }
            Ok(freed)
        })
        .await
    }

    async fn collect_except(
        &self,
        in_use: &HashSet<String>,
        stays: fn(&str) -> bool,
        why: &'static str,
    ) -> Result<u64, Error> {
        let inner = Arc::clone(&self.inner);
        let in_use = in_use.clone();
        blocking(move || {
            inner.note_uses(&in_use);
            let discarded = inner.store.discard_unfinished(unfinished::KEPT)?;
            Ok(discarded + inner.collect(&in_use, |reference, _| reference.is_some_and(stays), why)?)
        })
        .await
    }
}

impl Inner {
    /// Records which images are in use now, and forgets those that are gone.
    fn note_uses(&self, in_use: &HashSet<String>) {
        let index = self.store.index();
        let present: HashSet<String> = index.entries().map(|entry| entry.id.to_string()).collect();
        let used = index.entries().filter(|entry| entry.is_known_as(|name| in_use.contains(name)));

        let mut uses = self.uses.lock();
        uses.asked.retain(|_, at| at.elapsed() < ASKED_RECENTLY);
        uses.needed.retain(|id, _| present.contains(id));
        uses.needed.extend(used.map(|entry| (entry.id.to_string(), Instant::now())));
    }

    /// The ids of the replaceable images that are at least `min_age` old, by their last use. Those without one come first, by their age.
    fn oldest_first(&self, min_age: Duration) -> Vec<String> {
        let needed = self.uses.lock().needed.clone();
        let index = self.store.index();
        let only_copies = index.images.iter().filter(|(name, _)| !is_built_in(name) && index.answer(name).is_withdrawn);
        let irreplaceable = BTreeSet::from_iter(only_copies.map(|(_, entry)| &entry.id));

        let mut order = BTreeSet::new();
        for entry in index.entries().filter(|entry| !irreplaceable.contains(&entry.id)) {
            let configuration = self.store.open_blob(&entry.id);
            let arrival = configuration.and_then(|file| file.metadata()?.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
            // An arrival in the future means that the clock was set back.
            if !arrival.elapsed().is_ok_and(|age| age < min_age) {
                let id = entry.id.to_string();
                order.insert((needed.get(&id).copied(), arrival, id));
            }
        }
        order.into_iter().map(|(_, _, id)| id).collect()
    }

    /// Removes the images that are neither in use, nor were just asked for, nor are kept by `stays`.
    fn collect(
        &self,
        in_use: &HashSet<String>,
        stays: impl Fn(Option<&str>, &Entry) -> bool,
        why: &str,
    ) -> Result<u64, Error> {
        let is_asked_for =
            |name: &str| self.uses.lock().asked.get(name).is_some_and(|at| at.elapsed() < ASKED_RECENTLY);
        let is_used = |name: &str| in_use.contains(name) || is_asked_for(name);
        self.store.collect(|reference, entry| {
            let is_kept = stays(reference, entry) || entry.is_known_as(is_used);
            if !is_kept {
                tracing::info!(image = reference, id = %entry.id, why, "removing an unused image");
            }
            is_kept
        })
    }
}

//! Notices a key that makes the same writes again and again, because a webhook or another controller undoes them.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use crate::framework::plan::Action;

/// After so many equal plans in a row, a key rests after each.
const REPEATS_MAX: u32 = 10;
/// It is short, since some keys work for the whole cluster.
const REST: Duration = Duration::from_secs(1);
/// Plans that are further apart are not in a row.
const GAP_MAX: Duration = Duration::from_secs(3);

/// The same number for the same write, at whichever revision. What cannot be undone has none.
pub(super) fn fingerprint(action: &Action) -> Option<u64> {
    let (key, body) = match action {
        Action::Create { body, .. } => (None, body),
        Action::Patch { key, patch: body, .. } | Action::Put { key, body, .. } => (Some(key), body),
        Action::Delete(_) | Action::DeleteAll { .. } | Action::Confirm(_) => return None,
    };

    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    for (name, value) in body.as_object()? {
        if let ("metadata", Value::Object(metadata)) = (name.as_str(), value) {
            let fields = metadata.iter().filter(|(name, _)| *name != "resourceVersion");
            fields.for_each(|field| field.hash(&mut hasher));
        } else {
            (name, value).hash(&mut hasher);
        }
    }
    Some(hasher.finish())
}

/// The latest writes of one key.
#[derive(Default)]
pub(super) struct Repeats {
    /// The sum of their fingerprints, and when they were made.
    latest: Option<(u64, Instant)>,
    count: u32,
}

impl Repeats {
    /// Notes the writes of a plan. Returns whether the key has just begun to rest.
    pub(super) fn record(&mut self, fingerprints: u64) -> bool {
        let is_repeat = !self.is_idle() && self.latest.is_some_and(|(latest, _)| latest == fingerprints);
        self.count = if is_repeat { self.count.saturating_add(1) } else { 0 };
        self.latest = Some((fingerprints, Instant::now()));
        self.count == REPEATS_MAX
    }

    /// For how long the key must still rest.
    pub(super) fn rest(&self) -> Option<Duration> {
        let (_, written_at) = self.latest.filter(|_| self.count >= REPEATS_MAX)?;
        REST.checked_sub(written_at.elapsed()).filter(|left| !left.is_zero())
    }

    /// Whether it can be forgotten.
    pub(super) fn is_idle(&self) -> bool {
        self.latest.is_none_or(|(_, written_at)| written_at.elapsed() > GAP_MAX)
    }
}

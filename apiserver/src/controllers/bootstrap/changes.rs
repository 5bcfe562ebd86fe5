//! Waits for a change of certain objects. The store indexes watches by key, so other writes wake nobody.

use std::time::Duration;

use futures_util::{StreamExt, stream::FuturesUnordered};
use store::{WatchRange, WatchStream};

use crate::server::Server;

/// Lets `kubectl replace --force` create its own object, and paces a contest with another controller.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Changes(Vec<WatchStream>);

impl Changes {
    /// Sees every change of these storage keys from now on.
    pub(super) fn of_keys(server: &Server, keys: impl Iterator<Item = String>) -> Self {
        let watch = |key: String| server.storage.store().watch(WatchRange { key: key.into(), ..WatchRange::default() });
        Self(keys.map(watch).collect())
    }

    /// Also sees the keys that begin with one of these.
    pub(super) fn and_prefixes(mut self, server: &Server, prefixes: impl Iterator<Item = String>) -> Self {
        self.0.extend(prefixes.map(|prefix| {
            let range_end = [prefix.as_bytes(), &[u8::MAX]].concat().into();
            server.storage.store().watch(WatchRange { key: prefix.into(), range_end, ..WatchRange::default() })
        }));
        self
    }

    /// Returns a moment after the first change. A watch that fails may have missed one, so that counts too.
    pub(super) async fn settled(mut self) {
        let mut waits: FuturesUnordered<_> = self.0.iter_mut().map(WatchStream::next).collect();
        if waits.next().await.is_none() {
            return std::future::pending().await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

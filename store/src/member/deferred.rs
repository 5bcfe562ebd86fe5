//! The part of [`Store`] for deferred puts (docs/decisions/0089).

use bytes::Bytes;
use proto::raftpb::DeferredPut;
use tokio::time::Instant;

use super::store::Store;
use crate::error::Error;

impl Store {
    /// Has the leader keep a new value of a key in memory, if the key still has this revision. It costs no log entry and no flush.
    ///
    /// Readers and watchers see the value once it is written: by [`Store::flush_deferred`], when no other has replaced it for ten
    /// seconds, and within a minute in any case. It is lost if the leader changes or the key is written before that; only its time
    /// survives, in [`Store::last_deferred`]. `false` means that the leader does not keep it, and the caller has to write it.
    pub async fn put_deferred(&self, key: Bytes, revision: i64, value: Bytes) -> Result<bool, Error> {
        self.inner.replica.check_sound()?;
        self.inner.replica.defer(DeferredPut { key, value, revision }).await
    }

    /// Has the leader write the deferred value of this key, or those of all keys. Without a leader there are none.
    pub async fn flush_deferred(&self, key: Option<&[u8]>) -> Result<(), Error> {
        self.inner.replica.flush_deferred(key.unwrap_or_default()).await
    }

    /// A time before which every acknowledged put of the key began, deferred or not and under any leader, given that the caller saw
    /// the stored value at `stored`. Only the leader knows better than the present.
    pub fn last_deferred(&self, key: &[u8], stored: Instant) -> Instant {
        self.inner.replica.last_deferred(key, stored)
    }
}

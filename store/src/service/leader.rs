//! etcd's `hasleader` option: ends a stream when the member has no leader.
//!
//! A client on a member that lost the others would wait for news that cannot come; told so, it turns to another member.
//! An election is no reason: it is over long before.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};
use tonic::{Status, metadata::MetadataMap};

use crate::{error::Error, member::store::Store};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Ends one stream when there is no leader, if its client has asked for that.
pub(super) struct LeaderRequired {
    store: Option<Store>,
    looks: Interval,
}

impl LeaderRequired {
    /// As the metadata of the stream have it.
    pub(super) fn new(store: &Store, metadata: &MetadataMap) -> Self {
        let asked = metadata.get("hasleader").is_some_and(|value| value == "true");
        let mut looks = tokio::time::interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { store: asked.then(|| store.clone()), looks }
    }

    /// Returns once there has been no leader for long. Nothing is forgotten when the call is given up and made again.
    pub(super) async fn lost(&mut self) -> Status {
        let Some(store) = &self.store else { return std::future::pending().await };
        loop {
            self.looks.tick().await;
            if store.inner.replica.lacks_leader() {
                return Error::NoLeader.into();
            }
        }
    }
}

//! The volumes that a pod may serve, when the machine shuts down: their data has to be written while that pod still runs.
//!
//! The records stay, so the volumes remain attached, and the next agent finds what it would find after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use futures_util::future::join_all;

use super::operations::Operations;
use super::{VolumeManager, source};

/// The longest that a shutdown waits for a set of volumes. Twice this is part of the time that the agent asks systemd for.
const LIMIT: Duration = Duration::from_secs(30);

impl VolumeManager {
    /// Ends all mounting. Returns the UIDs of the pods that have each volume which is not on the node's own disks, by staging directory.
    pub(crate) fn begin_shutdown(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.pods.borrow().values().for_each(|pod| pod.released.cancel());
        let records = self.operations.subscribe().borrow().clone();
        let served = records.into_iter().filter(|(_, record)| !source::is_local(&record.spec));
        served
            .map(|(staging, it)| (staging, it.publications.into_values().map(|it| it.pod_uid).collect()))
            .collect_map()
    }

    /// Tries once, for volumes whose pods have stopped.
    pub(crate) async fn flush_and_unmount(&self, stagings: &[String]) {
        flush_and_unmount(&self.operations, stagings, LIMIT).await;
    }
}

pub(super) async fn flush_and_unmount(operations: &Operations, stagings: &[String], limit: Duration) {
    let mut calls = Vec::new();
    for staging in stagings {
        calls.push(async move {
            let volume = operations.volume_name(staging);
            let work = async {
                // An unmount alone writes nothing while a container has a copy of the mount.
                if let Err(error) = operations.flush(staging, limit).await {
                    tracing::warn!(volume, %error, "cannot flush a volume: writes that were not synced may be lost");
                }
                operations.unmount_for_shutdown(staging).await
            };
            match tokio::time::timeout(limit, work).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(volume, %error, "cannot unmount a volume"),
                Err(_) => tracing::warn!(volume, "a volume does not respond: writes that were not synced may be lost"),
            }
        });
    }
    join_all(calls).await;
}

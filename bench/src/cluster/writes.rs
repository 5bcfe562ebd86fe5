//! The latencies of one client that creates ConfigMaps while a cluster does other work.

use std::{
    cell::Cell,
    cmp::Reverse,
    time::{Duration, Instant, SystemTime},
};

use anyhow::Result;
use http::Method;
use serde_json::json;
use tokio::{sync::watch, time::sleep};

use crate::{
    api::{COLLECTION, Endpoint},
    table::{millis, time_of_day},
};

/// Between a response and the next write.
const PAUSE: Duration = Duration::from_millis(20);

struct Write {
    began: SystemTime,
    latency: Duration,
    /// The Running pods when it began.
    pods: usize,
    failed: bool,
}

/// All writes of the client, the slowest first. There is at least one.
pub(super) struct Writes(Vec<Write>);

impl Writes {
    /// Writes for as long as `work` takes. The write that is under way at its end counts too.
    pub(super) async fn during(
        endpoint: &Endpoint,
        prefix: &str,
        running: &watch::Receiver<usize>,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Self> {
        let done = Cell::new(false);
        let work = async {
            work.await?;
            done.set(true);
            anyhow::Ok(())
        };
        let ((), mut writes) = tokio::try_join!(work, write_until(endpoint, prefix, running, &done))?;
        writes.sort_by_key(|write| Reverse(write.latency));
        Ok(Self(writes))
    }

    /// The percentiles and the failures.
    pub(super) fn summary(&self) -> String {
        let (count, failed) = (self.0.len(), self.0.iter().filter(|write| write.failed).count());
        let [p50, p99, worst] = [count / 2, count / 100, 0].map(|rank| millis(self.0[rank].latency));
        format!("p50 {p50}, p99 {p99}, worst {worst}; {failed} of {count} failed")
    }

    /// So many of the slowest, each with when it began.
    pub(super) fn slowest(&self, count: usize) -> Vec<String> {
        let describe = |write: &Write| {
            let (latency, began) = (millis(write.latency), time_of_day(write.began));
            let remark = if write.failed { "; it failed" } else { "" };
            format!("{latency}, from {began}, with {} pods Running{remark}", write.pods)
        };
        self.0.iter().take(count).map(describe).collect()
    }
}

async fn write_until(
    endpoint: &Endpoint,
    prefix: &str,
    running: &watch::Receiver<usize>,
    done: &Cell<bool>,
) -> Result<Vec<Write>> {
    let (mut connection, mut writes) = (endpoint.connect().await?, Vec::new());
    loop {
        let metadata = json!({"name": format!("{prefix}-{}", writes.len())});
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string();
        let pods = *running.borrow();
        let (began, sent) = (SystemTime::now(), Instant::now());
        let failed = connection.ask(Method::POST, COLLECTION, body.into()).await.is_err();
        writes.push(Write { began, latency: sent.elapsed(), pods, failed });
        if done.get() {
            return Ok(writes);
        }
        if failed {
            connection = endpoint.connect().await?;
        }
        sleep(PAUSE).await;
    }
}

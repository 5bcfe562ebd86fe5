//! What a cluster costs while nothing happens but Lease renewals.
//!
//! Nothing here may read or watch Leases: a reader can make the masters store renewals that otherwise stay in memory.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use proto::etcdserverpb::{StatusRequest, maintenance_client::MaintenanceClient};
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::{
    SETTLING,
    masters::Masters,
    processes::processor_time,
    server::{Members as _, leader},
};

/// The cost of a cluster at rest.
pub(super) struct Rest {
    /// The cores that each master uses.
    masters: Vec<f64>,
    /// The index of the leader among them.
    leader: usize,
    simulator: f64,
    entries_per_second: f64,
    revisions_per_second: f64,
}

impl Rest {
    /// Lets earlier work end, and then measures for `duration`.
    pub(super) async fn measure(masters: &Masters, simulator: &[i32], duration: Duration) -> Result<Self> {
        sleep(SETTLING).await;
        let leader = leader(masters).await?;
        let mut client = MaintenanceClient::new(masters.access().stream_channel(&masters.urls()[leader])?);
        let pids = masters.pids();
        let used = || -> Vec<Duration> { pids.iter().map(|pid| processor_time(&[*pid])).collect() };

        let first = position(&mut client).await?;
        let (start, masters_before, simulator_before) = (Instant::now(), used(), processor_time(simulator));
        sleep(duration).await;
        let (elapsed, masters_after, simulator_after) = (start.elapsed(), used(), processor_time(simulator));
        let last = position(&mut client).await?;

        let cores = |before: Duration, after: Duration| after.saturating_sub(before).div_duration_f64(elapsed);
        Ok(Self {
            masters: masters_before
                .into_iter()
                .zip(masters_after)
                .map(|(before, after)| cores(before, after))
                .collect(),
            leader,
            simulator: cores(simulator_before, simulator_after),
            entries_per_second: last.0.saturating_sub(first.0) as f64 / elapsed.as_secs_f64(),
            revisions_per_second: (last.1 - first.1) as f64 / elapsed.as_secs_f64(),
        })
    }

    /// Gives its rows to `report`; `when` begins their names.
    pub(super) fn report(&self, when: &str, report: &mut dyn FnMut(&str, String)) {
        let of_master = |(index, cores): (usize, &f64)| {
            format!("m{} {cores:.2}{}", index + 1, if index == self.leader { " as the leader" } else { "" })
        };
        let each: Vec<String> = self.masters.iter().enumerate().map(of_master).collect();
        let all: f64 = self.masters.iter().sum();
        report(&format!("{when}: cores of all masters"), format!("{all:.2} ({})", each.join(", ")));
        report(&format!("{when}: cores of the simulator"), format!("{:.2}", self.simulator));
        let rates = format!("{:.1}/s, {:.1}/s", self.entries_per_second, self.revisions_per_second);
        report(&format!("{when}: log entries, revisions"), rates);
    }
}

/// The index of the last committed log entry, and the revision.
async fn position(client: &mut MaintenanceClient<Channel>) -> Result<(u64, i64)> {
    let status = client.status(StatusRequest {}).await?.into_inner();
    Ok((status.raft_index, status.header.context("a status without a header")?.revision))
}

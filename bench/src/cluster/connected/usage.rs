//! Measures the CPU time and memory of the masters, the agent and the simulator during one step.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result};
use test_cluster::Cluster;
use tokio::time::{Instant, sleep};

use super::Report;
use crate::{
    processes::{peak_mebibytes, processor_time},
    test_clusters::master_pids,
};

/// One round of Lease renewals.
const GLANCE: Duration = Duration::from_secs(3);
/// Written to `/proc/PID/clear_refs`, it resets the peak of the resident memory.
const RESET_PEAK: &str = "5";

/// A measurement in progress.
pub(super) struct Meter {
    start: Instant,
    processes: Vec<Process>,
}

struct Process {
    name: String,
    is_master: bool,
    pid: i32,
    /// While the meter runs, its CPU time at the start. Afterwards, the CPU time that it has used since.
    time: Duration,
    peak_mebibytes: f64,
}

/// What the processes have used.
pub(super) struct Usage {
    elapsed: Duration,
    processes: Vec<Process>,
}

impl Meter {
    pub(super) fn start(cluster: &Cluster, simulator: Option<i32>) -> Result<Self> {
        let process = |name: &str, is_master, pid| {
            fs::write(format!("/proc/{pid}/clear_refs"), RESET_PEAK).with_context(|| format!("{name} has ended"))?;
            anyhow::Ok(Process {
                name: name.to_owned(),
                is_master,
                pid,
                time: processor_time(&[pid]),
                peak_mebibytes: 0.0,
            })
        };

        let mut processes = Vec::new();
        for (name, _) in cluster.masters() {
            processes.push(process(&name, true, cluster.pid(&name, "server").as_raw())?);
        }
        processes.push(process("the agent", false, cluster.pid("w1", "agent").as_raw())?);
        if let Some(pid) = simulator {
            processes.push(process("the simulator", false, pid)?);
        }
        Ok(Self { start: Instant::now(), processes })
    }

    pub(super) fn stop(mut self) -> Result<Usage> {
        for process in &mut self.processes {
            process.time = processor_time(&[process.pid]).saturating_sub(process.time);
            process.peak_mebibytes =
                peak_mebibytes(process.pid).with_context(|| format!("{} has ended", process.name))?;
        }
        Ok(Usage { elapsed: self.start.elapsed(), processes: self.processes })
    }
}

impl Usage {
    /// The cores that all masters have used together.
    pub(super) fn cores(&self) -> f64 {
        let masters = self.processes.iter().filter(|process| process.is_master);
        masters.map(|process| process.time).sum::<Duration>().div_duration_f64(self.elapsed)
    }

    /// Gives its rows to `report`; `when` begins their names.
    pub(super) fn report(&self, when: &str, report: Report<'_>) {
        let cores = self.each(|process| format!("{:.3}", process.time.div_duration_f64(self.elapsed)));
        report(&format!("{when}: cores"), format!("all masters {:.3}; {cores}", self.cores()));
        report(&format!("{when}: peak memory"), self.each(|process| format!("{:.0} MiB", process.peak_mebibytes)));
    }

    /// The same, and the masters' CPU time beyond what they would have used at rest.
    pub(super) fn report_beyond(&self, rest: &Self, when: &str, report: Report<'_>) {
        let elapsed = self.elapsed.as_secs_f64();
        let beyond = (self.cores() - rest.cores()) * elapsed;
        report(
            &format!("{when}: the masters' CPU time beyond that at rest"),
            format!("{beyond:.1} s within {elapsed:.0} s"),
        );
        self.report(when, report);
    }

    fn each(&self, figure: impl Fn(&Process) -> String) -> String {
        let cells: Vec<String> = self.processes.iter().map(|it| format!("{} {}", it.name, figure(it))).collect();
        cells.join(", ")
    }
}

/// The cores that all masters use in the next seconds. Unlike a [`Meter`], it leaves the peaks of their memory alone.
pub(super) async fn cores_now(cluster: &Cluster) -> f64 {
    let pids = master_pids(cluster);
    let before = processor_time(&pids);
    sleep(GLANCE).await;
    processor_time(&pids).saturating_sub(before).div_duration_f64(GLANCE)
}

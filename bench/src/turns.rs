//! Compares two builds in alternating time slices, to resolve differences of a few per cent.
//!
//! Separate runs on a shared machine differ by about 20%. Interference lasts for seconds, so it affects both builds
//! equally when they alternate several times a second. Deferred work (checkpoints) runs in both builds' slices, so it
//! shows in CPU time but not in throughput.

use std::time::{Duration, Instant};

use anyhow::Result;
use tonic::transport::Channel;

use super::{processes, table};
use crate::load::{self, Load};

/// Long enough for a thousand clients to be answered several times.
const TURN: Duration = Duration::from_millis(200);

/// The table's head.
pub const HEAD: &str = "| load | this build | the other | this / the other |\n|---|---|---|---|";

/// The running masters of one build.
pub struct Build {
    /// Connections to them.
    pub channels: Vec<Channel>,
    /// Their processes.
    pub pids: Vec<i32>,
}

/// All turns of one build.
#[derive(Clone, Copy, Default)]
struct Sum {
    answers: u64,
    elapsed: Duration,
    processor_time: Duration,
}

impl Sum {
    fn rate(self) -> f64 {
        self.answers as f64 / self.elapsed.as_secs_f64()
    }

    fn cell(self) -> String {
        format!("{:.0}/s, {}", self.rate(), table::micros(self.processor_time.div_f64(self.answers as f64)))
    }
}

/// Puts each build under the load for its duration in all, and returns the table's row.
///
/// # Errors
/// When no request of a turn succeeds.
pub async fn compare(name: &str, load: Load, builds: [Build; 2]) -> Result<String> {
    let turn = async |build: usize, duration: Duration, round: u64| {
        let figures = load::run_round(Load { duration, ..load }, &builds[build].channels, round).await?;
        anyhow::Ok(figures.count)
    };
    alternate(name, load.duration, [builds[0].pids.as_slice(), builds[1].pids.as_slice()], turn).await
}

/// The same for any load. `turn` gets the index of the build, the length of the turn and the round, and counts the responses.
///
/// # Errors
/// When a turn fails.
pub async fn alternate(
    name: &str,
    duration: Duration,
    pids: [&[i32]; 2],
    mut turn: impl AsyncFnMut(usize, Duration, u64) -> Result<u64>,
) -> Result<String> {
    let used = || pids.map(processes::processor_time);
    let (mut sums, before) = ([Sum::default(); 2], used());
    let mut round = 0;
    while round == 0 || sums[0].elapsed < duration {
        for (build, sum) in sums.iter_mut().enumerate() {
            let start = Instant::now();
            sum.answers += turn(build, TURN, round).await?;
            sum.elapsed += start.elapsed();
        }
        round += 1;
    }
    for ((sum, after), before) in sums.iter_mut().zip(used()).zip(before) {
        sum.processor_time = after.saturating_sub(before);
    }
    let [this, other] = sums;
    Ok(format!("| {name} | {} | {} | {:.2} |", this.cell(), other.cell(), this.rate() / other.rate()))
}

//! The table of overloads: how another namespace fared, and how much memory each master took.

use std::time::Duration;

use super::{quantile, shown};
use crate::oracles::evidence::{API_WRITER, Evidence};

/// The heading and the rows; nothing for a run without overloads.
pub(super) fn table(evidence: &Evidence) -> Vec<Vec<String>> {
    let Some((first, _)) = evidence.overloads().next() else { return Vec::new() };
    let heading = ["overload", "p99 of other writes", "slowest rollout", "deleted in"].map(str::to_owned);
    let mut table = vec![heading.into_iter().chain(first.hosts.iter().map(|host| format!("peak of {host}"))).collect()];
    for (one, seen) in evidence.overloads() {
        let writers = evidence.writers.iter().filter(|writer| writer.name == API_WRITER);
        let writes = writers.flat_map(|writer| &writer.history.acknowledged);
        let during = writes.filter(|write| write.ended >= one.began && write.began <= seen.ended);
        let mut latencies: Vec<Duration> = during.map(|write| write.ended - write.began).collect();
        latencies.sort_unstable();
        let p99 = (!latencies.is_empty()).then(|| quantile(&latencies, 0.99));
        // An error sorts after every duration.
        let rollout = seen.rollouts.iter().max().and_then(|slowest| slowest.clone().ok());
        let times = [p99, rollout, seen.removal.clone().ok()].map(|time| time.map_or("never".into(), shown));
        let peak = |host| seen.peak_bytes.get(host).map_or("-".into(), |bytes| format!("{} MiB", bytes >> 20));
        let cells = [one.planned.fault.name.to_owned()].into_iter().chain(times);
        table.push(cells.chain(first.hosts.iter().map(peak)).collect());
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::with_overload;

    #[test]
    fn only_the_writes_during_the_overload_count() {
        let mut evidence = with_overload();
        evidence.writers[1].history.acknowledged[90].ended += Duration::from_secs(9);
        assert_eq!(table(&evidence)[0][4..], ["peak of m1", "peak of m2", "peak of m3"]);
        let row = ["overload-rewrite", "0.40 s", "2.00 s", "1.00 s", "300 MiB", "200 MiB", "100 MiB"];
        assert_eq!(table(&evidence)[1], row);
        evidence.injected[0].overloaded.as_mut().unwrap().rollouts.insert(0, Err("stalled".into()));
        assert_eq!(table(&evidence)[1][2], "never");
    }
}

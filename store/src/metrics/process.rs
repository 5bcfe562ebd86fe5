//! The standard process metrics, read from `/proc` at scrape time.

use std::{fmt, fs};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};

/// Ticks in a second, as `/proc` counts them on every architecture Linux runs on today.
const TICKS: f64 = 100.0;
const PAGE: f64 = 4096.0;

/// Gauges of the process; what cannot be read is left out.
#[derive(Debug)]
pub(super) struct Process;

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stat = fs::read_to_string("/proc/self/stat").ok().and_then(|stat| Usage::parse(&stat));
        let boot = fs::read_to_string("/proc/stat").unwrap_or_default();
        let boot = boot.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse::<f64>().ok());
        let open = fs::read_dir("/proc/self/fd").ok().and_then(|open| u32::try_from(open.count()).ok());
        let stat = stat.as_ref();
        for (name, help, value) in [
            ("process_cpu_seconds_total", "CPU time of the process in seconds", stat.map(|stat| stat.ticks / TICKS)),
            ("process_resident_memory_bytes", "Resident memory in bytes", stat.map(|stat| stat.pages * PAGE)),
            ("process_virtual_memory_bytes", "Virtual memory in bytes", stat.map(|stat| stat.bytes)),
            (
                "process_start_time_seconds",
                "Start time of the process, in seconds since 1970",
                stat.zip(boot).map(|(stat, boot)| (boot + stat.started / TICKS).floor()),
            ),
            ("process_open_fds", "Open file descriptors", open.map(f64::from)),
        ] {
            if let Some(value) = value {
                let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                ConstGauge::new(value).encode(metric)?;
            }
        }
        Ok(())
    }
}

/// What `/proc/self/stat` says.
#[derive(Debug, PartialEq)]
struct Usage {
    ticks: f64,
    started: f64,
    bytes: f64,
    pages: f64,
}

impl Usage {
    /// The name of the process, in parentheses, may hold anything: the numbers stand behind the last one.
    fn parse(stat: &str) -> Option<Self> {
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let number = |at: usize| fields.get(at)?.parse::<f64>().ok();
        Some(Self { ticks: number(11)? + number(12)?, started: number(19)?, bytes: number(20)?, pages: number(21)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stand_behind_the_name() {
        let stat =
            "7 (a b) c) S 1 7 7 0 -1 4194560 900 0 1 0 150 50 0 0 20 0 9 0 12345 2048000 300 18446744073709551615";
        let usage = Usage { ticks: 200.0, started: 12345.0, bytes: 2_048_000.0, pages: 300.0 };
        assert_eq!(Usage::parse(stat), Some(usage));
        assert_eq!(Usage::parse("nothing"), None);
    }
}

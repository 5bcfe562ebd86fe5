//! Computes pressure conditions and exceeded eviction thresholds from the available resources. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use linux::capacity::Amounts;
use tokio::time::Instant;

/// Something that the node can run out of, in the order in which shortages are relieved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signal {
    Memory,
    /// What is left under the memory limit of the pods' parent cgroup.
    PodsMemory,
    Disk,
    Inodes,
    Pids,
}

/// A pressure condition of the Node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    Memory,
    Disk,
    Pid,
}

pub(crate) type Pressures = BTreeSet<Pressure>;

impl Pressure {
    /// The condition's type.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Pid => "PIDPressure",
        }
    }

    /// The reason of the Event when the condition becomes `holds`.
    pub(super) fn event_reason(self, holds: bool) -> &'static str {
        match (self, holds) {
            (Self::Memory, true) => "NodeHasInsufficientMemory",
            (Self::Memory, false) => "NodeHasSufficientMemory",
            (Self::Disk, true) => "NodeHasDiskPressure",
            (Self::Disk, false) => "NodeHasNoDiskPressure",
            (Self::Pid, true) => "NodeHasInsufficientPID",
            (Self::Pid, false) => "NodeHasSufficientPID",
        }
    }
}

impl Signal {
    pub(super) fn pressure(self) -> Pressure {
        match self {
            Self::Memory | Self::PodsMemory => Pressure::Memory,
            Self::Disk | Self::Inodes => Pressure::Disk,
            Self::Pids => Pressure::Pid,
        }
    }

    /// The kubelet's name for it.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::PodsMemory => "allocatableMemory.available",
            Self::Disk => "nodefs.available",
            Self::Inodes => "nodefs.inodesFree",
            Self::Pids => "pid.available",
        }
    }

    /// The resource's name in requests and messages.
    pub(super) fn resource(self) -> &'static str {
        match self {
            Self::Memory | Self::PodsMemory => "memory",
            Self::Disk => "ephemeral-storage",
            Self::Inodes => "inodes",
            Self::Pids => "pids",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Amount {
    Absolute(i64),
    Share { millionths: i64, at_most: i64 },
}

impl Amount {
    pub(super) fn of(self, capacity: i64) -> i64 {
        match self {
            Self::Absolute(amount) => amount,
            Self::Share { millionths, at_most } => {
                let share = i128::from(capacity) * i128::from(millionths) / 1_000_000;
                i64::try_from(share).unwrap_or(i64::MAX).min(at_most)
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Threshold {
    pub(super) signal: Signal,
    /// It is met when less than this is available.
    pub(super) amount: Amount,
    /// How long a soft threshold must be met before pods are evicted; `None` for a hard one.
    pub(super) grace: Option<Duration>,
    /// Once met, it stays so until this much more is available.
    pub(super) minimum_reclaim: Amount,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Level {
    pub(super) available: i64,
    pub(super) capacity: i64,
}

pub(super) type Levels = BTreeMap<Signal, Level>;

/// The node's levels. What could not be read, or is not counted by the file system, has none.
pub(super) fn levels(amounts: &Amounts) -> Levels {
    let all = [
        (Signal::Memory, amounts.memory_available, amounts.memory),
        (Signal::Disk, amounts.storage_available, amounts.storage),
        (Signal::Inodes, amounts.inodes_free, amounts.inodes),
        (Signal::Pids, amounts.processes_max - amounts.processes, amounts.processes_max),
    ];
    let known = all.into_iter().filter(|(_, _, capacity)| *capacity > 0);
    known.map(|(signal, available, capacity)| (signal, Level { available, capacity })).collect_map()
}

/// A threshold that calls for an eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shortage {
    pub(super) signal: Signal,
    pub(super) is_soft: bool,
    pub(super) threshold: i64,
    pub(super) available: i64,
}

/// Remembers since when thresholds are met.
pub(super) struct Monitor {
    thresholds: Vec<(Threshold, Option<Instant>)>,
    transition_period: Duration,
    last_met: BTreeMap<Pressure, Instant>,
}

impl Monitor {
    pub(super) fn new(thresholds: &[Threshold], transition_period: Duration) -> Self {
        let thresholds = thresholds.iter().map(|threshold| (*threshold, None)).collect();
        Self { thresholds, transition_period, last_met: BTreeMap::new() }
    }

    /// Takes in one observation. Returns the node's conditions and the most urgent shortage.
    pub(super) fn observe(&mut self, levels: &Levels, now: Instant) -> (Pressures, Option<Shortage>) {
        self.last_met.retain(|_, met| now.duration_since(*met) < self.transition_period);
        let mut shortages = Vec::new();
        for (threshold, since) in &mut self.thresholds {
            let Some(&Level { available, capacity }) = levels.get(&threshold.signal) else { continue };
            let amount = threshold.amount.of(capacity);
            let margin = if since.is_some() { threshold.minimum_reclaim.of(capacity) } else { 0 };
            if available.max(0) >= amount.saturating_add(margin) {
                *since = None;
                continue;
            }
            self.last_met.insert(threshold.signal.pressure(), now);
            if now.duration_since(*since.get_or_insert(now)) >= threshold.grace.unwrap_or_default() {
                let is_soft = threshold.grace.is_some();
                shortages.push(Shortage { signal: threshold.signal, is_soft, threshold: amount, available });
            }
        }
        let most_urgent = shortages.into_iter().min_by_key(|shortage| (shortage.signal, shortage.is_soft));
        (self.last_met.keys().copied().collect(), most_urgent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::eviction::settings::tests::parse;

    /// Each step: seconds since the start, available memory, whether there is pressure, and whether an eviction is soft.
    fn check(flags: &str, steps: &[(u64, i64, bool, Option<bool>)]) {
        let settings = parse(flags).unwrap();
        let mut monitor = Monitor::new(&settings.thresholds, settings.transition_period);
        let start = Instant::now();
        for &(seconds, available, pressure, is_soft) in steps {
            let levels = Levels::from([(Signal::Memory, Level { available, capacity: 1000 })]);
            let (pressures, shortage) = monitor.observe(&levels, start + Duration::from_secs(seconds));
            let seen = (pressures.contains(&Pressure::Memory), shortage.map(|shortage| shortage.is_soft));
            assert_eq!(seen, (pressure, is_soft), "after {seconds} s");
        }
    }

    #[test]
    fn a_condition_outlasts_its_threshold_by_the_transition_period() {
        let steps =
            [(0, 100, false, None), (10, 99, true, Some(false)), (309, 500, true, None), (310, 500, false, None)];
        check("--eviction-hard=memory.available<10%", &steps);
    }

    #[test]
    fn a_soft_threshold_must_be_met_without_a_break() {
        let flags = "--eviction-hard=memory.available<50 --eviction-soft=memory.available<200 \
                     --eviction-soft-grace-period=memory.available=30s --eviction-pressure-transition-period=0";
        let steps = [
            (0, 150, true, None),
            (20, 250, false, None),
            (30, 150, true, None),
            (60, 150, true, Some(true)),
            (70, 40, true, Some(false)),
        ];
        check(flags, &steps);
    }

    #[test]
    fn eviction_goes_on_until_the_minimum_is_reclaimed() {
        let flags = "--eviction-hard=memory.available<100 --eviction-minimum-reclaim=memory.available=50";
        let steps =
            [(0, 120, false, None), (1, 90, true, Some(false)), (2, 120, true, Some(false)), (3, 150, true, None)];
        check(flags, &steps);
    }

    #[test]
    fn memory_is_relieved_first_and_what_is_not_counted_is_not_short() {
        let settings = parse("").unwrap();
        let amounts = Amounts { memory: 1 << 30, storage: 1 << 30, ..Amounts::default() };
        let mut monitor = Monitor::new(&settings.thresholds, settings.transition_period);
        let (pressures, shortage) = monitor.observe(&levels(&amounts), Instant::now());
        assert_eq!(pressures, Pressures::from([Pressure::Memory, Pressure::Disk]));
        assert_eq!(shortage.unwrap().signal, Signal::Memory);
    }
}

//! The protection flags, parsed and checked.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::{duration, quantity::Quantity};

use super::pressure::{Amount, Signal, Threshold};
use crate::base::options::EvictionOptions;

/// The kubelet's defaults with two changes: a large disk with gigabytes free is not short of space, and process ids
/// have a threshold too.
const DEFAULT_HARD: [(Signal, Amount); 4] = [
    (Signal::Memory, Amount::Absolute(100 << 20)),
    (Signal::Disk, Amount::Share { millionths: 100_000, at_most: 5 << 30 }),
    (Signal::Inodes, Amount::Share { millionths: 50_000, at_most: i64::MAX }),
    (Signal::Pids, Amount::Share { millionths: 100_000, at_most: i64::MAX }),
];

#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) thresholds: Vec<Threshold>,
    /// For soft evictions; `None` leaves pods their own.
    pub(super) max_pod_grace: Option<Duration>,
    pub(super) transition_period: Duration,
    pub(super) reserved: Reserved,
    /// The least and the most for a master. `reserved` includes the most.
    pub(super) master_memory: (i64, i64),
    pub(super) pod_max_pids: Option<u64>,
}

/// What is withheld from pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Reserved {
    pub(super) milli_cpu: i64,
    pub(super) memory: i64,
    pub(super) storage: i64,
    pub(super) pids: i64,
}

impl Settings {
    /// A master is one of the processes of `--kube-reserved`, so that is at least `for_master`. The error names the flag to correct.
    pub(super) fn parse(options: &EvictionOptions, for_master: Reserved) -> Result<Self, String> {
        let mut reserved = Reserved::default();
        reserved.add(options.kube_reserved.as_deref()).map_err(in_flag("kube-reserved"))?;
        reserved.milli_cpu = reserved.milli_cpu.max(for_master.milli_cpu);
        let master_memory = (reserved.memory, reserved.memory.max(for_master.memory));
        reserved.memory = master_memory.1;
        reserved.storage = reserved.storage.max(for_master.storage);
        reserved.add(options.system_reserved.as_deref()).map_err(in_flag("system-reserved"))?;
        let mut thresholds = thresholds(options)?;
        if reserved.memory > 0 {
            // Pods can then run out of their share while the node still has memory.
            let of_node = thresholds.iter().filter(|threshold| threshold.signal == Signal::Memory);
            let of_pods =
                Vec::from_iter(of_node.map(|threshold| Threshold { signal: Signal::PodsMemory, ..*threshold }));
            thresholds.extend(of_pods);
        }
        Ok(Self {
            thresholds,
            max_pod_grace: u64::try_from(options.eviction_max_pod_grace_period).ok().map(Duration::from_secs),
            transition_period: duration::parse(&options.eviction_pressure_transition_period)
                .map_err(in_flag("eviction-pressure-transition-period"))?,
            reserved,
            master_memory,
            pod_max_pids: u64::try_from(options.pod_max_pids).ok().filter(|pids| *pids > 0),
        })
    }

    /// What the hard thresholds keep free of `capacity`.
    pub(super) fn kept_free(&self, signal: Signal, capacity: i64) -> i64 {
        let hard = self.thresholds.iter().filter(|threshold| threshold.signal == signal && threshold.grace.is_none());
        hard.map(|threshold| threshold.amount.of(capacity)).max().unwrap_or(0)
    }
}

impl Reserved {
    fn add(&mut self, list: Option<&str>) -> Result<(), String> {
        for (name, text) in pairs(list, '=')? {
            let amount = quantity(text)?;
            let (sum, value) = match name {
                "cpu" => (&mut self.milli_cpu, amount.milli_value()),
                "memory" => (&mut self.memory, amount.value()),
                "ephemeral-storage" => (&mut self.storage, amount.value()),
                "pid" => (&mut self.pids, amount.value()),
                _ => return Err(format!("cannot reserve {name:?}: use cpu, memory, ephemeral-storage or pid")),
            };
            *sum = sum.saturating_add(value);
        }
        Ok(())
    }
}

fn thresholds(options: &EvictionOptions) -> Result<Vec<Threshold>, String> {
    let hard = match options.eviction_hard.as_deref() {
        Some(list) => by_signal(Some(list), '<', limit).map_err(in_flag("eviction-hard"))?,
        None => DEFAULT_HARD.to_vec(),
    };
    let soft = by_signal(options.eviction_soft.as_deref(), '<', limit).map_err(in_flag("eviction-soft"))?;
    let graces = by_signal(options.eviction_soft_grace_period.as_deref(), '=', duration::parse);
    let graces = BTreeMap::from_iter(graces.map_err(in_flag("eviction-soft-grace-period"))?);
    let reclaims = by_signal(options.eviction_minimum_reclaim.as_deref(), '=', amount);
    let reclaims = BTreeMap::from_iter(reclaims.map_err(in_flag("eviction-minimum-reclaim"))?);
    let threshold = |(signal, amount), grace| {
        let minimum_reclaim = reclaims.get(&signal).copied().unwrap_or(Amount::Absolute(0));
        Threshold { signal, amount, grace, minimum_reclaim }
    };
    let mut all = Vec::from_iter(hard.into_iter().map(|pair| threshold(pair, None)));
    for pair in soft {
        let missing = "--eviction-soft: each signal needs a period in --eviction-soft-grace-period";
        all.push(threshold(pair, Some(*graces.get(&pair.0).ok_or(missing)?)));
    }
    Ok(all)
}

fn in_flag(flag: &str) -> impl FnOnce(String) -> String {
    move |error| format!("--{flag}: {error}")
}

fn pairs(list: Option<&str>, separator: char) -> Result<Vec<(&str, &str)>, String> {
    let items = list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty());
    items
        .map(|item| {
            let pair = item.split_once(separator).map(|(name, value)| (name.trim(), value.trim()));
            pair.ok_or_else(|| format!("{item:?} is not of the form NAME{separator}VALUE"))
        })
        .collect()
}

fn by_signal<T>(
    list: Option<&str>,
    separator: char,
    value: fn(&str) -> Result<T, String>,
) -> Result<Vec<(Signal, T)>, String> {
    pairs(list, separator)?.into_iter().map(|(name, text)| Ok((signal(name)?, value(text)?))).collect()
}

/// Images, containers and volumes share the file system of the agent's directory.
fn signal(name: &str) -> Result<Signal, String> {
    match name {
        "memory.available" => Ok(Signal::Memory),
        "nodefs.available" | "imagefs.available" | "containerfs.available" => Ok(Signal::Disk),
        "nodefs.inodesFree" | "imagefs.inodesFree" | "containerfs.inodesFree" => Ok(Signal::Inodes),
        "pid.available" => Ok(Signal::Pids),
        _ => Err(format!(
            "unknown signal {name:?}: use memory.available, nodefs.available, nodefs.inodesFree, imagefs.available, \
             imagefs.inodesFree or pid.available"
        )),
    }
}

/// As in the kubelet, 100% turns a threshold off, like 0%.
fn limit(text: &str) -> Result<Amount, String> {
    amount(if text == "100%" { "0%" } else { text })
}

fn amount(text: &str) -> Result<Amount, String> {
    let Some(percent) = text.strip_suffix('%') else { return Ok(Amount::Absolute(quantity(text)?.value())) };
    match quantity(percent).map(|percent| percent.milli_value()) {
        Ok(milli @ ..=100_000) => Ok(Amount::Share { millionths: milli * 10, at_most: i64::MAX }),
        _ => Err(format!("{text:?} is not a percentage between 0% and 100%")),
    }
}

fn quantity(text: &str) -> Result<Quantity, String> {
    let quantity = text.parse::<Quantity>().ok().filter(|quantity| quantity.sign() >= 0);
    quantity.ok_or_else(|| format!("{text:?} is not a quantity of zero or more, such as 500m or 100Mi"))
}

#[cfg(test)]
pub(super) mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    pub(in crate::node::eviction) fn parse(flags: &str) -> Result<Settings, String> {
        Settings::parse(&options(flags), Reserved::default())
    }

    pub(in crate::node::eviction) fn options(flags: &str) -> EvictionOptions {
        let command = EvictionOptions::augment_args(clap::Command::new("agent").no_binary_name(true));
        let matches = command.try_get_matches_from(flags.split_whitespace()).unwrap();
        EvictionOptions::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn the_default_disk_threshold_is_capped() {
        let settings = parse("").unwrap();
        assert_eq!(settings.kept_free(Signal::Disk, 20 << 30), 2 << 30);
        assert_eq!(settings.kept_free(Signal::Disk, 1000 << 30), 5 << 30);
        assert_eq!(settings.kept_free(Signal::Memory, 8 << 30), 100 << 20);
    }

    #[test]
    fn flags_replace_the_defaults_and_reservations_add_up() {
        let settings = parse(
            "--eviction-hard=imagefs.available<7.5%,pid.available<100% --eviction-soft=memory.available<1Gi \
             --eviction-soft-grace-period=memory.available=1m30s --kube-reserved=cpu=100m,memory=1Gi \
             --system-reserved=cpu=1,pid=500 --pod-max-pids 64",
        )
        .unwrap();
        let kept = [Signal::Disk, Signal::Memory, Signal::Pids].map(|signal| settings.kept_free(signal, 1000));
        assert_eq!(kept, [75, 0, 0]);
        let soft = Vec::from_iter(settings.thresholds.iter().filter_map(|t| Some((t.signal, t.grace?.as_secs()))));
        assert_eq!(soft, [(Signal::Memory, 90), (Signal::PodsMemory, 90)]);
        assert_eq!(settings.reserved, Reserved { milli_cpu: 1100, memory: 1 << 30, storage: 0, pids: 500 });
        assert_eq!(settings.pod_max_pids, Some(64));
        assert!(parse("--eviction-hard=").unwrap().thresholds.is_empty());
    }

    #[test]
    fn errors_name_the_flag() {
        for flag in [
            "--eviction-hard=memory.available>1Gi",
            "--eviction-hard=memory.free<1Gi",
            "--eviction-hard=memory.available<101%",
            "--eviction-hard=memory.available<-1",
            "--eviction-soft=memory.available<1Gi",
            "--eviction-soft-grace-period=memory.available=soon",
            "--eviction-minimum-reclaim=memory.available",
            "--eviction-pressure-transition-period=-1s",
            "--kube-reserved=gpu=1",
            "--system-reserved=memory=lots",
        ] {
            let error = parse(flag).unwrap_err();
            assert!(error.starts_with(flag.split('=').next().unwrap()), "{flag}: {error}");
        }
    }
}

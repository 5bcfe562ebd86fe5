//! One step of a scenario: a fault, its victim and its time. A file and the command line share these types.

use std::{num::NonZeroUsize, time::Duration};

use anyhow::{Context as _, Result, ensure};
use apimachinery::selector::LabelSelector;
use clap::Args;
use kontiki_access::cluster::{Cluster, Host};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{
    Action, BY_VICTIM, Fault, Target,
    clock::Moved,
    cuts::Direction,
    delay,
    pods::{PodFault, network, stress},
    schedule::Planned,
    zones,
};
use crate::fields::{self, duration, optional_duration};

/// The longest time that a scenario may name.
pub(crate) const DURATION_MAX: Duration = Duration::from_hours(24 * 30);

/// A longer delay would be a partition.
const DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    pub(crate) fault: &'static Fault,
    /// Without one, the fault chooses by its own rule.
    pub(crate) victim: Option<Victim>,
    #[serde(default, rename = "for", with = "optional_duration")]
    pub(crate) lasts: Option<Duration>,
    /// The pause before it: since the previous round was healed, or with `beside`, since the previous step was due.
    #[serde(default, with = "duration")]
    pub(crate) after: Duration,
    #[serde(default)]
    pub(crate) beside: bool,
    /// Chooses among several possible victims. By default it comes from the run's seed.
    pub(crate) pick: Option<u64>,
    #[serde(default, deserialize_with = "fields::or_default")]
    pub(crate) with: Options,
}

/// A host, a zone, or pods. A fault of a host hits the hosts of the pods.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Victim {
    pub(crate) host: Option<String>,
    pub(crate) zone: Option<String>,
    /// Each as `NAME` or `NAMESPACE/NAME`.
    pub(crate) pods: Vec<String>,
    #[serde(deserialize_with = "fields::selector")]
    pub(crate) labels: Option<String>,
    /// It prints a host, or the names or addresses of pods.
    pub(crate) command: Option<String>,
    pub(crate) namespaces: Vec<String>,
    pub(crate) count: Option<NonZeroUsize>,
}

/// What only some faults take.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Options {
    /// For links: the pods at the other end, written like a victim [default: everything]
    #[arg(long)]
    pub(crate) peers: Option<Victim>,
    /// For links: the direction, seen from the victim [default: out for a delay, else both]
    #[arg(long)]
    pub(crate) direction: Option<Direction>,
    /// For pod-loss: the share of packets to drop
    #[arg(long)]
    pub(crate) percent: Option<f64>,
    /// For delay, zone-delay and pod-delay: how long each packet is held
    #[arg(long, value_parser = kontiki_host::flags::duration)]
    #[serde(with = "optional_duration")]
    pub(crate) delay: Option<Duration>,
    /// With a delay: how much shorter or longer it may be for a packet [default: 0s]
    #[arg(long, value_parser = apimachinery::duration::parse)]
    #[serde(with = "optional_duration")]
    pub(crate) jitter: Option<Duration>,
    /// For pod-stress: how many threads compute
    #[arg(long)]
    pub(crate) cpu: Option<u16>,
    /// With --cpu: the percentage of the time in which each computes [default: 100]
    #[arg(long)]
    pub(crate) load: Option<u8>,
    /// For pod-stress: how much memory is taken, like 256Mi, or 80% of the container's limit
    #[arg(long)]
    pub(crate) memory: Option<String>,
    /// With --memory: the OOM score adjustment of the process that takes it; -1000 makes the kernel kill the application instead
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) oom_score_adj: Option<i16>,
    /// For pod-stress: how many threads write and flush a file of 16 MiB in the container
    #[arg(long)]
    pub(crate) disk: Option<u16>,
    /// For pod-slow: the bandwidth, like 1mbit
    #[arg(long)]
    pub(crate) rate: Option<String>,
    /// For pod-slow: a queue in the words of tc, like 'netem delay 50ms loss 5%'
    #[arg(long)]
    pub(crate) qdisc: Option<String>,
    /// For dns-error: the full names that fail, with ? for a letter and * at the end [default: all]
    #[arg(long, value_delimiter = ',')]
    pub(crate) patterns: Vec<String>,
    /// For container-kill, pod-failure, pod-pause and pod-stress: the containers [default: all, and the first for pod-stress]
    #[arg(long, value_delimiter = ',')]
    pub(crate) containers: Vec<String>,
    /// For pod-kill: the seconds between SIGTERM and SIGKILL [default: 0]
    #[arg(long)]
    pub(crate) grace_period: Option<u32>,
}

impl Step {
    /// If the victim is a zone, a fault of a host stands for its counterpart.
    pub(crate) fn new(fault: &'static Fault, victim: Option<Victim>, lasts: Option<Duration>) -> Self {
        let names_zone = victim.as_ref().is_some_and(|victim| victim.zone.is_some());
        let fault = zones::counterpart(fault).filter(|_| names_zone).unwrap_or(fault);
        Self { fault, victim, lasts, after: Duration::ZERO, beside: false, pick: None, with: Options::default() }
    }

    pub(crate) fn planned(&self) -> Planned {
        let usual = self.fault.lasts + Duration::from_secs(self.with.grace_period.unwrap_or(0).into());
        let (lasts, pick) = (self.lasts.unwrap_or(usual), self.pick.unwrap_or_default());
        Planned { at: self.after, fault: self.fault, lasts, pick, beside: self.beside }
    }

    /// Refuses, by field, what this fault does not take and what the cluster or the kernel lacks.
    pub(crate) fn check(&self, cluster: Option<&Cluster>) -> Result<()> {
        let Fault { name, action, target, .. } = *self.fault;
        ensure!(self.planned().lasts.max(self.after) <= DURATION_MAX, "for, after: give at most 720h");
        self.with.check(self.fault)?;
        let Some(victim) = &self.victim else {
            ensure!(
                !BY_VICTIM.contains(self.fault),
                "victim: {name} needs one, in a scenario or `kontiki chaos inject`"
            );
            return Ok(());
        };
        victim.check(self.fault.of_pods().is_some()).context("victim")?;
        if let Some(zone) = &victim.zone {
            ensure!(
                target == Target::Zone,
                "victim: {name} cannot hit a zone: use zone-cut, zone-delay or zone-power-off"
            );
            return cluster.map_or(Ok(()), |cluster| zones::hosts(cluster, zone).map(drop)).context("victim");
        }
        ensure!(target != Target::Zone, "victim: {name} hits a zone, so give one; on the command line, like zone/a");

        let hits_one = matches!(target, Target::Master | Target::EachMaster | Target::Worker)
            || matches!(action, Action::Clock(Moved::Jumps) | Action::LimitMemory | Action::SlowDisk(_));
        ensure!(hits_one || self.fault.of_pods().is_some(), "victim: {name} chooses its own, so leave this out");
        let needs_master = matches!(action, Action::Cut(_) | Action::SlowDisk(_));
        ensure!(!needs_master || victim.host.is_some(), "victim: {name} hits a master, so give a host");
        let Some((host, cluster)) = victim.host.as_deref().zip(cluster) else { return Ok(()) };
        let fits = |host: &Host| (host.master || !needs_master) && (host.worker || target != Target::Worker);
        let roles = ["leader", "follower"].into_iter().filter(|_| cluster.masters().all(fits));
        let known = Vec::from_iter(cluster.hosts.iter().filter(|it| fits(it)).map(|it| it.name.as_str()).chain(roles));
        ensure!(known.contains(&host), "victim: {name} cannot hit {host}: name one of {}", known.join(", "));
        Ok(())
    }
}

impl Victim {
    /// Whether it names a host or a zone, and no pods.
    pub(crate) fn is_of_hosts(&self) -> bool {
        self.host.is_some() || self.zone.is_some()
    }

    fn check(&self, needs_pods: bool) -> Result<()> {
        let ways = [
            self.host.is_some(),
            self.zone.is_some(),
            !self.pods.is_empty(),
            self.labels.is_some(),
            self.command.is_some(),
        ];
        ensure!(ways.into_iter().filter(|way| *way).count() == 1, "give one of host, zone, pods, labels and command");
        let is_of_pods = needs_pods || self.count.is_some() || !self.namespaces.is_empty();
        ensure!(
            !self.is_of_hosts() || !is_of_pods,
            "name pods instead of a host or zone; on the command line, like pod/web"
        );
        self.selector().map(drop)
    }

    pub(crate) fn selector(&self) -> Result<LabelSelector> {
        LabelSelector::parse(self.labels.as_deref().unwrap_or_default()).context("labels")
    }
}

/// The command line's form: `HOST`, `zone/NAME`, `pod/NAME`, `pod/KEY=VALUE` for one pod, or `pods/SELECTOR` for all.
impl From<&str> for Victim {
    fn from(text: &str) -> Self {
        match text.split_once('/') {
            Some(("zone", name)) => Self { zone: Some(name.into()), ..Self::default() },
            Some(("pod", name)) if !name.contains('=') => Self { pods: vec![name.into()], ..Self::default() },
            Some(("pod", labels)) => {
                Self { labels: Some(labels.into()), count: NonZeroUsize::new(1), ..Self::default() }
            }
            Some(("pods", labels)) if !labels.is_empty() => Self { labels: Some(labels.into()), ..Self::default() },
            _ => Self { host: Some(text.into()), ..Self::default() },
        }
    }
}

impl Options {
    /// The queue of a fault of links, in the words of tc.
    pub(crate) fn queue(&self) -> Option<String> {
        let jitter = self.jitter.unwrap_or_default().as_micros();
        let delay = self.delay.map(|delay| format!("netem delay {}us {jitter}us", delay.as_micros()));
        let rate = self.rate.as_ref().map(|rate| format!("tbf rate {rate} burst 8kb latency 300ms"));
        self.qdisc.clone().or(delay).or(rate)
    }

    /// A delay in both directions would add twice its time to a round trip.
    pub(crate) fn direction(&self) -> Direction {
        self.direction.unwrap_or(if self.delay.is_some() { Direction::Out } else { Direction::Both })
    }

    fn check(&self, fault: &Fault) -> Result<()> {
        use PodFault::{Crash, Delay, Delete, DnsError, Failure, Loss, Partition, Pause, Slow, Stress};
        let is = |kinds: &[PodFault]| fault.of_pods().is_some_and(|kind| kinds.contains(&kind));
        let delays_host = fault.action == Action::Delay;
        let delays = delays_host || is(&[Delay]);
        for (field, is_given, is_taken) in [
            ("peers", self.peers.is_some(), is(&[Partition, Loss, Slow, Delay])),
            ("direction", self.direction.is_some(), is(&[Partition, Loss, Slow]) || delays),
            ("percent", self.percent.is_some(), is(&[Loss])),
            ("delay", self.delay.is_some(), delays),
            ("jitter", self.jitter.is_some(), delays),
            ("cpu", self.cpu.is_some(), is(&[Stress])),
            ("load", self.load.is_some(), self.cpu.is_some()),
            ("memory", self.memory.is_some(), is(&[Stress])),
            ("oomScoreAdj", self.oom_score_adj.is_some(), self.memory.is_some()),
            ("disk", self.disk.is_some(), is(&[Stress])),
            ("rate", self.rate.is_some(), is(&[Slow]) && self.qdisc.is_none()),
            ("qdisc", self.qdisc.is_some(), is(&[Slow])),
            ("patterns", !self.patterns.is_empty(), is(&[DnsError])),
            ("containers", !self.containers.is_empty(), is(&[Crash, Failure, Pause, Stress])),
            ("gracePeriod", self.grace_period.is_some(), is(&[Delete])),
        ] {
            ensure!(is_taken || !is_given, "{field}: {} would not use it, so leave it out", fault.name);
        }

        let is_share = self.percent.is_some_and(|percent| (0.01..=100.0).contains(&percent));
        ensure!(is_share || !is(&[Loss]), "percent: give a number from 0.01 to 100");
        let is_delay =
            self.delay.is_some_and(|delay| !delay.is_zero() && delay.max(self.jitter.unwrap_or_default()) <= DELAY_MAX);
        ensure!(is_delay || !delays, "delay: give a time like 50ms; it and the jitter may be at most 60s");
        ensure!(!delays_host || delay::is_available(), "this machine lacks {}", delay::NEEDS);
        if is(&[Stress]) {
            stress::check(self)?;
        }
        self.peers.iter().try_for_each(|peers| peers.check(true)).context("peers")?;
        self.patterns.iter().try_for_each(|pattern| network::question(pattern).map(drop)).context("patterns")?;
        if is(&[Slow, Delay]) { network::try_qdisc(self) } else { Ok(()) }
    }
}

/// Orders steps whose `after` counts from a common beginning, and gives each its own pause. Those that overlap share a round.
pub(crate) fn in_sequence(mut steps: Vec<Step>) -> Vec<Step> {
    steps.sort_by_key(|step| step.after);
    let (mut previous, mut end) = (Duration::ZERO, Duration::ZERO);
    for step in &mut steps {
        let Planned { at, lasts, fault, .. } = step.planned();
        step.beside = at < end;
        step.after = at - if step.beside { previous } else { end };
        (previous, end) = (at, end.max(at + fault.preparation() + lasts));
    }
    steps
}

impl Serialize for Fault {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.name.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for &'static Fault {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        super::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

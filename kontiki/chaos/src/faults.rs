//! The table of faults: each one's action, victim, duration and expected effect.
//!
//! Each fault names an observation that proves its effect, and a run fails if that is missing. The submodules implement
//! the faults, and [`injection`] combines them. A fault's undo action is data ([`record::Undo`]), recorded before the
//! injection.

use std::time::Duration;

use kontiki_access::cluster::Cluster;

use self::{
    cgroup::Short,
    clock::Moved,
    cuts::{Cut, Group},
    pods::PodFault,
};
use crate::usage::Usage;

pub(crate) mod cgroup;
pub(crate) mod clock;
pub(crate) mod cuts;
mod datagrams;
pub(crate) mod delay;
pub(crate) mod descriptors;
pub(crate) mod disasters;
pub(crate) mod drain;
pub(crate) mod filter;
pub(crate) mod flushes;
pub(crate) mod guard;
pub(crate) mod harmless;
pub(crate) mod injection;
pub(crate) mod link;
pub(crate) mod machines;
pub(crate) mod no_quorum;
pub(crate) mod overlap;
pub(crate) mod overload;
pub(crate) mod pods;
pub(crate) mod power;
pub(crate) mod process;
pub(crate) mod record;
pub(crate) mod schedule;
pub(crate) mod sick;
mod steering;
pub(crate) mod step;
pub(crate) mod traffic;
pub(crate) mod upgrade;
pub(crate) mod victims;
pub(crate) mod zones;

/// The environment variable by which the containers of a run are found on their hosts.
pub(crate) const POD_VARIABLE: &str = "KONTIKI_CHAOS";

/// A fault that can be named.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) name: &'static str,
    /// One line for `kontiki chaos list`.
    pub(crate) about: &'static str,
    pub(crate) target: Target,
    pub(crate) action: Action,
    /// How long it is left to work at most.
    pub(crate) lasts: Duration,
    /// Another master has to lead before it is healed, if it hits the leader.
    pub(crate) unseats: bool,
}

/// Which hosts a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The master that leads.
    Leader,
    /// A master that does not lead.
    Follower,
    /// Any master.
    Master,
    /// One master, and each time another until all were hit. Before a cut, clients and agents are made to prefer it.
    EachMaster,
    /// The leader, and as many others as make a majority of the voters.
    Majority,
    /// All masters.
    Masters,
    /// Any worker.
    Worker,
    /// The worker that holds the address of a way into the cluster.
    Holder(traffic::Entry),
    /// All workers that are not masters; in a cluster without such, the masters that run pods.
    Nodes,
    /// All hosts of one zone.
    Zone,
    /// All hosts at once.
    Every,
    /// All hosts, one after the other: masters, of them the leader last, then workers.
    Each,
}

/// What is done to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// SIGKILL; started again when healed.
    Kill,
    /// SIGTERM: it hands over and ends; started again when healed.
    Stop,
    /// Everything on it ends at once, as in a power cut; started again when healed.
    PowerOff,
    /// SIGSTOP, then SIGCONT.
    Pause,
    /// All its processes are paused, those of its pods too, and all its packets are dropped.
    Freeze,
    /// A firewall on it drops the probes that nodes send to each other.
    DropProbes,
    /// Its packets are dropped, in a direction, from and to some hosts.
    Filter(Lost),
    /// Its packets from or to one group are dropped.
    Cut(Cut),
    /// The network drops everything between it and the other hosts, their pods included.
    Isolate,
    /// All cores are saturated, and the network drops some packets between the hosts.
    Busy,
    /// Its network link is down.
    Unplug,
    /// Its network link goes down and up again and again.
    Flap,
    /// Its network link carries little, with queues before it.
    Slow,
    /// The packets of its network link arrive late.
    Delay,
    /// It is cordoned, and its pods are evicted; uncordoned when healed.
    Drain,
    /// It is asked to hand over.
    Transfer,
    /// It may open nothing more, and more and more connections wait at its ports.
    LimitDescriptors,
    /// It gets no more memory, so that the kernel ends it; started again when healed.
    LimitMemory,
    /// It gets this share of a core, in percent.
    LimitCpu(u32),
    /// Its disk carries so many writes a second.
    SlowDisk(u32),
    /// It is ended in order and started with another file.
    Upgrade,
    /// The clock of its processes is moved.
    Clock(Moved),
    /// The pods that serve the requests from outside are replaced by a rolling update.
    RollBackend,
    /// The Ingress for these requests is changed again and again.
    ChangeRoutes,
    /// SIGKILL, and a second fault on a worker before they are started again.
    NoQuorum(no_quorum::Second),
    /// A tenant asks for too much; its namespace is deleted when healed.
    Overload(overload::Load),
    /// Power cuts, with a change to the clocks or the disks.
    Disaster(disasters::Disaster),
    /// Something is done to pods, and nothing to their hosts.
    Pod(PodFault),
}

/// Which packets a host loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lost {
    /// All, both ways, with every other host.
    All,
    /// All, both ways, with every host that is not a victim too.
    BeyondVictims,
    /// All that it should receive; what it sends arrives.
    Incoming,
    /// All, both ways, with one other master only.
    WithOneMaster,
    /// Each one with this probability, in percent, both ways.
    Some(u8),
    /// The large ones, both ways, with every other host.
    Large,
    /// The large ones between the two victims.
    LargeOnPath,
}

impl Fault {
    /// Marks a fault after which another master must lead.
    const fn unseating(self) -> Self {
        Self { unseats: true, ..self }
    }

    /// How many masters a cluster needs so that this fault can be made.
    pub(crate) fn masters_min(&self) -> usize {
        match (self.target, self.action) {
            (Target::Masters | Target::Worker | Target::Holder(_) | Target::Nodes | Target::Every, _) => 1,
            _ => 3,
        }
    }

    /// Whether it hits workers.
    pub(crate) fn needs_worker(&self) -> bool {
        matches!(self.target, Target::Worker | Target::Holder(_))
    }

    /// Whether it needs a worker that is not a master.
    pub(crate) fn needs_node(&self) -> bool {
        self.cut().is_some_and(|cut| self.target == Target::Nodes || cut.from == Group::Nodes)
    }

    /// How long its preparation usually takes.
    pub(crate) fn preparation(&self) -> Duration {
        if self.target == Target::EachMaster && self.cut().is_some() { steering::USUAL } else { Duration::ZERO }
    }

    /// Whether it comes once, and shares the time that the run has left.
    pub(crate) fn fills_run(&self) -> bool {
        matches!(self.action, Action::Overload(_) | Action::Busy)
    }

    /// Whether no leader can be elected while it lasts: writes stand still, by design.
    pub(crate) fn stops_writes(&self) -> bool {
        matches!(self.target, Target::Majority | Target::Masters)
    }

    /// The program of a command line that it needs besides `ip`, and the package that has it.
    pub(crate) fn program(&self) -> Option<(&'static str, &'static str)> {
        match self.action {
            Action::Slow => Some(("tc", "iproute2")),
            Action::Filter(_)
            | Action::Cut(_)
            | Action::Isolate
            | Action::Busy
            | Action::Freeze
            | Action::DropProbes
            | Action::Pod(
                PodFault::Partition | PodFault::Loss | PodFault::Slow | PodFault::Delay | PodFault::DnsError,
            ) => Some(("nft", "nftables")),
            _ => None,
        }
    }

    /// What it does to pods, if it is a fault of pods.
    pub(crate) fn of_pods(&self) -> Option<PodFault> {
        if let Action::Pod(kind) = self.action { Some(kind) } else { None }
    }

    /// What the machine lacks for it, where the cluster is.
    pub(crate) fn machine_lacks(&self, cluster: &Cluster) -> Option<String> {
        let for_action = match self.action {
            Action::LimitMemory => cgroup::lacks(cluster, Short::Memory),
            Action::LimitCpu(_) => cgroup::lacks(cluster, Short::Cpu),
            Action::SlowDisk(_) => cgroup::lacks(cluster, Short::Disk),
            Action::NoQuorum(_) => no_quorum::lacks(cluster),
            Action::Delay => (!delay::is_available()).then(|| format!("it lacks {}", delay::NEEDS)),
            _ if self.is_of_traffic() => self.lacks_for_traffic(cluster),
            _ => None,
        };
        for_action.or_else(|| machines::lacks(cluster).filter(|_| self.is_of_machines()))
    }

    /// The role of the process that is hit on a host.
    pub(crate) fn role(&self, cluster: &Cluster, host: &str) -> &'static str {
        let is_agent = cluster.workers().any(|it| it.name == host && (self.needs_worker() || !it.master));
        if is_agent || self.hits_agent() { "agent" } else { "server" }
    }
}

const fn fault(name: &'static str, about: &'static str, target: Target, action: Action, lasts_ms: u64) -> Fault {
    Fault { name, about, target, action, lasts: Duration::from_millis(lasts_ms), unseats: false }
}

const fn of_pods(name: &'static str, about: &'static str, kind: PodFault, lasts_ms: u64) -> Fault {
    fault(name, about, Target::Nodes, Action::Pod(kind), lasts_ms)
}

/// The faults of `--faults all`, by name. The others of [`named`] are asked for separately.
#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("agent-kill", "kill -9 the agent of a worker; its pods must keep running", Target::Worker, Action::Kill, 2500),
    fault("agent-pause", "pause the agent of a worker briefly (SIGSTOP); its pods must keep running", Target::Worker, Action::Pause, 3000),
    fault("clock-jump", "set the clock of the leader ahead by up to an hour, then behind by as much", Target::Leader, Action::Clock(Moved::Jumps), 5000),
    fault("clock-jump-worker", "set the clock of a worker ahead by up to an hour, then behind by as much", Target::Worker, Action::Clock(Moved::Jumps), 10_000),
    fault("clock-skew", "skew the clocks of all hosts, by up to an hour between any two", Target::Every, Action::Clock(Moved::Apart), 6000),
    fault("clock-strobe", "move the clock of a master back and forth every half second", Target::Master, Action::Clock(Moved::Strobes), 4000),
    fault("flap", "take the network link of a master down and up every half second", Target::Master, Action::Flap, 4000),
    fault("kill-all", "kill -9 all masters at once, and restart them", Target::Masters, Action::Kill, 1000),
    fault("kill-follower", "kill -9 a follower", Target::Follower, Action::Kill, 2500),
    fault("kill-leader", "kill -9 the leader", Target::Leader, Action::Kill, 2500).unseating(),
    fault("kill-majority", "kill -9 the leader and as many others as make a majority", Target::Majority, Action::Kill, 1500),
    fault("limit-descriptors", "exhaust the file descriptors of a master briefly", Target::Master, Action::LimitDescriptors, 3000),
    fault("limit-memory", "limit the leader's memory, so that the kernel kills it (OOM)", Target::Leader, Action::LimitMemory, 2500).unseating(),
    fault("lossy-link", "drop one packet in five of a master, both ways", Target::Master, Action::Filter(Lost::Some(20)), 4000),
    fault("one-way", "drop all packets to the leader, but none from it", Target::Leader, Action::Filter(Lost::Incoming), 3000),
    fault("partial-partition", "partition the leader from one follower; the others reach both", Target::Leader, Action::Filter(Lost::WithOneMaster), 3000),
    fault("partition", "partition a follower from the network", Target::Follower, Action::Filter(Lost::All), 3000),
    fault("partition-leader", "partition the leader from the network", Target::Leader, Action::Filter(Lost::All), 3000).unseating(),
    fault("partition-worker", "partition a worker from the network briefly; its pods must keep running", Target::Worker, Action::Filter(Lost::All), 3000),
    fault("pause", "pause a master for longer than the leader lease (SIGSTOP)", Target::Master, Action::Pause, 3000),
    fault("pause-leader", "pause the leader for longer than its lease (SIGSTOP)", Target::Leader, Action::Pause, 3000).unseating(),
    fault("reboot-worker", "cut the power of a worker; it restarts, and its pods run again", Target::Worker, Action::PowerOff, 2500),
    fault("rolling-upgrade", "restart every process with another binary, one at a time, the leader after the other masters", Target::Each, Action::Upgrade, 5000).unseating(),
    fault("slow-disk", "limit the leader's disk to four writes a second", Target::Leader, Action::SlowDisk(4), 5000),
    fault("slow-link", "limit the link of a master to 1 Mbit/s, with up to 300 ms of queue", Target::Master, Action::Slow, 4000),
    fault("stop-leader", "shut the leader down gracefully (SIGTERM); it transfers leadership first", Target::Leader, Action::Stop, 2500).unseating(),
    fault("transfer-leader", "ask the leader to transfer leadership to another master", Target::Leader, Action::Transfer, 1000).unseating(),
];

/// The faults that hit only a victim that is named.
#[rustfmt::skip]
pub(crate) const BY_VICTIM: &[Fault] = &[
    of_pods("container-kill", "kill -9 the containers of pods; they restart in place", PodFault::Crash, 1000),
    fault("cut", "unplug a host from the network", Target::Master, Action::Unplug, 10_000),
    fault("delay", "delay the packets of a host", Target::Master, Action::Delay, 10_000),
    of_pods("dns-error", "turn the DNS responses to pods into SERVFAIL", PodFault::DnsError, 10_000),
    fault("drain", "cordon a node and evict its pods, within their disruption budgets", Target::Worker, Action::Drain, 10_000),
    fault("kill", "kill -9 a master's server or a worker's agent", Target::Master, Action::Kill, 10_000),
    of_pods("pod-delay", "delay the packets between pods and their peers", PodFault::Delay, 10_000),
    of_pods("pod-failure", "kill -9 the containers of pods whenever they start", PodFault::Failure, 10_000),
    of_pods("pod-kill", "delete pods", PodFault::Delete, 1000),
    of_pods("pod-loss", "drop a share of the packets between pods and their peers", PodFault::Loss, 10_000),
    of_pods("pod-partition", "drop all packets between pods and their peers", PodFault::Partition, 10_000),
    of_pods("pod-pause", "pause the containers of pods (SIGSTOP)", PodFault::Pause, 10_000),
    of_pods("pod-slow", "limit the bandwidth between pods and their peers", PodFault::Slow, 10_000),
    of_pods("pod-stress", "use up the CPU time, memory or disk writes of pods", PodFault::Stress, 10_000),
    fault("power-off", "cut the power of a host; its volumes lose what was not flushed", Target::Master, Action::PowerOff, 10_000),
    of_pods("rolling-restart", "restart the workloads of pods, as `kubectl rollout restart` does", PodFault::Restart, 1000),
    of_pods("volume-full", "fill the local volumes of pods", PodFault::VolumeFull, 10_000),
];

/// What a run injects when nothing else is said.
pub(crate) const DEFAULT: &str = "kill-leader,kill-follower,pause-leader,partition-leader,one-way,kill-all";

/// Every fault that can be named.
pub(crate) fn named() -> impl Iterator<Item = &'static Fault> {
    ALL.iter()
        .chain(machines::ALL)
        .chain([machines::BUSY])
        .chain(sick::ALL)
        .chain(harmless::ALL)
        .chain(disasters::ALL)
        .chain(cuts::ALL)
        .chain(traffic::ALL)
        .chain(no_quorum::ALL)
        .chain(overload::ALL)
        .chain(zones::ALL)
        .chain(BY_VICTIM)
}

/// What a shell offers for the argument of a subcommand that has this ID. The parser accepts more.
pub fn suggestions(argument: &str) -> Vec<&'static str> {
    let groups = [
        "all",
        cuts::GROUP,
        harmless::GROUP,
        machines::GROUP,
        no_quorum::GROUP,
        overload::GROUP,
        sick::GROUP,
        traffic::GROUP,
        zones::GROUP,
    ];
    match argument {
        "fault" => named().map(|fault| fault.name).collect(),
        "faults" => named().filter(|fault| !BY_VICTIM.contains(*fault)).map(|fault| fault.name).chain(groups).collect(),
        "victim" => vec!["leader", "follower", "m1", "m2", "m3", "w1", "w2", "w3"],
        _ => Vec::new(),
    }
}

/// The fault of this name.
pub(crate) fn find(name: &str) -> Option<&'static Fault> {
    named().find(|fault| fault.name == name)
}

/// The same for a name that a user has given.
pub(crate) fn parse(name: &str) -> Result<&'static Fault, Usage> {
    find(name).ok_or_else(|| {
        let meant = nearest(name).map_or_default(|near| format!(" did you mean {near}?"));
        Usage(format!("there is no fault {name:?}:{meant} `kontiki chaos list` shows all"))
    })
}

/// The name that was probably meant: the nearest by edits, if it is near.
pub(crate) fn nearest(name: &str) -> Option<&'static str> {
    let distance = |fault: &&Fault| strsim::levenshtein(name, fault.name);
    let nearest = named().min_by_key(distance)?;
    let part_of = !name.is_empty() && nearest.name.contains(name);
    (part_of || distance(&nearest) <= nearest.name.len() / 2).then_some(nearest.name)
}

/// The names of victims, or the first few of many.
pub(crate) fn abridged(names: &[String]) -> String {
    const SHOWN: usize = 5;
    match names.split_at_checked(SHOWN) {
        Some((first, rest)) if rest.len() > 1 => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// The index that a step's `pick` chooses among `count` candidates.
pub(crate) fn picked(pick: u64, count: usize) -> usize {
    usize::try_from(pick % count.max(1) as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_sorted_by_name_and_described_in_one_line() {
        assert!(ALL.windows(2).all(|pair| pair[0].name < pair[1].name));
        assert!(ALL.iter().all(|fault| !fault.about.contains('\n') && fault.about.len() <= 100));
        assert!(DEFAULT.split(',').all(|name| find(name).is_some()));
    }

    #[test]
    fn a_misspelt_name_is_answered_by_the_one_that_was_meant() {
        for (given, meant) in [
            ("kil-leader", Some("kill-leader")),
            ("kill_leader", Some("kill-leader")),
            ("partiton", Some("partition")),
            ("flaps", Some("flap")),
            ("meteorite-strike", None),
        ] {
            assert_eq!(nearest(given), meant, "{given}");
        }
    }
}

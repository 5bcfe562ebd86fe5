//! One injection of a fault: its victims, undo action, execution and evidence of effect.

use std::{path::PathBuf, process::Child, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::{cluster::Cluster, etcd::Access};
use kontiki_host::process::Process;
use kontiki_local_cluster::{down::found_on, power::RunDir};
use nix::sys::signal::Signal;
use proto::etcdserverpb::{MoveLeaderRequest, maintenance_client::MaintenanceClient};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep, timeout},
};

use super::{
    Action, Fault, Target,
    cgroup::{self, Short},
    clock::{self, Moved, Seen},
    datagrams::Flows,
    descriptors::{self, Crowd},
    disasters::{Disaster, Flip},
    filter::{self, Filter},
    flushes, harmless, link, machines, power, process,
    record::{self, Undo},
    steering,
};

/// A link that flaps is down for this long, and up for this long; other faults are looked after as often.
const TICK: Duration = Duration::from_millis(500);
/// How long a master may take to tell of its flushes.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// A fault and its victims.
pub(crate) struct Injection {
    pub(crate) fault: &'static Fault,
    pub(crate) hosts: Vec<String>,
    /// What a power cut does to the agent's directory `run`.
    pub(crate) run_dir: RunDir,
    processes: Vec<Process>,
    lasts: Duration,
    pick: u64,
    before: Before,
    /// Of a fault that is looked after: connections that wait, flushes that took long, and what time it was to whom.
    crowd: Crowd,
    long_flushes: u64,
    clocks: Seen,
    /// What undoes it, once it is made.
    undo: Vec<Undo>,
}

/// What was, before anything was changed.
#[derive(Default)]
struct Before {
    /// How often links had changed.
    link_changes: u64,
    /// How many descriptors each process might have.
    descriptors: Vec<u64>,
    /// The group that each process was in.
    groups: Vec<PathBuf>,
    /// How many flushes of the log had taken long.
    long_flushes: u64,
    /// The links that a filter will hit, and what they delivered.
    filter: Option<(Filter, Flows)>,
    /// A client that could not be made to prefer the victim of a cut.
    elsewhere: Option<String>,
    /// The bits that will be flipped.
    flips: Vec<Flip>,
}

impl Injection {
    /// Looks at the victims, and moves the clients to the master that a cut will hit. The fault is not made yet.
    pub(crate) async fn prepare(
        cluster: &Cluster,
        fault: &'static Fault,
        hosts: Vec<String>,
        lasts: Duration,
        pick: u64,
    ) -> Result<Self> {
        let running = hosts.iter().map(|host| process::of(cluster, host, fault.role(cluster, host)));
        let processes = match fault.action {
            Action::Filter(_) | Action::Cut(_) | Action::Unplug | Action::Flap | Action::Slow => Vec::new(),
            Action::Transfer | Action::Upgrade | Action::Clock(_) | Action::DropProbes => Vec::new(),
            Action::RollBackend | Action::ChangeRoutes | Action::Isolate | Action::Busy => Vec::new(),
            Action::PowerOff => running.flatten().collect(),
            Action::Freeze => hosts.iter().flat_map(|host| found_on(cluster, host)).collect(),
            _ => running.collect::<Result<_>>()?,
        };
        let mut this = Self {
            fault,
            hosts,
            run_dir: RunDir::Kept,
            processes,
            lasts,
            pick,
            before: Before::default(),
            crowd: Crowd::default(),
            long_flushes: 0,
            clocks: Seen::from_now(),
            undo: Vec::new(),
        };
        this.before = this.look(cluster).await?;
        Ok(this)
    }

    async fn look(&self, cluster: &Cluster) -> Result<Before> {
        let mut before = Before::default();
        let groups = |short| self.processes.iter().map(|process| cgroup::own(short, process)).collect::<Result<_>>();
        let unhealed = record::load(cluster)?;
        if let Some(filter) = Filter::of(cluster, self.fault.action, &self.hosts, self.pick, &unhealed) {
            let flows = block_in_place(|| Flows::open(cluster, &filter, !unhealed.is_empty()))?;
            before.filter = Some((filter, flows));
        }
        match self.fault.action {
            Action::Cut(_) => {
                if let (Target::EachMaster, [victim]) = (self.fault.target, self.hosts.as_slice()) {
                    before.elsewhere = steering::steer(cluster, cluster.host(victim)?).await?.err();
                }
            }
            Action::Unplug | Action::Flap => before.link_changes = self.sum(|host| link::changes(cluster, host))?,
            Action::LimitDescriptors => {
                before.descriptors = self.processes.iter().map(descriptors::limit).collect::<Result<_>>()?;
            }
            Action::Disaster(Disaster::BitFlip) => {
                let flips = self.hosts.iter().zip(0..).map(|(host, number)| Flip::choose(cluster, host, number));
                before.flips = flips.collect::<Result<_>>()?;
            }
            Action::LimitMemory => before.groups = groups(Short::Memory)?,
            Action::LimitCpu(_) => before.groups = groups(Short::Cpu)?,
            Action::SlowDisk(_) => {
                before.groups = groups(Short::Disk)?;
                before.long_flushes = self.long_flushes(cluster).await?;
            }
            _ => {}
        }
        Ok(before)
    }

    /// How to undo it.
    fn how_to_undo(&self, cluster: &Cluster) -> Vec<Undo> {
        let role = |host: &str| self.fault.role(cluster, host).to_owned();
        let hosts = |undo: fn(String) -> Undo| self.hosts.iter().cloned().map(undo).collect();
        let boots = self.hosts.iter().flat_map(|host| power::boot(cluster, host));
        let starts = self.hosts.iter().map(|host| Undo::Start(host.clone(), role(host)));
        let resumes = self.processes.iter().copied().map(Undo::Continue);
        match self.fault.action {
            Action::Kill | Action::NoQuorum(_) => starts.collect(),
            Action::PowerOff => boots.collect(),
            Action::Disaster(Disaster::BitFlip) => {
                self.flips().iter().cloned().map(Undo::FlipBack).chain(boots).collect()
            }
            Action::Disaster(Disaster::BootIn1970) => [hosts(Undo::SetClock), Vec::from_iter(boots)].concat(),
            Action::Disaster(Disaster::OldSnapshot) => [hosts(Undo::RemoveSnapshot), Vec::from_iter(boots)].concat(),
            Action::Stop => {
                let ending = self.hosts.iter().zip(&self.processes);
                ending.map(|(host, process)| Undo::Restart(host.clone(), role(host), *process)).collect()
            }
            Action::Pause => resumes.collect(),
            Action::Freeze => [Vec::from_iter(resumes), hosts(Undo::Unfilter)].concat(),
            Action::DropProbes => hosts(Undo::AllowProbes),
            Action::Filter(_) | Action::Cut(_) | Action::Isolate | Action::Busy => hosts(Undo::Unfilter),
            Action::Unplug | Action::Flap => hosts(Undo::PlugIn),
            Action::Slow => hosts(Undo::Unslow),
            Action::Clock(_) => hosts(Undo::SetClock),
            // These write down their own steps.
            Action::Pod(_) | Action::Upgrade | Action::Overload(_) | Action::Delay | Action::Drain => Vec::new(),
            Action::Transfer | Action::RollBackend | Action::ChangeRoutes => Vec::new(),
            Action::LimitDescriptors => {
                let limits = self.processes.iter().zip(&self.before.descriptors);
                limits.map(|(process, limit)| Undo::Descriptors(*process, *limit)).collect()
            }
            Action::LimitMemory => self.releases(Short::Memory).chain(starts).collect(),
            Action::LimitCpu(_) => self.releases(Short::Cpu).collect(),
            Action::SlowDisk(_) => self.releases(Short::Disk).collect(),
        }
    }

    pub(crate) fn flips(&self) -> &[Flip] {
        &self.before.flips
    }

    fn releases(&self, short: Short) -> impl Iterator<Item = Undo> {
        let groups = self.hosts.iter().zip(&self.before.groups);
        groups.map(move |(host, group)| Undo::Release(host.clone(), short, group.clone()))
    }

    /// Writes down how to undo it, then makes it.
    pub(crate) async fn inject(&mut self, cluster: &Cluster, access: &Access) -> Result<()> {
        self.undo = self.how_to_undo(cluster);
        record::add(cluster, &self.undo)?;
        match self.fault.action {
            Action::Kill | Action::NoQuorum(_) => self.signal_all(Signal::SIGKILL).await,
            Action::Stop => self.signal_all(Signal::SIGTERM).await,
            Action::PowerOff => self.power_off(cluster).await,
            Action::Pause => self.signal_all(Signal::SIGSTOP).await,
            Action::Freeze => {
                self.filter()?.0.add(cluster, self.lasts)?;
                // Some of them may have ended by themselves, so this does not wait for each to stop.
                self.processes.iter().try_for_each(|process| process.signal(Signal::SIGSTOP))
            }
            Action::DropProbes => {
                self.hosts.iter().try_for_each(|host| harmless::drop_probes(cluster, host, self.lasts))
            }
            Action::Filter(_) | Action::Cut(_) | Action::Isolate | Action::Busy => {
                self.filter()?.0.add(cluster, self.lasts)
            }
            Action::Unplug | Action::Flap => self.hosts.iter().try_for_each(|host| link::set(cluster, host, false)),
            Action::Slow => self.hosts.iter().try_for_each(|host| link::slow(cluster, host)),
            Action::Transfer => self.transfer(cluster, access).await,
            Action::LimitDescriptors => self.processes.iter().try_for_each(|process| {
                let open = descriptors::open(process)?.len();
                descriptors::set(process, u64::try_from(open)?)
            }),
            Action::LimitMemory => {
                self.confine(cluster, Short::Memory, cgroup::MEMORY_BYTES)?;
                self.all_end().await
            }
            Action::LimitCpu(percent) => self.confine(cluster, Short::Cpu, percent),
            Action::SlowDisk(writes) => self.confine(cluster, Short::Disk, writes),
            Action::Disaster(_) => self.flips().iter().try_for_each(Flip::make),
            Action::Clock(moved) => self.move_clocks(cluster, moved, 0),
            Action::Delay | Action::Drain => bail!("it needs a step"),
            Action::Upgrade | Action::RollBackend | Action::ChangeRoutes | Action::Pod(_) | Action::Overload(_) => {
                Ok(())
            }
        }
    }

    /// Undoes it, and gives the processes that were started for that.
    pub(crate) fn heal(&self, cluster: &Cluster) -> Result<Vec<Child>> {
        record::heal_one(cluster, &self.undo)
    }

    fn move_clocks(&self, cluster: &Cluster, moved: Moved, turn: u64) -> Result<()> {
        let mut hosts = self.hosts.iter().enumerate();
        hosts.try_for_each(|(at, host)| clock::set(cluster, host, clock::ahead(moved, at, turn, self.pick)))
    }

    fn confine(&self, cluster: &Cluster, short: Short, limit: u32) -> Result<()> {
        for (host, process) in self.hosts.iter().zip(&self.processes) {
            cgroup::confine(cluster, host, short, limit, process)?;
        }
        Ok(())
    }

    async fn all_end(&self) -> Result<()> {
        let all = self.processes.iter().map(process::ended);
        futures_util::future::try_join_all(all).await.map(drop)
    }

    async fn signal_all(&self, signal: Signal) -> Result<()> {
        let all = self.processes.iter().map(|process| process::signal(process, signal));
        futures_util::future::try_join_all(all).await.map(drop)
    }

    async fn power_off(&self, cluster: &Cluster) -> Result<()> {
        let all = self.hosts.iter().map(|host| power::cut(cluster, host, self.run_dir));
        futures_util::future::join_all(all).await.into_iter().collect()
    }

    async fn transfer(&self, cluster: &Cluster, access: &Access) -> Result<()> {
        let leader = self.hosts.first().context("there is no leader")?;
        let host =
            cluster.masters().find(|host| host.name == *leader).context("the leader is not a host of this cluster")?;
        let url = format!("https://{}:2379", host.address);
        let members = access.members(&url, true).await?;
        let mut others = Vec::new();
        for member in members.iter().filter(|member| member.name != *leader && !member.is_learner) {
            // An impaired master is not ready, and would get no votes.
            let is_ready = crate::api::is_ready(cluster, cluster.host(&member.name)?).await;
            others.extend(is_ready.then_some(member.id));
        }
        ensure!(!others.is_empty(), "no other master votes and is ready");

        let request = MoveLeaderRequest { target_id: others[super::picked(self.pick, others.len())] };
        MaintenanceClient::new(access.channel(&url)?).move_leader(request).await?;
        Ok(())
    }

    /// Lets it work until then, and looks after what has to be.
    pub(crate) async fn work(&mut self, cluster: &Cluster, kube: &kube::Client, until: Instant) -> Result<()> {
        let (mut up, began) = (false, Instant::now());
        let middle = began + until.saturating_duration_since(began) / 2;
        let mut turn = 0;
        let _load = (self.fault.action == Action::Busy).then(machines::saturate_cores);
        loop {
            match self.fault.action {
                Action::Flap => {
                    for host in &self.hosts {
                        link::set(cluster, host, up)?;
                    }
                    up = !up;
                }
                Action::LimitDescriptors => {
                    for (host, process) in self.hosts.iter().zip(&self.processes) {
                        self.crowd.press(process, cluster.host(host)?.address).await?;
                    }
                }
                Action::Clock(moved) => {
                    for host in &self.hosts {
                        self.clocks.look(cluster, kube, cluster.host(host)?).await;
                    }
                    let next = match moved {
                        Moved::Jumps => u64::from(Instant::now() >= middle),
                        Moved::Strobes => turn + 1,
                        Moved::Apart | Moved::HoursAhead(_) => 0,
                    };
                    if next != turn {
                        self.move_clocks(cluster, moved, next)?;
                        turn = next;
                    }
                }
                // A master whose disk stalls may have no time for this.
                Action::SlowDisk(_) => {
                    if let Ok(long) = self.long_flushes(cluster).await {
                        self.long_flushes = long.saturating_sub(self.before.long_flushes);
                    }
                }
                _ => {}
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            sleep(left.min(TICK)).await;
        }
    }

    async fn long_flushes(&self, cluster: &Cluster) -> Result<u64> {
        let mut all = 0;
        for host in &self.hosts {
            let flushes = timeout(METRICS_TIMEOUT, flushes::long(cluster, cluster.host(host)?)).await;
            all += flushes.with_context(|| format!("{host} serves no metrics"))??;
        }
        Ok(all)
    }

    /// What shows that it took effect; an error says why it did not. Looked at before it is healed.
    pub(crate) fn proof(&self, cluster: &Cluster) -> Result<String> {
        match self.fault.action {
            Action::Kill | Action::Stop | Action::NoQuorum(_) => {
                ensure!(self.processes.iter().all(|process| !process.is_alive()), "a process survived");
                Ok(format!("{} ended", listed(&self.processes)))
            }
            Action::PowerOff => {
                self.hosts.iter().try_for_each(|host| power::is_off(cluster, host))?;
                Ok(format!("{} and all pods beside it ended", listed(&self.processes)))
            }
            Action::Pause => {
                ensure!(self.processes.iter().all(process::is_stopped), "a process was not stopped");
                Ok(format!("{} was paused", listed(&self.processes)))
            }
            Action::Filter(_) | Action::Cut(_) | Action::Isolate | Action::Busy => self.proof_of_filter(cluster),
            Action::Freeze => {
                let still_run = |process: &Process| process.is_alive() && !process::is_stopped(process);
                ensure!(!self.processes.iter().any(still_run), "a process was not stopped");
                Ok(format!("all its processes were paused; {}", self.proof_of_filter(cluster)?))
            }
            Action::DropProbes => count("probes dropped", self.sum(|host| harmless::dropped_probes(cluster, host))?),
            Action::Slow => count("packets held back", self.sum(|host| link::held_back(cluster, host))?),
            Action::Unplug | Action::Flap => {
                let changes = self.sum(|host| link::changes(cluster, host))?;
                count("changes of the link", changes.saturating_sub(self.before.link_changes))
            }
            Action::Transfer => Ok("the leader agreed to transfer leadership".into()),
            Action::LimitDescriptors => {
                let proofs = self.processes.iter().map(|process| self.crowd.proof(process));
                Ok(proofs.collect::<Result<Vec<_>>>()?.join("; "))
            }
            Action::LimitMemory => {
                ensure!(self.processes.iter().all(|process| !process.is_alive()), "a process survived");
                let kills = self.sum(|host| cgroup::kills(cluster, host))?;
                ensure!(kills > 0, "there was no OOM kill");
                Ok(format!("{} was ended by the kernel for want of memory", listed(&self.processes)))
            }
            Action::Upgrade => bail!("nothing was upgraded"),
            Action::Delay | Action::Drain => bail!("it needs a step"),
            Action::RollBackend | Action::ChangeRoutes | Action::Overload(_) | Action::Disaster(_) | Action::Pod(_) => {
                bail!("it did not come to its end")
            }
            Action::LimitCpu(_) => count("periods were throttled", self.sum(|host| cgroup::throttled(cluster, host))?),
            Action::Clock(Moved::HoursAhead(_)) => clock::logged(cluster, &self.hosts),
            Action::Clock(_) => self.clocks.proof(&self.hosts),
            Action::SlowDisk(_) => {
                ensure!(self.processes.iter().all(Process::is_alive), "a process did not survive it");
                count("flushes of the log took long", self.long_flushes)
            }
        }
    }

    fn proof_of_filter(&self, cluster: &Cluster) -> Result<String> {
        if let Some(elsewhere) = &self.before.elsewhere {
            bail!("{elsewhere}");
        }
        // A cut never has another fault beside it, so nothing else may be lost.
        let ((filter, flows), is_cut) = (self.filter()?, self.fault.cut().is_some());
        let lost = block_in_place(|| flows.proof(is_cut))?;
        let dropped = count("packets dropped", self.sum(|host| filter::dropped(cluster, host))?)?;
        Ok(match filter.links.as_slice() {
            _ if is_cut && self.fault.target == Target::EachMaster => {
                format!("all clients preferred it; {dropped}; {lost}")
            }
            [(_, other)] => format!("{dropped} on the link to {}; {lost}", other.name()),
            _ => format!("{dropped}; {lost}"),
        })
    }

    fn filter(&self) -> Result<&(Filter, Flows)> {
        self.before.filter.as_ref().context("the fault has no filter")
    }

    fn sum(&self, of: impl Fn(&str) -> Result<u64>) -> Result<u64> {
        self.hosts.iter().map(|host| of(host)).sum()
    }
}

/// The IDs of processes, for a message.
pub(crate) fn listed(processes: &[Process]) -> String {
    let ids: Vec<String> = processes.iter().map(|process| process.pid().to_string()).collect();
    format!("process {}", ids.join(", "))
}

pub(super) fn count(what: &str, number: u64) -> Result<String> {
    ensure!(number > 0, "0 {what}");
    Ok(format!("{number} {what}"))
}

//! The options of a run, validated before the cluster is contacted. Every error names its fix.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::cluster::Cluster;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::{
    args::RunArgs,
    clients::probes::Probe,
    faults::{
        self, Action, Fault, Target, cuts, harmless, machines, no_quorum,
        overlap::{self, Size},
        overload,
        pods::PodFault,
        schedule::{self, Planned},
        sick,
        step::{DURATION_MAX, Options, Step, in_sequence},
        traffic, zones,
    },
    oracles::evidence::Limits,
    scenario::Scenario,
    usage::{Usage, quoted},
};

/// Stands in where there is no cluster.
const USUAL_SIZE: Size = Size { masters: 3, voters: 3, workers: 2, masters_run_pods: false };

/// A checked plan.
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) scenario: Scenario,
    /// The scenario's steps, as the oracles know them.
    pub(crate) schedule: Vec<Planned>,
    /// Of the cluster.
    pub(crate) size: Size,
    /// The command that makes the same run again.
    pub(crate) repeat: String,
}

impl Plan {
    /// Reads the flags. `machine` says what this machine lacks for a fault; without a seed, `draw` gives one.
    pub(crate) fn read(
        args: &RunArgs,
        cluster: Option<&Cluster>,
        machine: impl Fn(&Fault, &Cluster) -> Option<String>,
        draw: impl FnOnce() -> u64,
    ) -> Result<Self, Usage> {
        let seed = args.seed.unwrap_or_else(draw);
        let mut scenario = match args.file.as_slice() {
            [] => generate(args, seed, cluster, &machine).map_err(Usage::of)?,
            files => Scenario::read(files).map_err(Usage::of)?,
        };
        for given in &args.probe {
            scenario.checks.push(Probe::parse(given)?);
        }
        scenario.limits = limits(args, scenario.limits);
        scenario.promises = args.promises.unwrap_or(scenario.promises);
        scenario.workload = args.workload.clone().or(scenario.workload);
        scenario.upgrade_to = args.upgrade_to.clone().or(scenario.upgrade_to);
        scenario.keep_run_dir |= args.keep_run_dir;
        scenario.measure_at.extend_from_slice(&args.measure_at);
        let faults = || scenario.steps.iter().map(|step| step.fault);
        if scenario.upgrade_to.is_some() && faults().all(|fault| fault.action != Action::Upgrade) {
            return Err(Usage("--upgrade-to is for rolling-upgrade and machine-upgrade: add one to --faults".into()));
        }
        if scenario.keep_run_dir && !faults().any(Fault::loses_run_dir) {
            return Err(Usage("--keep-run-dir is for no-quorum-reboot and power-off: leave it out".into()));
        }
        let limits = |it: Limits| (it.gap, it.application, it.boot);
        if !scenario.promises
            && (limits(scenario.limits) != limits(Limits::default()) || !scenario.measure_at.is_empty())
        {
            return Err(Usage("measureAt and the limits gap, application and boot need `--promises true`".into()));
        }
        Ok(Self { repeat: repeat(args, seed, scenario.limits), ..Self::of(scenario, seed, cluster, machine)? })
    }

    /// Checks a scenario, and draws what its steps leave to chance.
    pub(crate) fn of(
        mut scenario: Scenario,
        seed: u64,
        cluster: Option<&Cluster>,
        machine: impl Fn(&Fault, &Cluster) -> Option<String>,
    ) -> Result<Self, Usage> {
        check(&scenario, cluster, machine).map_err(Usage::of)?;
        let (mut random, namespace) = (StdRng::seed_from_u64(seed), scenario.namespace().to_owned());
        for step in &mut scenario.steps {
            step.pick.get_or_insert(random.random::<u16>().into());
        }
        scenario.checks.iter_mut().for_each(|check| check.namespace = Some(namespace.clone()));
        let schedule = scenario.steps.iter().map(Step::planned).collect();
        Ok(Self { seed, scenario, schedule, size: cluster.map_or(USUAL_SIZE, Size::of), repeat: String::new() })
    }

    /// Whether its faults are those of machines, which never share a run with others.
    pub(crate) fn is_of_machines(&self) -> bool {
        self.schedule.iter().any(|planned| planned.fault.is_of_machines())
    }

    /// Whether its faults are the harmless ones, which never share a run with others either.
    pub(crate) fn is_harmless(&self) -> bool {
        self.schedule.iter().any(|planned| planned.fault.is_harmless())
    }

    /// The faults of the schedule, each once.
    pub(crate) fn faults(&self) -> Vec<&'static Fault> {
        let mut faults: Vec<&'static Fault> = self.schedule.iter().map(|planned| planned.fault).collect();
        faults.sort_by_key(|fault| fault.name);
        faults.dedup();
        faults
    }
}

/// The scenario of a random run.
fn generate(
    args: &RunArgs,
    seed: u64,
    cluster: Option<&Cluster>,
    machine: impl Fn(&Fault, &Cluster) -> Option<String>,
) -> Result<Scenario> {
    let faults = chosen(&args.faults, |fault| refusal(fault, lacks(cluster?, fault), machine(fault, cluster?)))?;
    check_machines(&faults, &args.measure_at, cluster)?;
    let size = cluster.map_or(USUAL_SIZE, Size::of);
    let pair = |one, other| if args.at_once > 1 { overlap::pair(one, other, size) } else { None };
    if args.at_once > 1 {
        goes_in_pairs(&faults, pair)?;
    }
    if let Some(victim) = &args.victim {
        check_victim(victim, &faults, cluster)?;
    }
    let turns =
        |fault: &Fault| if fault.target == Target::EachMaster && args.victim.is_none() { size.masters } else { 1 };
    let deck: Vec<_> = faults.iter().flat_map(|fault| std::iter::repeat_n(*fault, turns(fault))).collect();
    let step = |Planned { at, fault, lasts, pick, .. }| {
        let victim = args.victim.as_deref().filter(|_| fault.target == Target::EachMaster).map(Into::into);
        let with = Options { delay: (fault.action == Action::Delay).then_some(zones::DELAY), ..Options::default() };
        Step { after: at, pick: Some(pick), with, ..Step::new(fault, victim, Some(lasts)) }
    };
    let steps = schedule::draw(seed, &deck, args.length, args.interval, pair)?.into_iter().map(step).collect();
    Ok(Scenario { steps: in_sequence(steps), length: args.length, promises: true, ..Scenario::default() })
}

fn limits(args: &RunArgs, usual: Limits) -> Limits {
    Limits {
        gap: args.max_gap.unwrap_or(usual.gap),
        outage: args.max_outage.unwrap_or(usual.outage),
        application: args.max_app_outage.unwrap_or(usual.application),
        boot: args.max_boot.unwrap_or(usual.boot),
    }
}

fn refusal(fault: &Fault, cluster_lacks: Option<String>, machine_lacks: Option<String>) -> Option<String> {
    let reason =
        cluster_lacks.map(|lacks| format!("{} needs {lacks}: leave it out, or start another cluster", fault.name));
    reason
        .or(machine_lacks.map(|lacks| format!("{} cannot be made on this machine: {lacks}; leave it out", fault.name)))
}

fn check(
    scenario: &Scenario,
    cluster: Option<&Cluster>,
    machine: impl Fn(&Fault, &Cluster) -> Option<String>,
) -> Result<()> {
    let Scenario { steps, checks, promises, .. } = scenario;
    ensure!(scenario.length.max(scenario.limits.outage) <= DURATION_MAX, "for, limits: give at most 720h");
    ensure!(apimachinery::names::dns1123_label(scenario.namespace()).is_empty(), "namespace: give the name of one");
    for (index, step @ Step { fault, .. }) in steps.iter().enumerate() {
        step.check(cluster).with_context(|| format!("steps[{index}]"))?;
        ensure!(index > 0 || !step.beside, "steps[0]: beside: no step is before it, so leave this out");
        let needs_clients = fault.is_of_traffic() || fault.second().is_some() || fault.load().is_some();
        ensure!(*promises || !needs_clients, "{} hits the run's own pods: use `run --promises true`", fault.name);
        ensure!(
            !*promises || fault.action != Action::Drain,
            "drain would evict the run's own pods: leave `promises` out"
        );
        let needs_layout = step.victim.is_none()
            || fault.cut().is_some()
            || fault.is_harmless()
            || (*promises && (fault.is_of_machines() || fault.target == Target::Zone));
        let lacking =
            cluster.and_then(|it| refusal(fault, lacks(it, fault).filter(|_| needs_layout), machine(fault, it)));
        lacking.map_or(Ok(()), |reason| Err(Usage(reason)))?;
    }
    for round in steps.chunk_by(|_, next| next.beside) {
        let has = |action| round.iter().any(|step| step.fault.action == action);
        // The filler would keep the stopped file system open.
        ensure!(
            !has(Action::Pod(PodFault::VolumeFull)) || !has(Action::PowerOff),
            "beside: end volume-full before a power cut"
        );
    }
    if *promises && !steps.is_empty() {
        check_machines(&Vec::from_iter(steps.iter().map(|step| step.fault)), &scenario.measure_at, cluster)?;
    }
    for (index, check @ Probe { name, .. }) in checks.iter().enumerate() {
        check.check(cluster).with_context(|| format!("checks[{index}] ({name})"))?;
        ensure!(checks[..index].iter().all(|other| other.name != *name), "two probes are called {name}: rename one");
    }
    Ok(())
}

/// The faults of these names; one that is lacking something is refused by name, and left out of a group.
fn chosen(names: &[String], lacks: impl Fn(&Fault) -> Option<String>) -> Result<Vec<&'static Fault>> {
    let under_load = [
        (machines::GROUP, machines::ALL),
        (sick::GROUP, sick::ALL),
        (harmless::GROUP, harmless::ALL),
        (traffic::GROUP, traffic::ALL),
        (no_quorum::GROUP, no_quorum::ALL),
        (overload::GROUP, overload::ALL),
        (zones::GROUP, zones::ALL),
    ];
    let groups = [[("all", faults::ALL), (cuts::GROUP, cuts::ALL)].as_slice(), &under_load].concat();
    let named_groups = groups.iter().filter(|(group, _)| names.iter().any(|name| name == group));
    let mut chosen: Vec<&'static Fault> =
        named_groups.flat_map(|(_, faults)| *faults).filter(|fault| lacks(fault).is_none()).collect();
    for (group, members) in under_load {
        if names.iter().any(|name| name == group) && !chosen.iter().any(|fault| members.contains(fault)) {
            bail!(members.iter().find_map(&lacks).unwrap_or_default());
        }
    }
    // `all` covers its own members: one that is also named is still left out if it cannot be made.
    let has_all = names.iter().any(|name| name == "all");
    let is_covered = |name: &str| has_all && faults::ALL.iter().any(|fault| fault.name == name);
    for name in names.iter().filter(|name| !is_covered(name) && groups.iter().all(|(group, _)| name != group)) {
        let fault = faults::parse(name)?;
        if !chosen.contains(&fault) {
            chosen.push(fault);
        }
    }
    match chosen.iter().find_map(|fault| lacks(fault)) {
        Some(reason) => bail!(reason),
        None => Ok(chosen),
    }
}

/// The faults of machines have a run to themselves, as have the harmless ones, and `--measure-at` names nodes.
fn check_machines(faults: &[&'static Fault], measure_at: &[String], cluster: Option<&Cluster>) -> Result<()> {
    if let Some(disaster) = faults.iter().find(|fault| fault.is_disaster() && faults.len() > 1) {
        bail!("{} needs a run to itself: leave the other faults out", disaster.name);
    }
    for is_member in [Fault::is_of_machines, Fault::is_harmless] {
        let find = |wanted: bool| faults.iter().find(|fault| is_member(fault) == wanted).map(|fault| fault.name);
        if let Some((one, other)) = find(true).zip(find(false)) {
            bail!("{one} and {other} need different clients: make a run for each");
        }
    }
    if !faults.iter().any(|fault| fault.is_of_machines()) && !measure_at.is_empty() {
        bail!("--measure-at is for --faults machines: leave it out");
    }
    let Some(cluster) = cluster else { return Ok(()) };
    let nodes: Vec<&str> = cluster.workers().map(|host| host.name.as_str()).collect();
    match measure_at.iter().find(|host| !nodes.contains(&host.as_str())) {
        Some(host) => bail!("--measure-at {host:?} is not a node: choose from {}", nodes.join(", ")),
        None => Ok(()),
    }
}

/// `--victim` names a master, and there is a cut for it to apply to.
fn check_victim(victim: &str, faults: &[&'static Fault], cluster: Option<&Cluster>) -> Result<()> {
    if faults.iter().all(|fault| fault.target != Target::EachMaster) {
        bail!("--victim is for faults of one master: add one, such as cut-masters or machine-off, to --faults");
    }
    let Some(cluster) = cluster else { return Ok(()) };
    let masters: Vec<&str> = cluster.masters().map(|host| host.name.as_str()).collect();
    ensure!(
        ["leader", "follower"].contains(&victim) || masters.contains(&victim),
        "--victim {victim:?} is not a master: name leader, follower, or one of {}",
        masters.join(", ")
    );
    Ok(())
}

/// Two at once were asked for: at least two of the faults must go together on this cluster.
fn goes_in_pairs(
    faults: &[&'static Fault],
    pair: impl Fn(&'static Fault, &'static Fault) -> Option<[&'static Fault; 2]>,
) -> Result<()> {
    if faults.iter().any(|one| faults.iter().any(|other| pair(one, other).is_some())) {
        return Ok(());
    }
    let names: Vec<&str> = faults.iter().map(|fault| fault.name).collect();
    bail!(
        "--at-once 2 needs two faults of different kinds that this cluster can take together, and {} has none: \
         each must hit hosts of its own; name more faults, or leave --at-once out",
        names.join(",")
    )
}

/// What a cluster lacks for a fault.
fn lacks(cluster: &Cluster, fault: &Fault) -> Option<String> {
    let Size { masters, workers, masters_run_pods, .. } = Size::of(cluster);
    if fault.target == Target::Zone {
        return zones::lacks(cluster);
    }
    if (fault.is_of_machines() || fault.is_harmless()) && (masters < 3 || !masters_run_pods) {
        return Some("a cluster of `kontiki up --machines 3`".to_owned());
    }
    if masters < fault.masters_min() {
        return Some(format!("{} masters, and this cluster has {masters}", fault.masters_min()));
    }
    if fault.needs_node() && cluster.workers().all(|host| host.master) {
        return Some("a worker that is not a master, and this cluster has none".to_owned());
    }
    // Such a cut has to go unnoticed, and here it would also separate pods. The partitions do that.
    if masters_run_pods && fault.cut().is_some_and(|cut| cut.from != cuts::Group::Clients) {
        return Some("masters that run no pods (`machine-cut` cuts a whole machine from its peers)".to_owned());
    }
    if (matches!(fault.target, Target::Holder(_)) || fault.second().is_some()) && workers < 2 {
        return Some(format!("2 workers, and this cluster has {workers}"));
    }
    ((fault.needs_worker() || fault.is_of_traffic() || fault.load().is_some()) && workers == 0)
        .then(|| "a worker, and this cluster has none".to_owned())
}

/// The flags that matter for what happens and for the verdict, as a shell takes them.
fn repeat(args: &RunArgs, seed: u64, limits: Limits) -> String {
    let mut command = format!("kontiki chaos run --seed {seed}");
    if args.file.is_empty() {
        let (faults, length, interval) = (args.faults.join(","), text(args.length), text(args.interval));
        command.push_str(&format!(" --faults {faults} --for {length} --interval {interval}"));
    }
    if args.at_once > 1 {
        command.push_str(&format!(" --at-once {}", args.at_once));
    }
    if args.keep_run_dir {
        command.push_str(" --keep-run-dir");
    }
    let mut add = |flag: &str, value: &str| command.push_str(&format!(" --{flag} {}", quoted(value)));
    args.file.iter().for_each(|file| add("file", &file.to_string_lossy()));
    args.promises.iter().for_each(|promises| add("promises", &promises.to_string()));
    if let Some(victim) = &args.victim {
        add("victim", victim);
    }
    if !args.measure_at.is_empty() {
        add("measure-at", &args.measure_at.join(","));
    }
    if let Some(file) = &args.upgrade_to {
        add("upgrade-to", &file.to_string_lossy());
    }
    for probe in &args.probe {
        add("probe", probe);
    }
    if let Some(workload) = &args.workload {
        add("workload", workload);
    }
    if let Some(state) = &args.from {
        add("from", state);
    }
    add("max-gap", &text(limits.gap));
    add("max-outage", &text(limits.outage));
    add("max-app-outage", &text(limits.application));
    add("max-boot", &text(limits.boot));
    add("dir", &args.folder.dir.to_string_lossy());
    command
}

fn text(duration: Duration) -> String {
    match duration.as_millis() {
        millis if millis.is_multiple_of(1000) => format!("{}s", millis / 1000),
        millis => format!("{millis}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_access::cluster::FolderArgs;

    fn args(faults: &[&str]) -> RunArgs {
        RunArgs {
            faults: faults.iter().map(|name| (*name).to_owned()).collect(),
            length: Duration::from_secs(60),
            interval: Duration::from_millis(1500),
            at_once: 1,
            seed: Some(7),
            victim: None,
            measure_at: Vec::new(),
            upgrade_to: None,
            probe: Vec::new(),
            workload: None,
            max_gap: Some(Duration::from_secs(1)),
            max_outage: Some(Duration::from_secs(1)),
            max_app_outage: Some(Duration::from_secs(1)),
            max_boot: Some(Duration::from_secs(5)),
            keep_run_dir: false,
            file: Vec::new(),
            promises: None,
            save: None,
            output: Default::default(),
            junit: None,
            summary: None,
            report: None,
            from: None,
            folder: FolderArgs { dir: ".kontiki".into() },
        }
    }

    fn cluster(masters: u8, workers: u8) -> Cluster {
        Cluster::plan("/tmp/a".into(), 7, 40_000, masters, workers, false)
    }

    fn refusal(args: &RunArgs, cluster: &Cluster) -> String {
        Plan::read(args, Some(cluster), able, || 0).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_victim_has_the_role_that_its_fault_hits() {
        for (fault, host, fits) in [
            ("agent-kill", "w1", true),
            ("agent-kill", "m1", false),
            ("agent-kill", "leader", false),
            ("kill-leader", "m2", false),
            ("kill", "w1", true),
            ("pod-kill", "pods/", false),
        ] {
            let step = Step::new(faults::parse(fault).unwrap(), Some(host.into()), None);
            assert_eq!(step.check(Some(&cluster(3, 1))).is_ok(), fits, "{fault} of {host}");
        }
    }

    #[test]
    fn mistakes_are_refused_with_what_would_be_right() {
        let with_probe = |probes: &[&str]| RunArgs {
            probe: probes.iter().map(|p| (*p).to_owned()).collect(),
            ..args(&["kill-all"])
        };
        for (args, cluster, named) in [
            (args(&["kill-leder"]), cluster(3, 0), "did you mean kill-leader?"),
            (RunArgs { promises: Some(false), ..args(&["pause"]) }, cluster(3, 0), "need `--promises true`"),
            (args(&["agent-kill"]), cluster(3, 0), "agent-kill needs a worker"),
            (args(&["kill-leader"]), cluster(1, 1), "kill-leader needs 3 masters"),
            (RunArgs { length: Duration::from_secs(1), ..args(&["flap"]) }, cluster(3, 0), "too short for flap"),
            (
                RunArgs { upgrade_to: Some("new".into()), ..args(&["kill-all"]) },
                cluster(3, 0),
                "is for rolling-upgrade",
            ),
            (RunArgs { at_once: 2, ..args(&["kill-all", "pause"]) }, cluster(3, 2), "--at-once 2 needs two faults"),
            (
                RunArgs { at_once: 2, ..args(&["agent-kill", "agent-pause"]) },
                cluster(3, 1),
                "kill,agent-pause has none",
            ),
            (args(&["cut-nodes"]), cluster(3, 0), "cut-nodes needs a worker that is not a master"),
            (args(&["reboot-ingress"]), cluster(3, 1), "reboot-ingress needs 2 workers"),
            (args(&["applications"]), cluster(3, 1), "no-quorum-agent-kill needs 2 workers"),
            (RunArgs { keep_run_dir: true, ..args(&["no-quorum-dns"]) }, cluster(3, 2), "is for no-quorum-reboot"),
            (args(&["traffic"]), cluster(3, 0), "needs a worker"),
            (args(&["overload"]), cluster(3, 0), "overload-events needs a worker"),
            (RunArgs { at_once: 2, ..args(&["overload", "pause"]) }, cluster(3, 2), "--at-once 2 needs two faults"),
            (args(&["cut-master"]), cluster(3, 0), "did you mean cut-masters?"),
            (RunArgs { victim: Some("m1".into()), ..args(&["pause"]) }, cluster(3, 0), "such as cut-masters"),
            (RunArgs { victim: Some("w1".into()), ..args(&["cut-nodes"]) }, cluster(3, 1), "one of m1, m2, m3"),
            (with_probe(&["web@w9=true"]), cluster(3, 1), "the hosts are m1, m2, m3, w1"),
            (with_probe(&["web=true", "web=false"]), cluster(3, 1), "two probes are called web"),
        ] {
            let refusal = refusal(&args, &cluster);
            assert!(refusal.contains(named), "{named}: {refusal}");
        }
    }

    #[test]
    fn the_faults_of_machines_need_machines_and_a_run_of_their_own() {
        let mut machines = cluster(3, 0);
        assert!(refusal(&args(&["machines"]), &machines).contains("`kontiki up --machines 3`"));
        machines.hosts.iter_mut().for_each(|host| host.worker = true);
        assert!(refusal(&args(&["machine-cut", "pause"]), &machines).contains("make a run for each"));
        let at_w1 = |fault| RunArgs { measure_at: vec!["w1".into()], ..args(&[fault]) };
        assert!(refusal(&at_w1("machine-cut"), &machines).contains("choose from m1, m2, m3"));
        assert!(refusal(&at_w1("pause"), &machines).contains("is for --faults machines"));
        let busy = Plan::read(&args(&["machines-busy"]), Some(&machines), able, || 0).unwrap().schedule;
        assert_eq!(Vec::from_iter(busy.iter().map(|one| one.lasts.as_millis())), [58_500]);
    }

    #[test]
    fn a_sickness_has_its_full_length_and_a_disaster_comes_once_alone_and_by_name() {
        let mut machines = cluster(3, 0);
        for name in ["sick-machines", "machines-bit-flip"] {
            assert!(refusal(&args(&[name]), &machines).contains("`kontiki up --machines 3`"));
        }
        machines.hosts.iter_mut().for_each(|host| host.worker = true);
        let schedule = |names: &[&str]| {
            let args = RunArgs { length: Duration::from_secs(900), ..args(names) };
            Plan::read(&args, Some(&machines), able, || 0).unwrap().schedule
        };
        assert!(schedule(&["sick-machines"]).iter().all(|one| one.lasts.as_secs() == 12 && one.fault.is_sickness()));
        for group in ["all", "machines"] {
            assert!(schedule(&[group]).iter().all(|one| !one.fault.is_sickness() && !one.fault.is_disaster()));
        }
        assert_eq!(schedule(&["machines-old-snapshot"]).len(), 1);
        assert!(refusal(&args(&["machines-old-snapshot", "sick-mtu"]), &machines).contains("a run to itself"));
    }

    #[test]
    fn harmless_faults_need_machines_and_a_run_of_their_own_and_have_their_full_length() {
        let mut machines = cluster(3, 0);
        assert!(refusal(&args(&["harmless"]), &machines).contains("`kontiki up --machines 3`"));
        machines.hosts.iter_mut().for_each(|host| host.worker = true);
        for other in ["pause", "machine-cut"] {
            assert!(refusal(&args(&["harmless-switch", other]), &machines).contains("make a run for each"));
        }

        let args = RunArgs { victim: Some("leader".into()), length: Duration::from_secs(265), ..args(&["harmless"]) };
        let plan = Plan::read(&args, Some(&machines), able, || 0).unwrap();
        assert_eq!(plan.faults(), Vec::from_iter(harmless::ALL));
        assert!(plan.schedule.iter().all(|one| one.lasts == one.fault.lasts));
        let role = |name| faults::find(name).unwrap().role(&machines, "m1");
        assert_eq!([role("harmless-agent-pause"), role("harmless-master-pause")], ["agent", "server"]);
    }

    #[test]
    fn the_faults_of_zones_need_three_of_them_and_are_no_part_of_all() {
        let mut zoned = cluster(3, 1);
        let zones = ["a", "b", "c"].map(str::to_owned);
        assert!(refusal(&args(&["zones"]), &zoned).contains("this cluster has no zones"));
        zoned.deal_zones(&zones[..2]);
        assert!(refusal(&args(&["zone-cut"]), &zoned).contains("one zone holds the quorum"));

        zoned.deal_zones(&zones);
        assert_eq!(refusal(&args(&["zone-cut", "zone-power-off"]), &zoned), "");
        let all = RunArgs { length: Duration::from_secs(600), ..args(&["all"]) };
        let schedule = |cluster: &Cluster| Plan::read(&all, Some(cluster), able, || 0).unwrap().schedule;
        assert_eq!(schedule(&zoned), schedule(&cluster(3, 1)));
    }

    /// A machine that lacks nothing.
    fn able(_: &Fault, _: &Cluster) -> Option<String> {
        None
    }

    #[test]
    fn what_the_machine_cannot_do_is_refused_by_name_and_left_out_of_all() {
        let unable = |fault: &Fault, _: &Cluster| fault.name.starts_with("limit-m").then(|| "no group".to_owned());
        let read = |names: &[&str]| {
            let args = RunArgs { length: Duration::from_secs(600), ..args(names) };
            Plan::read(&args, Some(&cluster(3, 1)), unable, || 0)
        };
        let refused = read(&["kill-leader", "limit-memory"]).err().map(|error| error.to_string());
        let wanted = "limit-memory cannot be made on this machine: no group; leave it out";
        assert_eq!(refused.as_deref(), Some(wanted));
        let all = read(&["all"]).unwrap().faults();
        assert!(all.len() + 1 == faults::ALL.len() && all.iter().all(|fault| fault.name != "limit-memory"));
    }

    #[test]
    fn all_means_all_that_the_cluster_can_take() {
        let long = RunArgs { length: Duration::from_secs(600), ..args(&["all"]) };
        let names = |masters, workers| {
            let plan = Plan::read(&long, Some(&cluster(masters, workers)), able, || 0).unwrap();
            plan.faults().iter().map(|fault| fault.name).collect::<Vec<_>>()
        };
        assert_eq!(names(3, 1).len(), faults::ALL.len());
        assert_eq!(names(1, 0), ["clock-skew", "kill-all"]);
    }

    #[test]
    fn a_cut_comes_once_for_each_master_unless_one_is_named() {
        let count = |victim: Option<&str>, seconds| {
            let args =
                RunArgs { victim: victim.map(Into::into), length: Duration::from_secs(seconds), ..args(&["cuts"]) };
            let plan = Plan::read(&args, Some(&cluster(3, 1)), able, || 0)?;
            assert_eq!(plan.faults().len(), cuts::ALL.len());
            assert!(plan.schedule.iter().all(|planned| planned.lasts == planned.fault.lasts));
            Ok::<_, Usage>(
                plan.schedule[..9 + 9 * if victim.is_some() { 1 } else { 3 }]
                    .iter()
                    .filter(|planned| planned.fault.name == "cut-masters")
                    .count(),
            )
        };
        assert_eq!(count(None, 460).unwrap(), 3);
        assert_eq!(count(Some("leader"), 180).unwrap(), 1);
        assert!(count(None, 180).unwrap_err().to_string().contains("use --for 455s"));
    }

    #[test]
    fn the_command_that_repeats_a_run_is_ready_for_a_shell() {
        let mut args = args(&["pause", "flap"]);
        args.at_once = 2;
        args.probe = vec!["web=curl -f 'x'".into()];
        let plan = Plan::read(&args, None, able, || 0).unwrap();
        assert_eq!(
            plan.repeat,
            "kontiki chaos run --seed 7 --faults pause,flap --for 60s --interval 1500ms --at-once 2 --probe 'web=curl -f '\\''x'\\''' \
             --max-gap 1s --max-outage 1s --max-app-outage 1s --max-boot 5s --dir .kontiki"
        );
    }

    #[test]
    fn the_command_that_repeats_a_run_has_every_flag_but_those_of_reports() {
        use clap::{Args as _, FromArgMatches as _};
        let given = "kontiki chaos run --seed 3 --faults a,b --for 9s --interval 7ms --at-once 2 --keep-run-dir --promises false --victim m2 \
                     --measure-at m1,m3 --upgrade-to new --probe a=b --workload c --from e --max-gap 2s --max-outage 3s \
                     --max-app-outage 4ms --max-boot 6s --dir d";
        let command = RunArgs::augment_args(clap::Command::new("run"));
        let flags = command.get_arguments().filter_map(clap::Arg::get_long);
        let left_out = Vec::from_iter(flags.filter(|flag| !given.contains(&format!("--{flag} "))));
        assert_eq!(left_out, ["file", "junit", "summary", "report", "save", "output"]);
        let args = RunArgs::from_arg_matches(&command.try_get_matches_from(given.split(' ').skip(2)).unwrap()).unwrap();
        assert_eq!(repeat(&args, 3, limits(&args, Limits::default())), given);
    }
}

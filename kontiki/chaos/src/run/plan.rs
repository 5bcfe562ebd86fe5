//! The options of a run, validated before the cluster is contacted. Every error names its fix.

use std::time::Duration;

use kontiki_access::cluster::Cluster;

use crate::{
    args::RunArgs,
    clients::probes::Probe,
    faults::{
        self, Action, Fault, Target, cuts, machines,
        no_quorum::{self, Second},
        overlap::{self, Size},
        overload,
        schedule::{self, Planned},
        sick, traffic,
    },
    oracles::evidence::Limits,
    usage::{Usage, quoted},
};

/// A checked plan.
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) schedule: Vec<Planned>,
    pub(crate) length: Duration,
    /// The one master that cuts hit: `leader`, `follower` or a name.
    pub(crate) victim: Option<String>,
    /// The machines that have clients; none stands for all.
    pub(crate) measure_at: Vec<String>,
    pub(crate) probes: Vec<Probe>,
    pub(crate) workload: Option<String>,
    pub(crate) limits: Limits,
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
        let lacks = |fault: &Fault| {
            let cluster = cluster?;
            let reason = lacks(cluster, fault);
            let reason =
                reason.map(|lacks| format!("{} needs {lacks}: leave it out, or start another cluster", fault.name));
            reason.or_else(|| {
                let lacks = machine(fault, cluster)?;
                Some(format!("{} cannot be made on this machine: {lacks}; leave it out", fault.name))
            })
        };
        let faults = chosen(&args.faults, lacks)?;
        check_machines(&faults, &args.measure_at, cluster)?;
        let seed = args.seed.unwrap_or_else(draw);
        let size = cluster.map_or(Size { masters: 3, workers: 2, masters_run_pods: false }, size);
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
        let schedule = schedule::draw(seed, &deck, args.length, args.interval, pair)?;
        let probes: Vec<Probe> = args.probe.iter().map(|given| Probe::parse(given)).collect::<Result<_, _>>()?;
        for (at, probe) in probes.iter().enumerate() {
            if probes[..at].iter().any(|other| other.name == probe.name) {
                return Err(Usage(format!("two probes are called {}: give each its own name", probe.name)));
            }
        }
        let upgrades = faults.iter().any(|fault| fault.action == Action::Upgrade);
        if args.upgrade_to.is_some() && !upgrades {
            return Err(Usage(
                "--upgrade-to is for rolling-upgrade and machine-upgrade: add one to --faults".to_owned(),
            ));
        }
        if args.keep_run_dir && !faults.iter().any(|fault| fault.second().is_some_and(Second::cuts_power)) {
            return Err(Usage("--keep-run-dir is for no-quorum-reboot: add that to --faults".to_owned()));
        }
        if let Some(cluster) = cluster {
            fits(cluster, &probes)?;
        }
        Ok(Self {
            seed,
            schedule,
            length: args.length,
            victim: args.victim.clone(),
            measure_at: args.measure_at.clone(),
            probes,
            workload: args.workload.clone(),
            limits: Limits {
                gap: args.max_gap,
                outage: args.max_outage,
                application: args.max_app_outage,
                boot: args.max_boot,
            },
            size,
            repeat: repeat(args, seed),
        })
    }

    /// Whether its faults are those of machines, which never share a run with others.
    pub(crate) fn is_of_machines(&self) -> bool {
        self.schedule.iter().any(|planned| planned.fault.is_of_machines())
    }

    /// The faults of the schedule, each once.
    pub(crate) fn faults(&self) -> Vec<&'static Fault> {
        let mut faults: Vec<&'static Fault> = self.schedule.iter().map(|planned| planned.fault).collect();
        faults.sort_by_key(|fault| fault.name);
        faults.dedup();
        faults
    }
}

/// The faults of these names; one that is lacking something is refused by name, and left out of a group.
fn chosen(names: &[String], lacks: impl Fn(&Fault) -> Option<String>) -> Result<Vec<&'static Fault>, Usage> {
    let under_load = [
        (machines::GROUP, machines::ALL),
        (sick::GROUP, sick::ALL),
        (traffic::GROUP, traffic::ALL),
        (no_quorum::GROUP, no_quorum::ALL),
        (overload::GROUP, overload::ALL),
    ];
    let groups = [[("all", faults::ALL), (cuts::GROUP, cuts::ALL)].as_slice(), &under_load].concat();
    let named_groups = groups.iter().filter(|(group, _)| names.iter().any(|name| name == group));
    let mut chosen: Vec<&'static Fault> =
        named_groups.flat_map(|(_, faults)| *faults).filter(|fault| lacks(fault).is_none()).collect();
    for (group, members) in under_load {
        if names.iter().any(|name| name == group) && !chosen.iter().any(|fault| members.contains(fault)) {
            return Err(Usage(members.iter().find_map(&lacks).unwrap_or_default()));
        }
    }
    // `all` covers its own members: one that is also named is still left out if it cannot be made.
    let has_all = names.iter().any(|name| name == "all");
    let is_covered = |name: &str| has_all && faults::ALL.iter().any(|fault| fault.name == name);
    for name in names.iter().filter(|name| !is_covered(name) && groups.iter().all(|(group, _)| name != group)) {
        let fault = faults::find(name).ok_or_else(|| {
            let meant = faults::nearest(name).map(|near| format!(" did you mean {near}?")).unwrap_or_default();
            Usage(format!("there is no fault {name:?}:{meant} `kontiki chaos list` shows all"))
        })?;
        if !chosen.contains(&fault) {
            chosen.push(fault);
        }
    }
    match chosen.iter().find_map(|fault| lacks(fault)) {
        Some(reason) => Err(Usage(reason)),
        None => Ok(chosen),
    }
}

/// The faults of machines have a run to themselves, and `--measure-at` names nodes.
fn check_machines(faults: &[&'static Fault], measure_at: &[String], cluster: Option<&Cluster>) -> Result<(), Usage> {
    if let Some(disaster) = faults.iter().find(|fault| fault.is_disaster() && faults.len() > 1) {
        return Err(Usage(format!("{} needs a run to itself: leave the other faults out", disaster.name)));
    }
    let find = |wanted: bool| faults.iter().find(|fault| fault.is_of_machines() == wanted).map(|fault| fault.name);
    if let Some((one, other)) = find(true).zip(find(false)) {
        return Err(Usage(format!("{one} and {other} need different clients: make a run for each")));
    }
    if find(true).is_none() && !measure_at.is_empty() {
        return Err(Usage("--measure-at is for --faults machines: leave it out".into()));
    }
    let Some(cluster) = cluster else { return Ok(()) };
    let nodes: Vec<&str> = cluster.workers().map(|host| host.name.as_str()).collect();
    match measure_at.iter().find(|host| !nodes.contains(&host.as_str())) {
        Some(host) => Err(Usage(format!("--measure-at {host:?} is not a node: choose from {}", nodes.join(", ")))),
        None => Ok(()),
    }
}

/// `--victim` names a master, and there is a cut for it to apply to.
fn check_victim(victim: &str, faults: &[&'static Fault], cluster: Option<&Cluster>) -> Result<(), Usage> {
    if faults.iter().all(|fault| fault.target != Target::EachMaster) {
        return Err(Usage(
            "--victim is for faults of one master: add one, such as cut-masters or machine-off, to --faults".into(),
        ));
    }
    let Some(cluster) = cluster else { return Ok(()) };
    let masters: Vec<&str> = cluster.masters().map(|host| host.name.as_str()).collect();
    if ["leader", "follower"].contains(&victim) || masters.contains(&victim) {
        return Ok(());
    }
    Err(Usage(format!("--victim {victim:?} is not a master: name leader, follower, or one of {}", masters.join(", "))))
}

/// The hosts of a cluster.
fn size(cluster: &Cluster) -> Size {
    let masters_run_pods = cluster.masters().any(|host| host.worker);
    Size { masters: cluster.masters().count(), workers: cluster.workers().count(), masters_run_pods }
}

/// Two at once were asked for: at least two of the faults must go together on this cluster.
fn goes_in_pairs(
    faults: &[&'static Fault],
    pair: impl Fn(&'static Fault, &'static Fault) -> Option<[&'static Fault; 2]>,
) -> Result<(), Usage> {
    if faults.iter().any(|one| faults.iter().any(|other| pair(one, other).is_some())) {
        return Ok(());
    }
    let names: Vec<&str> = faults.iter().map(|fault| fault.name).collect();
    Err(Usage(format!(
        "--at-once 2 needs two faults of different kinds that this cluster can take together, and {} has none: \
         each must hit hosts of its own; name more faults, or leave --at-once out",
        names.join(",")
    )))
}

fn fits(cluster: &Cluster, probes: &[Probe]) -> Result<(), Usage> {
    for probe in probes {
        if let Some(host) = probe.unknown_host(cluster) {
            let known: Vec<&str> = cluster.hosts.iter().map(|host| host.name.as_str()).collect();
            return Err(Usage(format!(
                "the probe {} runs from {host}: the hosts are {}",
                probe.name,
                known.join(", ")
            )));
        }
    }
    Ok(())
}

/// What a cluster lacks for a fault.
fn lacks(cluster: &Cluster, fault: &Fault) -> Option<String> {
    let (masters, workers) = (cluster.masters().count(), cluster.workers().count());
    if fault.is_of_machines() && (masters < 3 || !size(cluster).masters_run_pods) {
        return Some("a cluster of `kontiki up --machines 3`".to_owned());
    }
    if masters < fault.masters_min() {
        return Some(format!("{} masters, and this cluster has {masters}", fault.masters_min()));
    }
    if fault.needs_node() && cluster.workers().all(|host| host.master) {
        return Some("a worker that is not a master, and this cluster has none".to_owned());
    }
    // Such a cut has to go unnoticed, and here it would also separate pods. The partitions do that.
    if size(cluster).masters_run_pods && fault.cut().is_some_and(|cut| cut.from != cuts::Group::Clients) {
        return Some("masters that run no pods (`machine-cut` cuts a whole machine from its peers)".to_owned());
    }
    if (matches!(fault.target, Target::Holder(_)) || fault.second().is_some()) && workers < 2 {
        return Some(format!("2 workers, and this cluster has {workers}"));
    }
    ((fault.needs_worker() || fault.is_of_traffic() || fault.load().is_some()) && workers == 0)
        .then(|| "a worker, and this cluster has none".to_owned())
}

/// The flags that matter for what happens and for the verdict, as a shell takes them.
fn repeat(args: &RunArgs, seed: u64) -> String {
    let mut command = format!(
        "kontiki chaos run --seed {seed} --faults {} --for {} --interval {}",
        args.faults.join(","),
        text(args.length),
        text(args.interval),
    );
    if args.at_once > 1 {
        command.push_str(&format!(" --at-once {}", args.at_once));
    }
    if args.keep_run_dir {
        command.push_str(" --keep-run-dir");
    }
    let mut add = |flag: &str, value: &str| command.push_str(&format!(" --{flag} {}", quoted(value)));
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
    add("max-gap", &text(args.max_gap));
    add("max-outage", &text(args.max_outage));
    add("max-app-outage", &text(args.max_app_outage));
    add("max-boot", &text(args.max_boot));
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
            max_gap: Duration::from_secs(1),
            max_outage: Duration::from_secs(1),
            max_app_outage: Duration::from_secs(1),
            max_boot: Duration::from_secs(5),
            keep_run_dir: false,
            junit: None,
            summary: None,
            report: None,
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
    fn mistakes_are_refused_with_what_would_be_right() {
        let with_probe = |probes: &[&str]| RunArgs {
            probe: probes.iter().map(|p| (*p).to_owned()).collect(),
            ..args(&["kill-all"])
        };
        for (args, cluster, named) in [
            (args(&["kill-leder"]), cluster(3, 0), "did you mean kill-leader?"),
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
        let given = "kontiki chaos run --seed 3 --faults a,b --for 9s --interval 7ms --at-once 2 --keep-run-dir --victim m2 \
                     --measure-at m1,m3 --upgrade-to new --probe a=b --workload c --max-gap 2s --max-outage 3s \
                     --max-app-outage 4ms --max-boot 6s --dir d";
        let command = RunArgs::augment_args(clap::Command::new("run"));
        let flags = command.get_arguments().filter_map(clap::Arg::get_long);
        let left_out = Vec::from_iter(flags.filter(|flag| !given.contains(&format!("--{flag} "))));
        assert_eq!(left_out, ["junit", "summary", "report"]);
        let args = RunArgs::from_arg_matches(&command.try_get_matches_from(given.split(' ').skip(2)).unwrap()).unwrap();
        assert_eq!(repeat(&args, 3), given);
    }
}

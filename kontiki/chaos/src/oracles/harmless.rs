//! The oracles of `--faults harmless`: the canaries lose nothing, except for what [`may_cause`] lists.

use kontiki_access::output::counted;

use super::{Check, Evidence, evidence::Injected, some};
use crate::{
    clients::applications::{Harm, Loss},
    faults::{
        Action, Target,
        harmless::{AGENT_KILL, LONG_CUT},
    },
};

/// They are reported only in a run with canaries.
pub(super) const ALL: &[(&str, Check)] = &[
    ("no TCP connection between pods is reset", |seen| check(seen, &[Harm::Connection])),
    ("every UDP flow keeps its endpoint", |seen| check(seen, &[Harm::UdpFlow])),
    ("no exec session ends", |seen| check(seen, &[Harm::Exec])),
    ("a pod that can be reached serves every request", |seen| check(seen, &[Harm::Request])),
    ("no pod is evicted or restarted needlessly", |seen| check(seen, &[Harm::MovablePod, Harm::TiedPod])),
    ("no claim has two writers", |seen| check(seen, &[Harm::SecondWriter])),
    ("no taint, NotReady node or unready pod remains", |seen| check(seen, &[Harm::Leftover])),
];

fn check(evidence: &Evidence, harms: &[Harm]) -> Result<String, String> {
    let mut excused = 0;
    let mut broken = Vec::new();
    let mut reported = Vec::new();
    for loss in evidence.losses.iter().flatten().filter(|loss| harms.contains(&loss.harm)) {
        let faults = || evidence.injected.iter().filter(|one| one.began <= loss.at);
        if faults().any(|one| one.recovered.is_none_or(|recovered| loss.at <= recovered) && may_cause(one, loss)) {
            excused += 1;
            continue;
        }

        // A lasting failure is recorded many times, and is reported once for each fault.
        let cause = faults().next_back().map_or("before any fault".to_owned(), Injected::title);
        let key = (cause.clone(), &loss.description);
        if !reported.contains(&key) {
            reported.push(key);
            broken.push(format!("{cause}, at {:.1} s: {}", evidence.seconds(loss.at), loss.description));
        }
    }
    if broken.is_empty() { Ok(format!("{}, as expected", counted(excused, "loss"))) } else { Err(some(&broken)) }
}

/// Whether a fault is allowed to cause this loss, from its injection until the cluster has recovered.
fn may_cause(one: &Injected, loss: &Loss) -> bool {
    let fault = one.planned.fault;
    let is_victim = |host: &String| one.hosts.contains(host);
    let involves_victim = loss.hosts.iter().any(is_victim);
    let silences_victims = matches!(fault.action, Action::Unplug | Action::Freeze);

    match (loss.harm, loss.hosts.as_slice()) {
        (Harm::TiedPod | Harm::SecondWriter | Harm::Leftover, _) => false,
        _ if *fault == LONG_CUT => involves_victim,
        (Harm::Request, _) => silences_victims && involves_victim,
        // An agent carries the exec sessions of its pods.
        (Harm::Exec, [pod, _]) if *fault == AGENT_KILL => is_victim(pod),
        // API clients must soon leave a silent machine for a master that is ready, or controllers would lose their Leases.
        (Harm::Exec, [_, master]) => silences_victims && is_victim(master) && fault.target != Target::Masters,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        faults::find,
        oracles::{
            evidence::sample::{at, evidence},
            judge,
        },
    };

    /// A run with one loss. The fault hits m1, or all machines, from 3 s on, and the cluster has recovered at 6 s.
    fn run(fault: &str, harm: Harm, hosts: &str, millis: u64) -> Evidence {
        let mut evidence = evidence();
        let one = &mut evidence.injected[0];
        one.planned.fault = find(&format!("harmless-{fault}")).unwrap();
        if fault == "switch" {
            one.hosts = ["m1", "m2", "m3"].map(str::to_owned).to_vec();
        }
        let hosts = hosts.split_whitespace().map(str::to_owned).collect();
        evidence.losses = Some(vec![Loss { harm, at: at(evidence.epoch, millis), hosts, description: "lost".into() }]);
        evidence
    }

    fn broken(evidence: &Evidence) -> Vec<&'static str> {
        judge(evidence).iter().filter(|finding| finding.outcome.is_err()).map(|finding| finding.promise).collect()
    }

    #[test]
    fn each_harm_breaks_its_own_check() {
        for (harm, check) in [
            (Harm::Connection, "no TCP connection between pods is reset"),
            (Harm::UdpFlow, "every UDP flow keeps its endpoint"),
            (Harm::Exec, "no exec session ends"),
            (Harm::Request, "a pod that can be reached serves every request"),
            (Harm::MovablePod, "no pod is evicted or restarted needlessly"),
            (Harm::TiedPod, "no pod is evicted or restarted needlessly"),
            (Harm::SecondWriter, "no claim has two writers"),
            (Harm::Leftover, "no taint, NotReady node or unready pod remains"),
        ] {
            for fault in ["agent-pause", "firewall", "master-pause"] {
                assert_eq!(broken(&run(fault, harm, "m1 m1", 4000)), [check], "{fault}");
            }
        }
    }

    #[test]
    fn only_what_a_fault_must_cost_is_excused() {
        for (fault, harm, hosts, is_excused) in [
            ("link", Harm::Connection, "m2 m1", false),
            ("link", Harm::UdpFlow, "m2 m1", false),
            ("link", Harm::MovablePod, "m1", false),
            ("link", Harm::Request, "m2 m1", true),
            ("link", Harm::Request, "m2 m3", false),
            ("link", Harm::Exec, "m2 m1", true),
            ("machine-pause", Harm::Exec, "m2 m1", true),
            ("machine-pause", Harm::Exec, "m1 m2", false),
            ("switch", Harm::Exec, "m2 m1", false),
            ("switch", Harm::Connection, "m2 m1", false),
            ("switch", Harm::Request, "m2 m3", true),
            ("agent-kill", Harm::Exec, "m1 m2", true),
            ("agent-kill", Harm::Exec, "m2 m1", false),
            ("agent-kill", Harm::Request, "m2 m1", false),
            ("long-cut", Harm::Connection, "m1 m2", true),
            ("long-cut", Harm::Connection, "m2 m3", false),
            ("long-cut", Harm::MovablePod, "m1", true),
            ("long-cut", Harm::MovablePod, "m2", false),
            ("long-cut", Harm::TiedPod, "m1", false),
            ("long-cut", Harm::SecondWriter, "m1 m2", false),
            ("long-cut", Harm::Leftover, "", false),
        ] {
            assert_eq!(broken(&run(fault, harm, hosts, 4000)).is_empty(), is_excused, "{fault}: {harm:?} at {hosts}");
        }
    }

    #[test]
    fn nothing_is_excused_before_a_fault_or_after_the_recovery_and_a_repeated_loss_is_reported_once() {
        let early = run("long-cut", Harm::Connection, "m1 m2", 2000);
        assert_eq!(check(&early, &[Harm::Connection]).unwrap_err(), "before any fault, at 2.0 s: lost");

        let mut late = run("long-cut", Harm::Connection, "m1 m2", 7000);
        late.losses.as_mut().unwrap().extend_from_within(..);
        assert_eq!(check(&late, &[Harm::Connection]).unwrap_err(), "harmless-long-cut of m1, at 7.0 s: lost");
    }

    #[test]
    fn other_runs_do_not_report_these_checks() {
        assert!(judge(&evidence()).iter().all(|finding| ALL.iter().all(|(check, _)| finding.promise != *check)));
    }
}

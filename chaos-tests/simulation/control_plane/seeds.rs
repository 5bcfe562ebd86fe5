//! Runs control plane seeds: normally, repeatedly, and with planted bugs.

use std::{collections::BTreeSet, time::Instant};

use apimachinery::env::InjectedBug;

use super::{
    TORMENT,
    evidence::Totals,
    faults::{Fault, Schedule},
    run, run_team, schedule_of,
};
use crate::{
    faults::{
        Fault::{Compact, PauseLeader, TransferLeader},
        Step, draw_from,
    },
    rng::Rng,
    seeds::{Catch, Choice, Seeds, WATCHES, assert_found, assert_repeatable, sample, survey},
};

const NO_SURPLUS: &str = "a replica set has no more pods than it asked for";
/// Besides those of [`seeds_with_every_fault`].
const SEEDS: Seeds = Seeds { quick: 0, slow: 40 };
/// Seeds that have found a bug (docs/explanation/found-by-simulation.md); every test run has them.
const REGRESSIONS: &[u64] = &[6, 7];

/// The regression seeds, and the few others that add the remaining kinds of faults. Consecutive seeds would need a dozen runs.
fn seeds_with_every_fault() -> Vec<u64> {
    let kinds = |seed: &u64| -> BTreeSet<Fault> { schedule_of(*seed).iter().map(|step| step.fault).collect() };
    let mut seeds = REGRESSIONS.to_vec();
    loop {
        let covered: BTreeSet<Fault> = seeds.iter().flat_map(kinds).collect();
        match (1..=100).map(|seed| (kinds(&seed).difference(&covered).count(), seed)).max() {
            Some((1.., seed)) => seeds.push(seed),
            _ => return seeds,
        }
    }
}

#[test]
fn the_control_plane_keeps_its_promises_under_every_seed() {
    let choice = Choice::of_the_environment(SEEDS, &seeds_with_every_fault());
    let started = Instant::now();
    let mut totals = Totals::default();
    choice.cover(SEEDS, |choice| {
        let reports = survey(choice, "control_plane_keeps", schedule_of, |seed, schedule| run(seed, schedule, None));
        reports.iter().for_each(|report| totals.add(report));
        totals.missing()
    });
    eprintln!("{totals} in {:.0} s", started.elapsed().as_secs_f64());
    totals.keep(started.elapsed());
}

#[test]
fn the_same_seed_is_the_same_run_of_the_control_plane() {
    assert_repeatable(|seed| run(seed, schedule_of(seed), None).map(|report| report.fingerprint));
}

#[test]
fn without_faults_everything_is_as_it_should_be() {
    let report = run(7, Vec::new(), None).expect("no invariant is violated");
    assert!(report.unknown == 0 && report.pods > 0 && !report.team.contains(&0), "{report:?}");
}

/// The bugs that the users expose without the team.
const USER_BUGS: [InjectedBug; 12] = [
    InjectedBug::ActUnfenced,
    InjectedBug::ForgetOwnWrites,
    InjectedBug::ResumeTooLate,
    InjectedBug::BookmarkAhead,
    InjectedBug::OverwriteOthers,
    InjectedBug::ActByOldCaches,
    InjectedBug::RefuseWhatIsDone,
    InjectedBug::BelieveInPods,
    InjectedBug::BindAgain,
    InjectedBug::GiveUpNamedPods,
    InjectedBug::KeepPodsThatWent,
    InjectedBug::MissNewAddresses,
];

#[test]
fn every_bug_planted_in_the_control_plane_is_found() {
    let run = |seed, bug| run(seed, schedule_for(bug, seed), Some(bug));
    assert_found("control-plane-planted", &sample(&USER_BUGS), catch, run);
}

/// Each bug that the team exposes, with the invariant that catches it, and the first seed to try.
const TEAM_BUGS: [(InjectedBug, &[&str], u64); 6] = [
    (InjectedBug::IgnorePendingReplicas, &[NO_SURPLUS], 1),
    (InjectedBug::MirrorOnlyOnce, &["mirrored slices follow their Endpoints"], 1),
    (InjectedBug::CollectLivePods, &["only surplus terminated pods are collected"], 1),
    (InjectedBug::CleanPendingRequests, &["only old signing requests are deleted"], 1),
    (InjectedBug::BindBeforeVictimsEnd, &["no node is overcommitted"], 1),
    (InjectedBug::ScheduleByOldCaches, &["no node is overcommitted"], 3),
];

#[test]
fn every_defect_planted_for_the_team_is_found() {
    let catch = |bug: InjectedBug| {
        let (_, by, first_seed) = TEAM_BUGS.into_iter().find(|(known, ..)| *known == bug).expect("a listed bug");
        Catch { by, first_seed }
    };
    let run = |seed: u64, bug: InjectedBug| {
        let schedule = if bug == InjectedBug::ScheduleByOldCaches { lag_and_change_leaders(seed) } else { Vec::new() };
        run_team(seed, schedule, bug)
    };
    assert_found("control-plane-defects", &sample(&TEAM_BUGS.map(|(bug, ..)| bug)), catch, run);
}

/// Leaders change in quick succession while most caches lag.
fn lag_and_change_leaders(seed: u64) -> Schedule {
    let rng = Rng::new(!seed);
    let faults = [Fault::CachesLag, Fault::Store(TransferLeader)].into_iter().cycle().take(80);
    faults.map(|fault| Step { pause: rng.millis(100..300), fault, seed: rng.bits(), heals: false }).collect()
}

fn catch(bug: InjectedBug) -> Catch {
    const END_STATE: &str = "controllers reach the end state";
    let (by, first_seed): (&[&str], u64) = match bug {
        InjectedBug::ActUnfenced => (&["one leader acts"], 2),
        InjectedBug::ForgetOwnWrites => (&[NO_SURPLUS], 1),
        InjectedBug::ResumeTooLate => (&[WATCHES], 4),
        InjectedBug::BookmarkAhead => (&[WATCHES], 2),
        InjectedBug::OverwriteOthers => (&["acknowledged writes are there"], 2),
        InjectedBug::ActByOldCaches => (&[NO_SURPLUS], 3),
        InjectedBug::RefuseWhatIsDone => (&["what was refused was not done"], 1),
        InjectedBug::BelieveInPods => (&["a rolling update keeps its budget"], 4),
        InjectedBug::BindAgain => (&["a pod is bound once"], 1),
        InjectedBug::GiveUpNamedPods => (&["a pod's name has one container at a time"], 2),
        InjectedBug::KeepPodsThatWent => (&[END_STATE, "Services lead to ready pods"], 1),
        InjectedBug::MissNewAddresses => (&[END_STATE, "Services lead to ready pods"], 1),
        _ => panic!("{bug:?} is none of the users' bugs"),
    };
    Catch { by, first_seed }
}

/// A bug that few schedules expose gets only the faults that do, so that the search is short whatever the seeds stand for.
fn schedule_for(bug: InjectedBug, seed: u64) -> Schedule {
    let faults: &[Fault] = match bug {
        InjectedBug::ActUnfenced => &[Fault::Store(PauseLeader), Fault::Store(TransferLeader), Fault::CachesLag],
        InjectedBug::ActByOldCaches => &[Fault::Store(TransferLeader), Fault::CachesLag],
        InjectedBug::MissNewAddresses => &[Fault::NodeDies, Fault::Store(Compact), Fault::Store(Compact)],
        _ => return schedule_of(seed),
    };
    draw_from(&Rng::new(!seed), TORMENT, |rng| *rng.pick(faults))
}

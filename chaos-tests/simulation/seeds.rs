//! Selects the seeds to run, and reports and shrinks a failing one.
//!
//! `KONTIKI_SEED` runs one seed, `KONTIKI_SEEDS` so many, `KONTIKI_HOURS` as many as there is time for, from a fresh one on.
//! `KONTIKI_SLOW=1` runs the longer series of `make test-slow`.
//! `KONTIKI_BUG` plants only the bug of that name, and tells in full how it was found.
//! `KONTIKI_LOG` is what the members' logs show, as `RUST_LOG` elsewhere, with simulated time: `KONTIKI_LOG=store=debug`.

use std::{
    collections::BTreeSet,
    fmt, thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use store::env::InjectedBug;
use tracing_subscriber::{
    EnvFilter,
    fmt::{format::Writer, time::FormatTime},
};

use crate::{
    evidence::Totals,
    faults::{self, Fault, Schedule},
    rng::Rng,
    run::{TORMENT, run, schedule_of},
    table,
};

const SEEDS: Seeds = Seeds { quick: 10, slow: 400 };
/// Seeds that have found a bug (docs/explanation/found-by-simulation.md); every test run has them.
const REGRESSIONS: &[u64] = &[3, 9, 15, 690, 887, 899, 990];
/// Runs spent on making a failure smaller.
const SHRINKING_RUNS: usize = 60;
/// A planted bug is found within so many seeds.
const SEEDS_PER_BUG: u64 = 100;

/// The name of the watch invariant, of the store and of the control plane.
pub(crate) const WATCHES: &str = "watches are ordered, unique, complete and honest";

/// How many seeds `make test` runs at least, and how many `make test-slow` runs.
#[derive(Clone, Copy)]
pub(crate) struct Seeds {
    pub(crate) quick: u64,
    pub(crate) slow: u64,
}

/// Whether this is `make test-slow`.
pub(crate) fn is_slow() -> bool {
    setting("KONTIKI_SLOW").is_some_and(|slow| slow > 0)
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// The time that has passed in a simulation.
struct Simulated;

impl FormatTime for Simulated {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        thread_local!(static BEGAN: tokio::time::Instant = tokio::time::Instant::now());
        write!(out, "{:9.3}", BEGAN.with(tokio::time::Instant::elapsed).as_secs_f64())
    }
}

pub(crate) fn show_logs() {
    let Ok(filter) = std::env::var("KONTIKI_LOG") else { return };
    let shown =
        tracing_subscriber::fmt().with_env_filter(EnvFilter::new(filter)).with_timer(Simulated).with_ansi(false);
    // Another test of the same run may have done it.
    drop(shown.with_writer(std::io::stderr).try_init());
}

/// Which seeds are to be run.
#[derive(Default)]
pub(crate) struct Choice {
    first: u64,
    count: u64,
    deadline: Option<Instant>,
    /// Run besides, unless the environment names the seeds.
    regressions: Vec<u64>,
    /// The environment names a few seeds, in which not everything can happen.
    is_partial: bool,
}

impl Choice {
    pub(crate) fn of_the_environment(usual: Seeds, regressions: &[u64]) -> Self {
        show_logs();
        let deadline = setting("KONTIKI_HOURS").map(|hours| Instant::now() + Duration::from_secs(hours * 3600));
        let (first, count) = match (setting("KONTIKI_SEED"), setting("KONTIKI_SEEDS"), deadline) {
            (Some(seed), count, _) => (seed, count.unwrap_or(1)),
            (None, _, Some(_)) => (rand::random::<u32>().into(), u64::MAX / 2),
            (None, count, None) => (1, count.unwrap_or(if is_slow() { usual.slow } else { usual.quick })),
        };
        let is_named = setting("KONTIKI_SEED").or(setting("KONTIKI_SEEDS")).is_some();
        let regressions = if is_named { Vec::new() } else { regressions.to_vec() };
        Self { first, count, deadline, regressions, is_partial: is_named && count < usual.slow }
    }

    pub(crate) fn seeds(&self) -> impl Iterator<Item = u64> + Send + use<> {
        let deadline = self.deadline;
        let seeds = self.first..self.first + self.count;
        let range = seeds.clone();
        let regressions = self.regressions.clone().into_iter().filter(move |seed| !range.contains(seed));
        regressions.chain(seeds).take_while(move |_| deadline.is_none_or(|deadline| Instant::now() < deadline))
    }

    /// Runs the chosen seeds, and then more for as long as `run` returns something that has not happened yet.
    pub(crate) fn cover(&self, usual: Seeds, mut run: impl FnMut(&Self) -> Option<String>) {
        let (mut missing, mut count) = (run(self).filter(|_| !self.is_partial), self.count);
        while let Some(what) = missing {
            assert!(count < usual.slow, "{what}");
            missing = run(&Self { first: self.first + count, count: 2, ..Self::default() });
            count += 2;
        }
    }
}

/// Runs seeds on all cores until there are no more, or one fails.
pub(crate) fn run_all<R: Send>(
    seeds: impl Iterator<Item = u64> + Send,
    run: impl Fn(u64) -> Result<R, String> + Sync,
) -> (Vec<R>, Option<(u64, String)>) {
    let seeds = Mutex::new(seeds);
    let (reports, failure) = (Mutex::new(Vec::new()), Mutex::new(None));
    thread::scope(|scope| {
        for _ in 0..threads() {
            scope.spawn(|| {
                while failure.lock().is_none() {
                    let Some(seed) = seeds.lock().next() else { return };
                    match run(seed) {
                        Ok(report) => reports.lock().push(report),
                        Err(what) => {
                            failure.lock().get_or_insert((seed, what));
                        }
                    }
                }
            });
        }
    });
    (reports.into_inner(), failure.into_inner())
}

/// Leaves faults out as long as the run still fails.
fn shrink<S: Clone>(mut schedule: Vec<S>, fails: impl Fn(Vec<S>) -> bool) -> Vec<S> {
    let (mut runs, mut part) = (0, schedule.len().div_ceil(2));
    while part > 0 {
        let mut at = 0;
        while at < schedule.len() && runs < SHRINKING_RUNS {
            let mut smaller = schedule.clone();
            smaller.drain(at..(at + part).min(schedule.len()));
            runs += 1;
            if fails(smaller.clone()) {
                schedule = smaller;
            } else {
                at += part;
            }
        }
        part /= 2;
    }
    schedule
}

/// Runs the seeds that were chosen. A failure is made smaller, and told with the command that repeats it.
pub(crate) fn survey<S: Clone + fmt::Debug, R: Send>(
    choice: &Choice,
    test: &str,
    schedule_of: impl Fn(u64) -> Vec<S> + Sync,
    run: impl Fn(u64, Vec<S>) -> Result<R, String> + Sync,
) -> Vec<R> {
    let (reports, failure) = run_all(choice.seeds(), |seed| run(seed, schedule_of(seed)));
    let Some((seed, what)) = failure else { return reports };
    eprintln!("seed {seed}: {what}\nlooking for fewer faults that are enough");
    let schedule = shrink(schedule_of(seed), |schedule| run(seed, schedule).is_err());
    panic!(
        "seed {seed}: {what}\nrepeat it with: KONTIKI_SEED={seed} cargo test --workspace --test simulation {test}\n\
         these faults are enough: {schedule:#?}"
    );
}

/// Each seed passes, and leaves the same prints when it is run again.
pub(crate) fn assert_repeatable(fingerprint: impl Fn(u64) -> Result<u64, String>) {
    for seed in 1..=if is_slow() { 3 } else { 1 } {
        let first = fingerprint(seed).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        assert_eq!(fingerprint(seed), Ok(first), "seed {seed}");
    }
}

/// How a planted bug must be caught.
pub(crate) struct Catch {
    /// One of these invariants must fail. A run that violates only others does not count.
    pub(crate) by: &'static [&'static str],
    /// The search starts here. A change of timing reshuffles all seeds, so this only saves time.
    pub(crate) first_seed: u64,
}

/// Every third of the bugs for `make test`, and otherwise all. Each costs a whole run, and tests an invariant and not the product.
pub(crate) fn sample<B: Copy>(bugs: &[B]) -> Vec<B> {
    let wants_all = is_slow() || ["KONTIKI_BUG", "KONTIKI_EVIDENCE"].iter().any(|name| std::env::var(name).is_ok());
    bugs.iter().copied().step_by(if wants_all { 1 } else { 3 }).collect()
}

/// Each bug, planted, is caught by an invariant that is meant to. The seed and the invariant are kept in a table of this name.
pub(crate) fn assert_found<B: Copy + fmt::Debug + Sync, R>(
    name: &str,
    bugs: &[B],
    catch: impl Fn(B) -> Catch + Sync,
    run: impl Fn(u64, B) -> Result<R, String> + Sync,
) {
    let only = std::env::var("KONTIKI_BUG").ok();
    let is_wanted = |bug: &B| only.as_ref().is_none_or(|only| *only == format!("{bug:?}"));
    let wanted: Vec<B> = bugs.iter().copied().filter(is_wanted).collect();
    let (mut found, missed) = run_all(0..wanted.len() as u64, |at| {
        let bug = wanted[usize::try_from(at).unwrap_or_default()];
        let (seed, how) = search(&catch(bug), |seed| run(seed, bug).err()).map_err(|why| format!("{bug:?}: {why}"))?;
        let shown: String = how.chars().take(if only.is_some() { usize::MAX } else { 200 }).collect();
        eprintln!("{bug:?}: seed {seed}: {shown}");
        Ok((at, (table::words(&format!("{bug:?}")), format!("{seed}: {}", invariant(&how)))))
    });
    assert_eq!(missed.map(|(_, why)| why), None);
    found.sort();
    table::keep(
        name,
        ["planted bug", "first seed that catches it, and the invariant"],
        found.into_iter().map(|(_, row)| row),
    );
}

/// The first seed at which a named invariant fails, with that line of the run's violations.
fn search(catch: &Catch, violations: impl Fn(u64) -> Option<String>) -> Result<(u64, String), String> {
    let mut others = BTreeSet::new();
    for seed in catch.first_seed..catch.first_seed + SEEDS_PER_BUG {
        let violated = violations(seed).unwrap_or_default();
        if let Some(line) = violated.lines().find(|line| catch.by.contains(&invariant(line))) {
            return Ok((seed, line.to_owned()));
        }
        others.extend(violated.lines().map(|line| invariant(line).to_owned()));
    }
    Err(format!("{:?} did not catch it in {SEEDS_PER_BUG} seeds; these failed instead: {others:?}", catch.by))
}

/// A violation starts with the invariant's name and a colon.
fn invariant(violation: &str) -> &str {
    violation.split(':').next().unwrap_or_default()
}

#[test]
fn only_the_named_invariant_catches_a_planted_bug_and_the_search_goes_on() {
    let catch = Catch { by: &["meant"], first_seed: 5 };
    let from_7 = |seed| Some(if seed < 7 { "other: meant" } else { "other: a\nmeant: b" }.to_owned());
    assert_eq!(search(&catch, from_7), Ok((7, "meant: b".to_owned())));
    assert!(search(&catch, |_| Some("other: a".to_owned())).unwrap_err().ends_with(r#"{"other"}"#));
}

#[test]
fn more_seeds_are_run_until_everything_has_happened() {
    let mut seeds = Vec::new();
    let choice = Choice { first: 1, count: 3, ..Choice::default() };
    choice.cover(Seeds { quick: 3, slow: 20 }, |choice| {
        seeds.extend(choice.seeds());
        (!seeds.contains(&6)).then(|| "6 is missing".to_owned())
    });
    assert_eq!(seeds, [1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn seeds_that_found_a_bug_are_run_once_each() {
    let choice = Choice { first: 1, count: 3, regressions: vec![2, 690], ..Choice::default() };
    assert_eq!(choice.seeds().collect::<Vec<_>>(), [690, 1, 2, 3]);
}

#[test]
fn the_store_keeps_its_promises_under_every_seed() {
    let choice = Choice::of_the_environment(SEEDS, REGRESSIONS);
    let started = Instant::now();
    let mut totals = Totals::default();
    choice.cover(SEEDS, |choice| {
        let reports = survey(choice, "store_keeps", schedule_of, |seed, schedule| run(seed, schedule, None));
        reports.iter().for_each(|report| totals.add(report));
        totals.missing()
    });
    eprintln!("{totals} in {:.0} s", started.elapsed().as_secs_f64());
    totals.keep(started.elapsed());
}

#[test]
fn the_same_seed_is_the_same_run() {
    assert_repeatable(|seed| run(seed, schedule_of(seed), None).map(|report| report.fingerprint));
}

#[test]
fn every_planted_bug_is_found() {
    assert_found("store-planted", InjectedBug::ALL, catch, |seed, bug| run(seed, schedule_for(bug, seed), Some(bug)));
}

fn catch(bug: InjectedBug) -> Catch {
    let (by, first_seed): (&[&str], u64) = match bug {
        InjectedBug::AcknowledgeBeforeFlush => (&["acknowledged writes are there"], 3),
        InjectedBug::ForgetVote => (&["members go on"], 1),
        InjectedBug::ReadWithoutQuorum => (&["time goes forward"], 3),
        InjectedBug::ReadWhatIsThere => (&["time goes forward"], 1),
        InjectedBug::ProposeAnew => (&["an operation takes effect once or not at all", "each key is linearizable"], 1),
        InjectedBug::ResumeTooLate | InjectedBug::ProgressAheadOfEvents => (&[WATCHES], 1),
        InjectedBug::ApplyOutOfOrder => (&["members tell one story", "everybody catches up"], 2),
        InjectedBug::ExpireUnfenced => (&["a lease lives as long as it was granted"], 2),
        other => panic!("name the invariant that must catch {other:?}"),
    };
    Catch { by, first_seed }
}

/// A bug that few schedules expose gets only the faults that do, so that the search is short whatever the seeds stand for.
fn schedule_for(bug: InjectedBug, seed: u64) -> Schedule {
    match bug {
        InjectedBug::AcknowledgeBeforeFlush => {
            faults::draw_from(&Rng::new(!seed), TORMENT, |rng| *rng.pick(&[Fault::PowerLossOfAll, Fault::SlowDisk]))
        }
        _ => schedule_of(seed),
    }
}

//! Plays the same histories on Kontiki and on Kubernetes, acts as their kubelet, and compares the settled states.
//!
//! Reading order: `history`, `draw`, `batch`, `play`, `state`, `difference`.

mod actions;
mod batch;
mod control_plane;
mod difference;
mod draw;
mod guards;
mod history;
mod kinds;
mod kubelet;
mod mirror;
mod play;
mod report;
mod shrink;
mod stage;
mod state;

use std::path::Path;

use serde::{Deserialize, Serialize};

use self::{batch::Sides, difference::Failure, history::History, play::Match, state::State};
pub use self::{draw::Draw, history::Family, report::Report};
use crate::{
    error::{Error, Result},
    peer::read_cases,
    recording,
    server::Pace,
};

const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/histories/recording.jsonl.xz");
/// The histories that have once shown a fault.
const FOUND: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/histories/found.jsonl");
const SAMPLE: Draw = Draw { seed: 1, count: 60, family: None };

/// How often a history is played to learn whether its result is determined.
const REPETITIONS: usize = 3;
/// With more suspects than this, each is played again only once.
const REPEATED_SUSPECTS_MAX: usize = 100;

#[derive(Serialize, Deserialize)]
struct Recorded {
    history: History,
    states: Vec<State>,
}

/// Compares the controllers of the program `kontiki` with Kubernetes' on drawn histories.
///
/// # Errors
/// When a control plane does not start, or stops responding.
pub fn compare(kontiki: &Path, draw: &Draw, shrinks: bool) -> Result<Report> {
    eprintln!("drawing {} histories from seed {}", draw.count, draw.seed);
    judge_beside_kubernetes(kontiki, draw.histories(), shrinks)
}

/// The same for the histories of a file.
///
/// # Errors
/// As [`compare`], and when the file cannot be read.
pub fn rerun(kontiki: &Path, file: &Path, shrinks: bool) -> Result<Report> {
    judge_beside_kubernetes(kontiki, read_cases(file)?, shrinks)
}

/// Records Kubernetes' states for `found.jsonl` and for drawn histories, and compares `kontiki` with them.
///
/// # Errors
/// As [`compare`], and when the recording cannot be written.
pub fn record(kontiki: &Path) -> Result<Report> {
    let mut histories: Vec<History> = read_cases(Path::new(FOUND))?;
    histories.extend(SAMPLE.histories());

    let matches = Vec::from_iter(histories.iter().flat_map(|history| [history; REPETITIONS]).cloned().map(Match::new));
    batch::play(kontiki, &matches, Sides::Kubernetes, Pace::Patient)?;

    let mut recording = Vec::new();
    for repetitions in matches.chunks(REPETITIONS) {
        let history = repetitions[0].history.clone();
        let states = repetitions[0].expected.lock().clone();
        if repetitions.iter().all(|other| state::are_alike(&states, &other.expected.lock())) {
            recording.push(Recorded { history, states });
        } else {
            eprintln!("left out, since Kubernetes' states vary: {history}");
        }
    }
    recording::write(RECORDING, &recording)?;
    replay(kontiki)
}

/// Compares the program `kontiki` with the recording.
///
/// # Errors
/// When a master does not start, or the recording cannot be read.
pub fn replay(kontiki: &Path) -> Result<Report> {
    let recording: Vec<Recorded> = recording::read(RECORDING)?;
    let matches = recording.into_iter().map(|recorded| Match::recorded(recorded.history, recorded.states));
    judge(kontiki, &Vec::from_iter(matches), Sides::Kontiki)
}

fn judge_beside_kubernetes(kontiki: &Path, histories: Vec<History>, shrinks: bool) -> Result<Report> {
    let mut report = judge(kontiki, &Vec::from_iter(histories.into_iter().map(Match::new)), Sides::Both)?;
    if !shrinks || report.has_passed() {
        return Ok(report);
    }

    eprintln!("{report}\nshrinking");
    let mut shrunk = Vec::from_iter(report.examples().into_iter().map(|example| example.clone()));
    shrink::shrink(shrunk.iter_mut().collect(), |histories| {
        let matches = Vec::from_iter(histories.into_iter().map(Match::new));
        batch::play(kontiki, &matches, Sides::Both, Pace::Fast)?;
        Ok(matches.iter().map(Match::failure).collect())
    })?;

    // A removal can turn a history into a race.
    let shrunk = Vec::from_iter(shrunk.into_iter().map(|failure| Match::new(failure.history)));
    for (example, confirmed) in report.examples().into_iter().zip(confirm(kontiki, &shrunk, Sides::Both)?) {
        if let Some(confirmed) = confirmed {
            *example = confirmed;
        }
    }
    Ok(report)
}

fn judge(kontiki: &Path, matches: &[Match], sides: Sides) -> Result<Report> {
    if matches.is_empty() {
        return Err(Error::NoHistories);
    }
    batch::play(kontiki, matches, sides, Pace::Fast)?;

    let mut report = Report::default();
    let mut failures = Vec::new();
    let mut suspects = Vec::new();
    for played in matches {
        report.count(&played.verdict.lock());
        if let Some(failure) = played.failure() {
            let states = if sides == Sides::Kontiki { played.expected.lock().clone() } else { Vec::new() };
            suspects.push(Match::recorded(failure.history.clone(), states));
            failures.push(failure);
        }
    }

    for (first, confirmed) in failures.into_iter().zip(confirm(kontiki, &suspects, sides)?) {
        match confirmed {
            Some(confirmed) => report.add_confirmed(confirmed),
            None => report.add_transient(first),
        }
    }
    Ok(report)
}

/// Plays copies of each suspect patiently, and returns its failure if all of them have one.
fn confirm(kontiki: &Path, suspects: &[Match], sides: Sides) -> Result<Vec<Option<Failure>>> {
    let repetitions = if suspects.len() > REPEATED_SUSPECTS_MAX { 1 } else { REPETITIONS };
    let copies = suspects.iter().flat_map(|suspect| vec![suspect; repetitions]);
    let copies = Vec::from_iter(copies.map(|it| Match::recorded(it.history.clone(), it.expected.lock().clone())));
    batch::play(kontiki, &copies, sides, Pace::Patient)?;

    let failure = |copies: &[Match]| copies.iter().map(Match::failure).collect::<Option<Vec<_>>>()?.pop();
    Ok(copies.chunks(repetitions).map(failure).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_found_history_is_recorded() {
        let recording: Vec<Recorded> = recording::read(RECORDING).unwrap();
        let recorded = Vec::from_iter(recording.into_iter().map(|recorded| recorded.history));
        let found = read_cases(Path::new(FOUND)).unwrap();
        assert!(recorded.starts_with(&found), "run `make differential RUN='histories record'`");
    }
}

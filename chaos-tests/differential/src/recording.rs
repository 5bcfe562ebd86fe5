//! A sample of cases with their outcomes on Kubernetes, which the gate replays without a kube-apiserver.

use std::{
    fs,
    io::{self, Write as _},
    path::Path,
    process::{Command, Stdio},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    case::Case,
    catalog::Catalog,
    compare::compare,
    error::{Error, Result, in_file},
    execute::{self, Outcome},
    generate::Generator,
    peer::{Pair, read_cases},
    report::Report,
    server::Pace,
    start::Site,
    world::World,
};

const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/recording.jsonl.xz");
/// The cases that have once shown a fault.
const FOUND: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/found.jsonl");
const SEED: u64 = 1;
const REQUESTS: usize = 4000;

#[derive(Serialize, Deserialize)]
struct Recorded {
    case: Case,
    outcomes: Vec<Outcome>,
}

/// Records the outcomes on Kubernetes of `found.jsonl` and of drawn cases, and compares `kontiki` with them.
///
/// # Errors
/// As [`crate::compare`], and when the recording cannot be written.
pub fn record(kontiki: &Path) -> Result<Report> {
    let mut pair = Pair::start(kontiki)?;
    let catalog = Catalog::read(&mut pair.theirs)?;
    let mut generator = Generator::new(&catalog, SEED);

    let mut cases: Vec<Case> = read_cases(Path::new(FOUND))?;
    while cases.iter().map(|case| case.steps.len()).sum::<usize>() < REQUESTS {
        cases.push(generator.case());
    }

    let mut recording = Vec::new();
    for case in cases {
        let outcomes = execute::run(&mut pair.theirs, &case, Pace::Patient)?;
        recording.push(Recorded { case, outcomes });
    }
    drop(pair);

    write(RECORDING, &recording)?;
    replay(kontiki)
}

/// Compares the program `kontiki` with the recording.
///
/// # Errors
/// When the master does not start, or the recording cannot be read.
pub fn replay(kontiki: &Path) -> Result<Report> {
    let recording: Vec<Recorded> = read(RECORDING)?;
    let site = Site::new()?;
    let mut server = site.start_kontiki(kontiki)?;
    let mut world = World::create(&mut server)?;

    let mut report = Report::default();
    for recorded in recording {
        report.judge(&recorded.case, |case, pace| {
            // Nobody has recorded what Kubernetes does with a shrunk case, so there is nothing to compare it with.
            let theirs = if recorded.case.steps.starts_with(&case.steps) { recorded.outcomes.as_slice() } else { &[] };
            let ours = if theirs.is_empty() { Vec::new() } else { execute::run(&mut server, case, pace)? };
            Ok(compare(case, &ours, theirs))
        })?;
    }

    for path in world.changed_objects(&mut server)? {
        report.add_changed_object(server.name, &path);
    }
    report.finish()
}

/// Writes a compressed file with one line of JSON for each item.
pub(crate) fn write(file: &str, items: &[impl Serialize]) -> Result<()> {
    let lines = Vec::from_iter(items.iter().map(|item| serde_json::json!(item).to_string() + "\n"));
    compress(file, &lines.concat()).map_err(in_file(file))
}

pub(crate) fn read<T: DeserializeOwned>(file: &str) -> Result<Vec<T>> {
    let lines = decompress(file).map_err(in_file(file))?;
    let items = serde_json::Deserializer::from_slice(&lines).into_iter().collect::<serde_json::Result<_>>();
    items.map_err(|source| Error::Cases { path: file.into(), source })
}

fn compress(file: &str, text: &str) -> io::Result<()> {
    let mut xz = Command::new("xz").stdin(Stdio::piped()).stdout(fs::File::create(file)?).spawn()?;
    if let Some(mut input) = xz.stdin.take() {
        input.write_all(text.as_bytes())?;
    }
    if xz.wait()?.success() { Ok(()) } else { Err(io::Error::other("xz has failed")) }
}

fn decompress(file: &str) -> io::Result<Vec<u8>> {
    let output = Command::new("xz").args(["--decompress", "--stdout", file]).stderr(Stdio::inherit()).output()?;
    if output.status.success() { Ok(output.stdout) } else { Err(io::Error::other("xz has failed")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_found_case_is_recorded() {
        let recording: Vec<Recorded> = read(RECORDING).unwrap();
        let recorded = Vec::from_iter(recording.into_iter().map(|recorded| recorded.case));
        assert!(recorded.starts_with(&read_cases(Path::new(FOUND)).unwrap()), "run `make differential RUN=record`");
    }
}

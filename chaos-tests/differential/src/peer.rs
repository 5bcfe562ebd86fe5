//! Runs cases on Kontiki and on kube-apiserver side by side.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use serde::de::DeserializeOwned;

use crate::{
    case::Case,
    catalog::Catalog,
    compare::{self, Comparison},
    error::{Error, Result, in_file},
    execute::{self, Outcome},
    generate::Generator,
    report::Report,
    server::{Pace, Server},
    start::Site,
    world::World,
};

/// After this time, a run goes on with new servers and the next seed, before the master starts its controllers.
pub(crate) const SERVER_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// Both servers, each with the world.
pub(crate) struct Pair {
    ours: Server,
    pub(crate) theirs: Server,
    worlds: [World; 2],
    _site: Site,
}

impl Pair {
    pub(crate) fn start(kontiki: &Path) -> Result<Self> {
        let site = Site::new()?;
        let mut ours = site.start_kontiki(kontiki)?;
        let mut theirs = site.start_kubernetes(&[])?;
        let worlds = [World::create(&mut ours)?, World::create(&mut theirs)?];
        Ok(Self { ours, theirs, worlds, _site: site })
    }

    /// Also returns the outcomes on Kubernetes.
    pub(crate) fn run(&mut self, case: &Case, pace: Pace) -> Result<(Comparison, Vec<Outcome>)> {
        std::thread::scope(|scope| {
            let theirs = scope.spawn(|| execute::run(&mut self.theirs, case, pace));
            let ours = execute::run(&mut self.ours, case, pace)?;
            let theirs = theirs.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            Ok((compare::compare(case, &ours, &theirs), theirs))
        })
    }

    pub(crate) fn judge(&mut self, case: &Case, report: &mut Report) -> Result<()> {
        report.judge(case, |case, pace| Ok(self.run(case, pace)?.0))
    }

    fn check_worlds(&mut self, report: &mut Report) -> Result<()> {
        for (server, world) in [&mut self.ours, &mut self.theirs].into_iter().zip(&mut self.worlds) {
            for path in world.changed_objects(server)? {
                report.add_changed_object(server.name, &path);
            }
        }
        Ok(())
    }
}

/// Compares the program `kontiki` with kube-apiserver on at least so many requests, drawn from the seed.
///
/// # Errors
/// When a server does not start, or cannot be reset between two cases.
pub fn compare(kontiki: &Path, mut seed: u64, requests: usize) -> Result<Report> {
    let mut report = Report::default();
    while report.requests() < requests {
        eprintln!("{} of {requests} requests; going on with seed {seed}", report.requests());
        let started = Instant::now();
        let mut pair = Pair::start(kontiki)?;
        let catalog = Catalog::read(&mut pair.theirs)?;

        let mut generator = Generator::new(&catalog, seed);
        while report.requests() < requests && started.elapsed() < SERVER_LIFETIME {
            pair.judge(&generator.case(), &mut report)?;
        }
        pair.check_worlds(&mut report)?;
        seed = seed.wrapping_add(1);
    }
    report.finish()
}

/// Compares the program `kontiki` with kube-apiserver on the cases of a file.
///
/// # Errors
/// As [`compare`], and when the file cannot be read.
pub fn rerun(kontiki: &Path, file: &Path) -> Result<Report> {
    let cases: Vec<Case> = read_cases(file)?;
    let mut report = Report::default();
    let mut pair = Pair::start(kontiki)?;
    for case in cases {
        pair.judge(&case, &mut report)?;
    }
    pair.check_worlds(&mut report)?;
    report.finish()
}

pub(crate) fn read_cases<T: DeserializeOwned>(file: &Path) -> Result<Vec<T>> {
    let text = fs::read_to_string(file).map_err(in_file(file))?;
    let cases = serde_json::Deserializer::from_str(&text).into_iter().collect::<serde_json::Result<_>>();
    cases.map_err(|source| Error::Cases { path: file.to_owned(), source })
}

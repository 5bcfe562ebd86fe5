//! Confirms, shrinks and counts the findings of a run.

use std::{collections::BTreeMap, fmt};

use crate::{
    case::{Case, Step},
    compare::Comparison,
    error::{Error, Result},
    execute::Verdict,
    finding::{Class, Finding},
    server::Pace,
    shrink::shrink,
};

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of compared requests that got each verdict from Kontiki.
    verdicts: BTreeMap<Verdict, usize>,
    /// How often each entry of `known.yaml` applied.
    known: BTreeMap<(Class, &'static str), usize>,
    /// The number of differences that were gone when the servers' caches were given time.
    transient: usize,
    new: BTreeMap<(Class, String), NewFinding>,
}

#[derive(Debug)]
struct NewFinding {
    finding: Finding,
    case: Case,
    count: usize,
}

impl Report {
    /// Whether every difference has a reason in `known.yaml`.
    pub fn has_passed(&self) -> bool {
        self.new.is_empty()
    }

    pub(crate) fn requests(&self) -> usize {
        self.verdicts.values().sum()
    }

    pub(crate) fn finish(self) -> Result<Self> {
        if self.requests() == 0 { Err(Error::NoRequests) } else { Ok(self) }
    }

    /// Judges a case with `run`, and adds the result.
    ///
    /// Both servers' authorizers and admission plugins read caches that follow a write after a moment. A new difference
    /// therefore counts only if it remains when the case is run again with pauses.
    pub(crate) fn judge(&mut self, case: &Case, mut run: impl FnMut(&Case, Pace) -> Result<Comparison>) -> Result<()> {
        let mut comparison = run(case, Pace::Fast)?;
        if let Some(unseen) = comparison.findings.iter().rfind(|finding| self.is_unseen(finding)) {
            comparison = run(&case.up_to(unseen.step), Pace::Patient)?;
            self.transient += usize::from(!comparison.findings.iter().any(Finding::is_new));
        }

        for verdict in comparison.verdicts {
            *self.verdicts.entry(verdict).or_default() += 1;
        }
        for finding in comparison.findings {
            let example = if self.is_unseen(&finding) { smallest(case, &finding, &mut run)? } else { None };
            self.add(finding, example.as_ref().unwrap_or(case));
        }
        Ok(())
    }

    /// Adds the finding that an object of the world has changed, which no single case explains.
    pub(crate) fn add_changed_object(&mut self, server: &str, path: &str) {
        let case = Case { subject: path.to_owned(), steps: vec![Step::new(crate::users::ADMINISTRATOR, "GET", path)] };
        let detail = format!("{server} has changed {path}, for which it got only dry runs");
        self.add(Finding::new(Class::Stored, detail, &case, 0), &case);
    }

    fn is_unseen(&self, finding: &Finding) -> bool {
        finding.is_new() && !self.new.contains_key(&finding.signature())
    }

    fn add(&mut self, finding: Finding, case: &Case) {
        if let Some(reason) = finding.reason {
            *self.known.entry((finding.class, reason)).or_default() += 1;
            return;
        }
        let entry = self.new.entry(finding.signature()).or_insert_with(|| {
            // A long run shows what it finds at once.
            let new = NewFinding { finding, case: case.clone(), count: 0 };
            eprintln!("{new}");
            new
        });
        entry.count += 1;
    }
}

/// Shrinks the case, unless the smaller one only shows a cache's delay.
fn smallest(
    case: &Case,
    finding: &Finding,
    mut run: impl FnMut(&Case, Pace) -> Result<Comparison>,
) -> Result<Option<Case>> {
    let mut shows = |case: &Case, pace| {
        Ok(run(case, pace)?.findings.iter().any(|other| other.is_new() && other.signature() == finding.signature()))
    };
    let shrunk = shrink(case.up_to(finding.step), |smaller| shows(smaller, Pace::Fast))?;
    Ok(shows(&shrunk, Pace::Patient)?.then_some(shrunk))
}

impl fmt::Display for NewFinding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}\n{}", self.finding, serde_json::to_string(&self.case).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for new in self.new.values() {
            writeln!(formatter, "{:5} × {new}\n", new.count)?;
        }
        for ((class, reason), count) in &self.known {
            writeln!(formatter, "{count:5} × known, {class:?}: {reason}")?;
        }

        let count = |verdict| self.verdicts.get(&verdict).copied().unwrap_or_default();
        writeln!(
            formatter,
            "{} requests: {} allowed, {} authorized and then refused, {} denied. {} differences were gone after a pause.",
            self.requests(),
            count(Verdict::Allowed),
            count(Verdict::Refused),
            count(Verdict::Denied),
            self.transient,
        )?;
        if self.has_passed() {
            write!(formatter, "PASSED")
        } else {
            write!(formatter, "FAILED: {} new differences. See chaos-tests/differential/README.md", self.new.len())
        }
    }
}

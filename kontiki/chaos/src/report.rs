//! The reports of a run: a verdict line, JUnit XML, a Markdown summary and an HTML page.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use apimachinery::text::Columns;
use serde_json::{Value, json};

use crate::{
    args::RunArgs,
    oracles::{
        Finding,
        checks::{self, Amount, Judged, Measure, Outcome},
        evidence::Evidence,
    },
};

mod chart;
mod gaps;
mod html;
mod junit;
mod markdown;
mod outages;
mod overloads;
mod style;
mod timeline;
mod verdict;

/// The class of Kontiki's promises among the cases.
const PROMISES: &str = "promises";

/// A judged run.
pub(crate) struct Report<'a> {
    pub(crate) evidence: &'a Evidence,
    pub(crate) findings: &'a [Finding],
    pub(crate) seed: u64,
    /// The command that makes this run again.
    pub(crate) repeat: &'a str,
    /// When it began, on the wall clock.
    pub(crate) began: jiff::Timestamp,
    /// What the cluster is: "3 masters, 2 workers".
    pub(crate) cluster: String,
}

impl Report<'_> {
    /// Whether all checks passed, and all promises were kept.
    pub(crate) fn passed(&self) -> bool {
        self.reason().is_none()
    }

    /// Why the run has failed, if it has: its first failed case.
    fn reason(&self) -> Option<String> {
        let cases = self.cases();
        let mut failed = cases.iter().filter_map(|case| Some((case, case.outcome.failure()?)));
        let (first, why) = failed.next()?;
        let is_check = first.class != PROMISES;
        let reason =
            if is_check || self.evidence.has_promises() { format!("{}: {why}", first.name) } else { why.to_owned() };

        let further = failed.filter(|(case, _)| case.class != PROMISES || self.evidence.has_promises()).count();
        Some(if further > 0 { format!("{reason}; {further} more failed") } else { reason })
    }

    /// The user's checks and then the promises. Without `promises`, those are only what has kept the run from a verdict.
    fn cases(&self) -> Vec<Judged> {
        let mut shown =
            Vec::from_iter(self.findings.iter().filter(|it| self.evidence.has_promises() || it.outcome.is_err()));
        // What has ended a run explains the rest.
        shown.sort_by_key(|finding| !(finding.promise == crate::oracles::RUN_COMPLETED && finding.outcome.is_err()));
        let promises = shown.into_iter().map(|finding| Judged {
            class: PROMISES,
            name: finding.promise.to_owned(),
            outcome: finding.outcome.clone().map_or_else(Outcome::Failed, |_| Outcome::Passed),
            measures: Vec::new(),
        });
        checks::judge(self.evidence).into_iter().chain(promises).collect()
    }

    /// The names of the cases that failed. A run that broke off is an error, since it shows nothing about its steps.
    pub(crate) fn failed_checks(&self) -> Result<Vec<String>> {
        ensure!(self.evidence.errors.is_empty(), "the run broke off: {}", self.evidence.errors.join("; "));
        Ok(self.cases().into_iter().filter(|case| case.outcome.failure().is_some()).map(|case| case.name).collect())
    }

    /// The output of `-o json`. Times are in seconds, and shares in per cent.
    pub(crate) fn json(&self) -> Value {
        let number = |amount| match amount {
            Amount::Time(time) => time.as_secs_f64(),
            Amount::Percent(percent) => percent,
        };
        let measure = |it: &Measure| json!({"name": it.name, "value": number(it.value), "limit": it.limit.map(number)});
        let check = |it: &Judged| {
            json!({
                "class": it.class, "name": it.name, "failure": it.outcome.failure(), "skipped": it.outcome == Outcome::Skipped,
                "measures": Value::from_iter(it.measures.iter().map(measure)),
            })
        };

        let checks = Value::from_iter(self.cases().iter().map(check));
        let faults = Value::from_iter(self.evidence.injected.iter().map(|one| one.json()));
        json!({"passed": self.passed(), "reason": self.reason(), "repeat": self.repeat, "checks": checks, "faults": faults})
    }

    /// The lines for the terminal: the checks, the faults, and the verdict.
    pub(crate) fn lines(&self) -> Vec<String> {
        verdict::lines(self)
    }

    /// Writes the reports that were asked for.
    pub(crate) fn write(&self, args: &RunArgs) -> Result<()> {
        write(args, |_| true, [&|| junit::file(self), &|| markdown::page(self), &|| html::page(self)])
    }
}

/// Replaces the reports by failed ones that say why there is no verdict. Pipes and terminals cannot be rewritten, and get nothing.
pub(crate) fn write_unfinished(args: &RunArgs, why: &str) -> Result<()> {
    let is_no_stream = |path: &Path| !path.exists() || path.is_file() || path.is_dir();
    write(args, is_no_stream, [&|| junit::unfinished(why), &|| markdown::unfinished(why), &|| html::unfinished(why)])
}

/// A file that cannot be written does not keep the others from being replaced.
fn write(args: &RunArgs, is_wanted: impl Fn(&Path) -> bool, texts: [&dyn Fn() -> String; 3]) -> Result<()> {
    let mut outcome = Ok(());
    for (path, text) in [&args.junit, &args.summary, &args.report].into_iter().zip(texts) {
        let Some(path) = path.as_deref().filter(|path| is_wanted(path)) else { continue };
        let hint = || format!("cannot write {}: name a file in a folder that exists", path.display());
        outcome = outcome.and(fs::write(path, text()).with_context(hint));
    }
    outcome
}

/// The tables that only some runs have, with their titles. The first row is the heading, and a run without one has no rows.
fn tables(evidence: &Evidence) -> [(&'static str, Vec<Vec<String>>); 3] {
    [
        ("Machines", outages::at_machines(evidence)),
        ("Applications", outages::table(evidence)),
        ("Overloads", overloads::table(evidence)),
    ]
}

/// The word for a check's outcome.
fn word(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Passed => "ok",
        Outcome::Failed(_) => "FAILED",
        Outcome::Skipped => "skipped",
    }
}

/// A table in columns, for the terminal.
fn columns(table: &[Vec<String>]) -> Vec<String> {
    Columns { gap: "  ", is_numeric: true, ..Columns::PLAIN }.align(table)
}

/// Text as it may stand in XML and HTML.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            // XML 1.0 has no other control characters, not even escaped.
            control if control.is_control() && control != '\n' && control != '\t' => escaped.push('\u{fffd}'),
            other => escaped.push(other),
        }
    }
    escaped
}

/// A number with its thousands apart: 4,211.
fn thousands(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A duration as people read it: 3.2 ms, 0.38 s.
fn shown(time: Duration) -> String {
    match time.as_secs_f64() {
        seconds if seconds < 0.0995 => format!("{:.1} ms", seconds * 1000.0),
        seconds => format!("{seconds:.2} s"),
    }
}

/// The value below which this part of the sorted times lies.
fn quantile(sorted: &[Duration], part: f64) -> Duration {
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "an index within the slice")]
    let at = (part * sorted.len() as f64) as usize;
    sorted.get(at.min(sorted.len().saturating_sub(1))).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_times_are_easy_to_read() {
        assert_eq!(
            ["0", "999", "1,000", "4,211", "1,234,567"],
            [0, 999, 1000, 4211, 1_234_567].map(thousands).each_ref().map(String::as_str)
        );
        assert_eq!(shown(Duration::from_micros(3200)), "3.2 ms");
        assert_eq!(shown(Duration::from_millis(380)), "0.38 s");
        assert_eq!(quantile(&[1, 2, 3, 4].map(Duration::from_secs), 0.5), Duration::from_secs(3));
        assert_eq!(quantile(&[], 0.5), Duration::ZERO);
    }

    #[test]
    fn text_of_others_cannot_break_out() {
        assert_eq!(escape("<a href=\"x\">&'\u{1}"), "&lt;a href=&quot;x&quot;&gt;&amp;&#39;\u{fffd}");
    }
}

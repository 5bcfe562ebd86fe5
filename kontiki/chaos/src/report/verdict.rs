//! What the terminal shows in the end: the checks, the faults, the broken promises, and the verdict.

use apimachinery::text::printable;
use kontiki_access::output::counted;

use super::{Report, columns, tables, thousands, word};
use crate::oracles::{
    OUTSIDE_TRAFFIC,
    checks::{self, Judged, Outcome},
    evidence::Evidence,
    faults_took_effect, watches,
};

/// The lines. The last one begins with PASSED or FAILED.
pub(super) fn lines(report: &Report<'_>) -> Vec<String> {
    let evidence = report.evidence;
    let checks = checks::judge(evidence);
    let mut lines = section("Checks", checks.iter().flat_map(check_lines));
    lines.extend(section("Faults", fault_lines(evidence)));

    lines.push(String::new());
    for finding in report.findings.iter().filter(|_| evidence.has_promises()) {
        match &finding.outcome {
            Err(why) => lines.push(format!("BROKEN: {}: {why}", finding.promise)),
            Ok(figures) if finding.promise == OUTSIDE_TRAFFIC && !evidence.traffic.is_empty() => {
                lines.push(figures.clone())
            }
            Ok(_) => {}
        }
    }
    lines.extend(tables(evidence).iter().flat_map(|(_, table)| columns(table)));

    match report.reason() {
        None => lines.push(format!("PASSED: {}", summary(report))),
        Some(reason) => lines.extend([summary(report), format!("FAILED: {reason}")]),
    }
    // A check's failure quotes the application.
    lines.iter().map(|line| printable(line)).collect()
}

/// Nothing, if there are no lines.
fn section(title: &str, lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines = lines.peekable();
    let head = lines.peek().map(|_| [String::new(), title.to_owned()]);
    head.into_iter().flatten().chain(lines).collect()
}

fn check_lines(check: &Judged) -> Vec<String> {
    let mut lines = vec![format!("  {:<8} {}", word(&check.outcome), check.name)];
    for measure in &check.measures {
        let limit = measure.limit.map_or_default(|limit| format!("   limit {limit}"));
        let mark = if measure.is_exceeded() { ", exceeded" } else { "" };
        lines.push(format!("{:13}{:<19}{:>9}{limit}{mark}", "", measure.name, measure.value.to_string()));
    }
    lines.extend(check.outcome.failure().map(|why| format!("{:13}{why}", "")));
    lines
}

/// A run with promises may have hundreds of faults, so it lists only those without an effect.
fn fault_lines(evidence: &Evidence) -> impl Iterator<Item = String> {
    let listed = evidence.injected.iter().filter(|one| one.proof.is_err() || !evidence.has_promises());
    listed.flat_map(|one| {
        let (word, effect) = match &one.proof {
            Ok(proof) => ("ok", proof.clone()),
            Err(why) => ("FAILED", format!("it had no effect: {why}")),
        };
        let lasted = (one.healed - one.began).as_secs_f64();
        let title = format!("  {word:<8} {} at {:.1} s, for {lasted:.1} s", one.title(), evidence.seconds(one.began));
        [title, format!("{:13}{effect}", "")]
    })
}

/// The run's counts in one line.
pub(super) fn summary(report: &Report<'_>) -> String {
    let evidence = report.evidence;
    let faults = faults(evidence);
    if !evidence.has_promises() {
        let checks = checks::judge(evidence);
        let passed = checks.iter().filter(|check| check.outcome == Outcome::Passed).count();
        return match checks.len() {
            0 => format!("no checks (add some, or a --probe, to judge your application); {faults}"),
            1 => format!("{passed} of 1 check passed; {faults}"),
            all => format!("{passed} of {all} checks passed; {faults}"),
        };
    }

    let (acknowledged, lost) = evidence.acknowledged_and_lost();
    let gap = evidence.longest_gap().map_or(0.0, |(_, _, gap)| gap.as_secs_f64());
    let wrongs = watches::wrongs(evidence);
    let doubled = match wrongs.doubled.len() {
        0 => String::new(),
        count => format!(", {} doubled", thousands(count)),
    };
    format!(
        "{} of {} acknowledged writes lost; longest write gap {gap:.2} s; {} resumed, {} lost{doubled}; {faults}",
        thousands(lost),
        thousands(acknowledged),
        counted(thousands(evidence.resumed()), "watch"),
        counted(thousands(wrongs.lost.len()), "event"),
    )
}

fn faults(evidence: &Evidence) -> String {
    let pairs = match faults_took_effect::overlaps(evidence) {
        0 => String::new(),
        1 => " (once two at once)".to_owned(),
        pairs => format!(" ({pairs} times two at once)"),
    };
    let ineffective = evidence.injected.iter().filter(|one| one.proof.is_err()).count();
    match (evidence.injected.len(), ineffective) {
        (0, _) => "no fault was injected".to_owned(),
        (1, 0) => "1 fault, which took effect".to_owned(),
        (1, _) => "1 fault, which had no effect".to_owned(),
        (all, 0) => format!("{all} faults{pairs}, all took effect"),
        (all, _) => format!("{all} faults{pairs}, {ineffective} had no effect"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::{
        self, Finding,
        evidence::{Evidence, sample::evidence},
    };

    fn report(evidence: &Evidence, findings: &[Finding]) -> (bool, Vec<String>) {
        let began = jiff::Timestamp::UNIX_EPOCH;
        let report = Report { evidence, findings, seed: 7, repeat: "", began, cluster: String::new() };
        (report.passed(), report.lines())
    }

    #[test]
    fn a_run_with_promises_names_those_that_are_broken() {
        let mut evidence = evidence();
        let (passed, lines) = report(&evidence, &oracles::judge(&evidence));
        let verdict = "PASSED: 0 of 200 acknowledged writes lost; longest write gap 0.50 s; 2 watches resumed, 0 events lost; \
                       1 fault, which took effect";
        assert!(passed && lines.last().unwrap() == verdict, "{lines:?}");

        evidence.writers[0].found.remove("write-00000003");
        evidence.heard[0].events.pop();
        let (passed, lines) = report(&evidence, &oracles::judge(&evidence));
        let text = lines.join("\n");
        assert!(!passed && text.contains("\nBROKEN: no acknowledged write is lost: write-00000003"), "{text}");
        assert!(text.contains("\n1 of 200 acknowledged writes lost;") && text.contains("1 event lost"), "{text}");
        assert!(lines.last().unwrap().starts_with("FAILED: no acknowledged write is lost: "), "{text}");
    }

    #[test]
    fn a_scenario_shows_its_checks_and_faults_and_no_promise() {
        let mut evidence = evidence();
        evidence.writers.clear();
        evidence.asked[0].limit = Some(std::time::Duration::from_secs(1));
        evidence.injected[0].proof = Ok("process 7 was killed".into());
        evidence.probes[0].samples[15..25].iter_mut().for_each(|sample| sample.failure = Some("\u{1b}down".into()));

        let (passed, lines) = report(&evidence, &oracles::judge(&evidence));
        let expected = r"
Checks
  FAILED   web
             longest outage           2 s
             total outage             2 s   limit 1 s, exceeded
             failed requests          20%
             p99 latency             3 ms
             total outage 2 s, above the limit of 1 s (from 3.0 s on: \u{1b}down)

Faults
  ok       kill-leader of m1 at 3.0 s, for 2.0 s
             process 7 was killed

0 of 1 check passed; 1 fault, which took effect
FAILED: web: total outage 2 s, above the limit of 1 s (from 3.0 s on: \u{1b}down)";
        assert_eq!((passed, lines.join("\n").as_str()), (false, expected));
    }

    #[test]
    fn a_fault_without_an_effect_is_the_reason_although_all_checks_pass() {
        let mut evidence = evidence();
        evidence.writers.clear();
        evidence.injected[0].proof = Err("0 packets dropped".into());
        let (passed, lines) = report(&evidence, &oracles::judge(&evidence));
        assert!(!passed);
        assert_eq!(lines.last().unwrap(), "FAILED: kill-leader of m1 at 3.0 s had no effect: 0 packets dropped");
    }
}

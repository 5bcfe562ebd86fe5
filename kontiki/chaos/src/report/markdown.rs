//! The Markdown summary, for CI systems.

use super::{Report, gaps, tables, verdict, word};
use crate::oracles::checks;

/// The file's text.
pub(super) fn page(report: &Report<'_>) -> String {
    let evidence = report.evidence;
    let mut page =
        format!("**{}.** {}\n\n", if report.passed() { "PASSED" } else { "FAILED" }, verdict::summary(report));
    page.extend(report.reason().map(|reason| format!("    {}\n\n", reason.replace('\n', " "))));
    page.push_str(&format!(
        "{}, seed {}.\n\n    {}\n",
        report.cluster,
        report.seed,
        report.repeat.replace('\n', "\n    ")
    ));

    let checks = checks::judge(evidence);
    page.extend(checks.first().map(|_| "\n| check | result | measured |\n|---|---|---|\n"));
    for check in checks {
        let measures = check.measures.iter().map(|measure| {
            let limit = measure.limit.map_or_default(|limit| format!(" (limit {limit})"));
            format!("{} {}{limit}", measure.name, measure.value)
        });
        page.push_str(&row([check.name, word(&check.outcome).to_owned(), Vec::from_iter(measures).join("; ")]));
    }

    page.push_str("\n| at | fault and victims | leader before | effect |\n|---|---|---|---|\n");
    for one in &evidence.injected {
        let effect = one.proof.clone().unwrap_or_else(|why| format!("**none**: {why}"));
        let at = format!("{:.1} s", evidence.seconds(one.began));
        page.push_str(&row([at, one.title(), one.leaders.0.clone(), effect]));
    }
    if evidence.has_promises() { page + &promises(report) } else { page }
}

fn promises(report: &Report<'_>) -> String {
    let mut page = "\n| promise | |\n|---|---|\n".to_owned();
    for finding in report.findings {
        let outcome = match &finding.outcome {
            Ok(how) => how.clone(),
            Err(why) => format!("**BROKEN**: {why}"),
        };
        page.push_str(&row([finding.promise.to_owned(), outcome]));
    }
    for (heads, rows) in tables(report.evidence).iter().filter_map(|(_, table)| table.split_first()) {
        page.push_str(&header(heads));
        page.extend(rows.iter().cloned().map(row));
    }

    let writers = report.evidence.writers.iter();
    let heads: Vec<String> =
        writers.map(|writer| format!("gap through the {}: median, 99 %, worst", writer.name)).collect();
    let heads = [vec!["fault".to_owned(), "times".to_owned()], heads].concat();
    page.push_str(&header(&heads));
    for kind in gaps::by_kind(report.evidence) {
        let cells = [kind.name, kind.times.to_string()].into_iter();
        page.push_str(&row(cells.chain(kind.gaps.iter().map(|gaps| gaps.join(", ")))));
    }
    page
}

/// The summary of a run without a verdict.
pub(super) fn unfinished(why: &str) -> String {
    format!("**No verdict.**\n\n    {}\n", why.replace('\n', "\n    "))
}

/// Begins a table.
fn header(heads: &[String]) -> String {
    format!("\n{}{}", row(heads.iter().cloned()), row(heads.iter().map(|_| "---".to_owned())))
}

fn row(cells: impl IntoIterator<Item = String>) -> String {
    // A bar would end the cell, a line break the table, and `<` would begin HTML.
    let cells: Vec<String> =
        cells.into_iter().map(|cell| cell.replace('<', "&lt;").replace('|', "\\|").replace('\n', " ")).collect();
    format!("| {} |\n", cells.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::{self, evidence::sample::evidence};

    #[test]
    fn promises_and_gaps_are_tables_that_nothing_breaks() {
        let mut evidence = evidence();
        evidence.injected[0].proof = Err("0 | packets\ndropped".into());
        let findings = oracles::judge(&evidence);
        let page = page(&Report {
            evidence: &evidence,
            findings: &findings,
            seed: 7,
            repeat: "kontiki chaos run",
            began: jiff::Timestamp::UNIX_EPOCH,
            cluster: "3 masters, 0 workers".into(),
        });
        assert!(page.starts_with("**FAILED.** 0 of 200 acknowledged writes lost;"), "{page}");
        assert!(page.contains("\n3 masters, 0 workers, seed 7.\n\n    kontiki chaos run\n"), "{page}");
        assert!(page.contains("\n| 3.0 s | kill-leader of m1 | m1 | **none**: "), "{page}");
        assert!(
            page.contains("\n| every fault took effect | **BROKEN**: ") && page.contains("0 \\| packets dropped"),
            "{page}"
        );
        assert!(page.ends_with("| kill-leader | 1 | 0.40 s, 0.40 s, 0.40 s | 0.40 s, 0.40 s, 0.40 s |\n"), "{page}");
    }
}

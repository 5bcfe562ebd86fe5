//! The HTML report: one self-contained file without scripts.

use kontiki_access::output::counted;

use super::{Report, escape, gaps, shown, style, tables, thousands, timeline, verdict, word};
use crate::faults::abridged;
use crate::oracles::{
    checks::{self, Judged, Measure, Outcome},
    evidence::Injected,
    watches,
};

/// All of it.
pub(super) fn page(report: &Report<'_>) -> String {
    let title = if report.passed() { "passed" } else { "failed" };
    let of_promises =
        |part: fn(&Report<'_>) -> String| if report.evidence.has_promises() { part(report) } else { String::new() };
    let parts = [
        header(report),
        of_promises(cards),
        checks(report),
        picture(report),
        schedule(report),
        of_promises(promises),
        tables(report.evidence).map(|(title, table)| section(title, &table)).concat(),
        of_promises(write_gaps),
        of_promises(kinds),
        logs(report),
        repeat(report),
    ];
    document(&format!("{title}, seed {}", report.seed), &parts.concat())
}

/// The page of a run without a verdict.
pub(super) fn unfinished(why: &str) -> String {
    let header = format!("<header><h1><span class=\"badge bad\">No verdict</span><br>{}</h1></header>\n", escape(why));
    document("no verdict", &header)
}

fn document(title: &str, main: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
         <title>kontiki chaos: {title}</title>\n<style>{}</style>\n</head>\n<body>\n<main>\n{main}</main>\n</body>\n</html>\n",
        style::SHEET,
    )
}

fn section(title: &str, table: &[Vec<String>]) -> String {
    let Some((heads, rows)) = table.split_first() else { return String::new() };
    let row = |tag: &str, cells: &[String]| {
        let cells: String = cells.iter().map(|cell| format!("<{tag}>{}</{tag}>", escape(cell))).collect();
        format!("<tr>{cells}</tr>\n")
    };
    let rows: String = rows.iter().map(|cells| row("td", cells)).collect();
    titled_table(title, &format!("\n{}{rows}", row("th", heads)))
}

fn header(report: &Report<'_>) -> String {
    let (class, word) = if report.passed() { ("good", "PASSED") } else { ("bad", "FAILED") };
    let reason = report.reason().map(|reason| format!("<p class=\"reason\">{}</p>", escape(&reason)));
    format!(
        "<header><div class=\"kicker\">kontiki chaos · {} · {} · {} s under faults · seed {}</div>\n\
         <h1><span class=\"badge {class}\">{word}</span><br>{}</h1>{}</header>\n",
        report.began.strftime("%Y-%m-%d %H:%M:%S UTC"),
        escape(&report.cluster),
        report.evidence.length.as_secs(),
        report.seed,
        escape(&verdict::summary(report)),
        reason.unwrap_or_default(),
    )
}

fn checks(report: &Report<'_>) -> String {
    let measure = |measure: &Measure| {
        let class = if measure.is_exceeded() { "measure no" } else { "measure" };
        let limit = measure.limit.map_or_default(|limit| format!("limit {limit}"));
        format!("<span class=\"{class}\"><small>{}</small>{}<small>{limit}</small></span>", measure.name, measure.value)
    };
    let row = |check: &Judged| {
        let class = match check.outcome {
            Outcome::Passed => "ok",
            Outcome::Failed(_) => "no",
            Outcome::Skipped => "",
        };
        let why = check.outcome.failure().map_or_default(|why| format!("<small>{}</small>", escape(why)));
        format!(
            "<tr><td class=\"w\"><span class=\"{class}\">{}</span></td><td>{}{why}</td><td class=\"w\">{}</td></tr>\n",
            word(&check.outcome),
            escape(&check.name),
            String::from_iter(check.measures.iter().map(measure)),
        )
    };

    let rows = String::from_iter(checks::judge(report.evidence).iter().map(row));
    if rows.is_empty() { rows } else { titled_table("Checks", &rows) }
}

fn cards(report: &Report<'_>) -> String {
    let evidence = report.evidence;
    let (acknowledged, lost) = evidence.acknowledged_and_lost();
    let wrongs = watches::wrongs(evidence);
    let effective = evidence.injected.iter().filter(|one| one.proof.is_ok()).count();
    let events: usize = evidence.heard.iter().map(|heard| heard.events.len()).sum();
    let gap = evidence.longest_gap().map(|(name, _, gap)| (name, shown(gap)));
    let (writer, gap) = gap.unwrap_or_default();
    let card = |is_good: bool, number: String, text: String| {
        let class = if is_good { "" } else { " bad" };
        format!("<div class=\"card{class}\"><b>{}</b><span>{}</span></div>\n", escape(&number), escape(&text))
    };
    let cards = [
        card(lost == 0, thousands(lost), format!("of {} acknowledged writes lost", thousands(acknowledged))),
        card(true, gap, format!("longest write gap ({writer})")),
        card(
            wrongs.lost.is_empty() && wrongs.doubled.is_empty(),
            thousands(wrongs.lost.len() + wrongs.doubled.len()),
            format!(
                "of {} events lost or doubled; {} resumed",
                thousands(events),
                counted(evidence.resumed(), "watch")
            ),
        ),
        card(
            effective == evidence.injected.len(),
            format!("{effective} of {}", evidence.injected.len()),
            "faults took effect".into(),
        ),
        card(true, thousands(evidence.operations.len()), "reads, writes and swaps put in one order".into()),
    ]
    .concat();
    format!("<div class=\"cards\">{cards}</div>\n")
}

fn picture(report: &Report<'_>) -> String {
    format!(
        "<h2>What happened</h2>\n<p class=\"note\">Time runs to the right. A fault is there while its band is; below it, what clients saw at that moment. \
         Latency is on a logarithmic scale. Red marks an outage, a failed check, or a pod that was not ready. Point at a shape for its numbers.</p>\n\
         <figure>{}</figure>\n",
        timeline::svg(report.evidence),
    )
}

fn logs(report: &Report<'_>) -> String {
    let pods = report.evidence.pods.iter().map(|(name, pod)| (escape(name), escape(&pod.logs())));
    let logs = pods.map(|(name, logs)| format!("<details><summary>{name}</summary><pre>{logs}</pre></details>\n"));
    report.evidence.pods.keys().take(1).map(|_| "<h2>Logs</h2>\n".to_owned()).chain(logs).collect()
}

fn write_gaps(report: &Report<'_>) -> String {
    format!(
        "<h2>Write gaps</h2>\n<p class=\"note\">For each fault, or two at once, the longest time without an acknowledged write, from its injection until the cluster was whole again. \
         Writers write about every 10 ms, or less often in a long run with overloads, so that is the least.</p>\n\
         <figure><div class=\"legend\"><span><i style=\"background:var(--etcd)\"></i>through the etcd port</span>\
         <span><i style=\"background:var(--api)\"></i>through the Kubernetes API</span></div>{}</figure>\n",
        gaps::histogram(report.evidence),
    )
}

fn promises(report: &Report<'_>) -> String {
    let row = |finding: &crate::oracles::Finding| {
        let (mark, detail) = match &finding.outcome {
            Ok(detail) => ("<span class=\"ok\">✓</span>", detail),
            Err(why) => ("<span class=\"no\">✗</span>", why),
        };
        let class = if finding.outcome.is_ok() { "" } else { " class=\"no\"" };
        format!("<tr><td>{mark}</td><td>{}</td><td{class}>{}</td></tr>\n", escape(finding.promise), escape(detail))
    };
    let rows: String = report.findings.iter().map(row).collect();
    titled_table("Promises", &format!("<tr><th></th><th>promise</th><th>what was seen</th></tr>\n{rows}"))
}

fn schedule(report: &Report<'_>) -> String {
    let evidence = report.evidence;
    let heads: String =
        evidence.writers.iter().map(|writer| format!("<th class=\"n\">gap, {}</th>", escape(writer.name))).collect();
    let row = |one: &Injected| {
        let gaps: String = evidence
            .writers
            .iter()
            .map(|writer| format!("<td class=\"n\">{}</td>", shown(evidence.gap_of(one, writer))))
            .collect();
        let (class, proof) = match &one.proof {
            Ok(proof) => ("", proof.clone()),
            Err(why) => (" class=\"no\"", format!("had no effect: {why}")),
        };
        let (before, after) = &one.leaders;
        let leaders = match after {
            Some(after) if after == before => before.clone(),
            after => format!("{before} → {}", after.as_deref().unwrap_or("nobody")),
        };
        let others: Vec<&str> = evidence.beside(one).map(|other| other.planned.fault.name).collect();
        let beside = if others.is_empty() { String::new() } else { format!(" beside {}", others.join(", ")) };
        let by_design = if one.planned.fault.stops_writes() { " (no quorum, so writes stop by design)" } else { "" };
        format!(
            "<tr><td class=\"n\">{:.1} s</td><td class=\"w\">{}</td><td>{}</td><td class=\"n\">{}</td><td{class}>{}{by_design}</td>\
             <td class=\"w\">{}</td>{gaps}<td class=\"n\">{}</td></tr>\n",
            evidence.seconds(one.began),
            escape(&format!("{}{beside}", one.planned.fault.name)),
            escape(&abridged(&one.hosts)),
            shown(one.healed.duration_since(one.began)),
            escape(&proof),
            escape(&leaders),
            one.recovered.map_or_else(|| "never".to_owned(), |at| shown(at.saturating_duration_since(one.healed))),
        )
    };
    let rows: String = evidence.injected.iter().map(row).collect();
    titled_table(
        "Faults",
        &format!(
            "<tr><th class=\"n\">at</th><th>fault</th><th>of</th><th class=\"n\">lasted</th>\
         <th>what shows that it took effect</th><th>leader</th>{heads}<th class=\"n\">whole after</th></tr>\n{rows}"
        ),
    )
}

fn kinds(report: &Report<'_>) -> String {
    let heads: String = report
        .evidence
        .writers
        .iter()
        .map(|writer| {
            let median = format!("<th class=\"n\">{0}: median</th>", escape(writer.name));
            format!("{median}<th class=\"n\">99 %</th><th class=\"n\">worst</th>")
        })
        .collect();
    let row = |kind: &gaps::OfKind| {
        let cells: String =
            kind.gaps.iter().flatten().map(|gap| format!("<td class=\"n\">{}</td>", escape(gap))).collect();
        format!("<tr><td>{}</td><td class=\"n\">{}</td>{cells}</tr>\n", escape(&kind.name), kind.times)
    };
    let rows: String = gaps::by_kind(report.evidence).iter().map(row).collect();
    titled_table(
        "Write gaps by kind of fault",
        &format!("<tr><th>fault</th><th class=\"n\">times</th>{heads}</tr>\n{rows}"),
    )
}

fn repeat(report: &Report<'_>) -> String {
    format!(
        "<h2>Repeat this run</h2>\n<p class=\"note\">The seed decides which fault comes when, for how long, and which host is hit among those that may be. \
         Who leads at that moment is up to the cluster.</p>\n<pre>{}</pre>\n",
        escape(report.repeat),
    )
}

fn titled_table(title: &str, rows: &str) -> String {
    format!("<h2>{title}</h2>\n<div class=\"scroll\"><table>{rows}</table></div>\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::{self, evidence::sample::evidence};

    #[test]
    fn the_page_has_everything_in_it_and_nothing_from_elsewhere() {
        let mut evidence = evidence();
        evidence.probes[0].name = "<script>".into();
        evidence.asked[0].name = "<script>".into();
        evidence.probes[0].samples[20].failure = Some("no <answer>".into());
        let findings = oracles::judge(&evidence);
        let report = Report {
            evidence: &evidence,
            findings: &findings,
            seed: 7,
            repeat: "kontiki chaos run --seed 7",
            began: jiff::Timestamp::UNIX_EPOCH,
            cluster: "3 masters, 2 workers".into(),
        };
        let page = page(&report);
        for shown in [
            "PASSED",
            "<small>total outage</small>203 ms<small>limit 10 s</small>",
            "0 of 200 acknowledged writes lost",
            "kontiki chaos run --seed 7",
            "m2 · term 2",
            "no &lt;answer&gt;",
        ] {
            assert!(page.contains(shown), "{shown} is missing");
        }
        for foreign in ["<script", "http://", "https://", "url(", "@import", "NaN", "inf\""] {
            assert!(!page.contains(foreign), "{foreign} is there");
        }
        assert_eq!(page.matches("<svg").count(), 2);
        assert_eq!(page.matches("<svg").count(), page.matches("</svg>").count());
    }
}

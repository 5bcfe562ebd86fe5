//! `kontiki history`: each retained revision of an object as a diff, with its time and field manager.

use std::io::IsTerminal as _;

use anyhow::Result;
use apimachinery::text::printable;
use apimachinery::view::{View as _, core::v1::Secret};
use kontiki_access::output::Output;
use serde::Serialize;
use serde_json::Value;

use crate::any_kind::{Api, Failure, JSON, Subject};

pub mod args;
mod diff;
mod response;
mod secrets;
#[cfg(test)]
mod tests;
mod writer;

use args::HistoryArgs;
use diff::Line;
use response::Response;

pub(crate) const LIMIT: u16 = 50;
pub(crate) const LIMIT_MAX: u16 = 500;

/// Which revisions are wanted.
#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(crate) limit: u16,
    pub(crate) before: Option<i64>,
    /// Show the values of a Secret.
    pub(crate) reveal: bool,
}

/// The output of `-o json`.
#[derive(Debug, Serialize)]
pub(crate) struct History {
    /// It begins with the object's creation.
    complete: bool,
    /// Older revisions are retained, and not shown.
    truncated: bool,
    /// How far back it reaches.
    note: String,
    /// The values of a Secret are hidden, as the last sentence of the note says.
    #[serde(skip)]
    hides_values: bool,
    /// Newest first.
    revisions: Vec<Revision>,
}

#[derive(Debug, Serialize)]
struct Revision {
    revision: i64,
    /// `created`, `modified`, `deleted`, or `oldest` for a state whose predecessor is not retained.
    r#type: String,
    time: Option<String>,
    manager: Option<String>,
    operation: Option<String>,
    subresource: Option<String>,
    diff: Vec<Line>,
}

/// Prints the revisions of one object.
pub async fn run(args: &HistoryArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let api = Api::connect(&args.subject.target).await?;
    let subject = api.subject_of(&args.subject).await?;
    let history =
        fetch(&api, &subject, Options { limit: args.limit, before: args.before, reveal: args.reveal }).await?;
    let color = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|it| it.is_empty());
    match args.subject.output {
        Output::Json => say(&kontiki_host::text::terminal_json(&history)?),
        Output::Table => say(&render(&history, color)),
    }
    Ok(())
}

pub(crate) async fn fetch(api: &Api, subject: &Subject, options: Options) -> Result<History, Failure> {
    let before = options.before.map_or_default(|revision| format!("&historyBefore={revision}"));
    // One more, to compare the oldest with.
    let path = format!("{}?history={}{before}", subject.path(), options.limit + 1);
    let response = api.get(&path, JSON).await?;
    if Response::of(&response).kind() != "History" {
        let message = format!("no history is kept for {}: it is served by another API server", subject.label());
        return Err(Failure::new(405, "MethodNotAllowed", message));
    }
    let subject = subject.clone();
    let built = tokio::task::spawn_blocking(move || build(&subject, response, options)).await;
    built.map_err(|error| Failure::new(500, "InternalError", error))?
}

/// Turns the master's versions into diffs.
fn build(subject: &Subject, response: Value, options: Options) -> Result<History, Failure> {
    let response = Response::of(&response);
    let versions = response.versions().to_vec();
    let since = match (response.compacted_time(), response.compacted_revision()) {
        (_, 0) => "the cluster was created".to_owned(),
        ("", revision) => format!("revision {revision}"),
        (time, revision) => format!("{time} (revision {revision})"),
    };
    if versions.is_empty() && !response.unreadable() {
        let message = match options.before {
            Some(before) => format!("{} has no retained revision before {before}", subject.describe()),
            None => format!("{} has not existed since {since}, which is as far as history reaches", subject.describe()),
        };
        return Err(Failure::new(404, "NotFound", message));
    }
    let is_secret = subject.r#type.api_version == "v1" && subject.r#type.kind == "Secret";
    let hides = is_secret && !options.reveal;
    let writers: Vec<_> =
        (0..versions.len()).map(|at| writer::of(versions[at], versions.get(at + 1).copied())).collect();
    let mut objects: Vec<Value> = versions.iter().map(|version| version.object().to_json()).collect();
    if hides {
        secrets::hide(objects.iter_mut().rev());
    } else if is_secret {
        objects.iter_mut().for_each(secrets::reveal);
    }
    let truncated = response.more() || versions.len() > usize::from(options.limit);
    let shown = if truncated { versions.len().saturating_sub(1) } else { versions.len() };
    let texts: Vec<String> = objects.into_iter().map(diff::yaml).collect();
    let deadline = std::time::Instant::now() + diff::TIME_MAX;
    let revision = |(at, writer): (usize, writer::Writer)| {
        let previous = texts.get(at + 1);
        let r#type = versions[at].type_();
        Revision {
            revision: versions[at].revision(),
            r#type: if r#type == "modified" && previous.is_none() { "oldest" } else { r#type }.to_owned(),
            time: writer.time,
            manager: writer.manager,
            operation: writer.operation,
            subresource: writer.subresource,
            diff: diff::lines(previous.map_or("", String::as_str), &texts[at], deadline),
        }
    };
    let revisions: Vec<Revision> = writers.into_iter().enumerate().take(shown).map(revision).collect();
    let complete = !truncated && revisions.last().is_some_and(|oldest| oldest.r#type == "created");
    let mut note = match revisions.last() {
        Some(oldest) if truncated => {
            format!("Older revisions are retained: `kontiki history --before {}` shows them.", oldest.revision)
        }
        _ if response.unreadable() => "Older revisions are encrypted with a key that was replaced.".to_owned(),
        _ if complete => {
            format!("This history begins with the object's creation. All changes since {since} are retained.")
        }
        _ => format!("History reaches back to {since}; the masters' --auto-compaction-retention sets how far."),
    };
    let hides_values = hides && versions.iter().any(|version| Secret::of(version.object()).data().is_set());
    if hides_values {
        note.push_str(" The Secret's values are hidden.");
    }
    Ok(History { complete, truncated, note, hides_values, revisions })
}

/// Oldest first, so that the newest is next to the prompt.
fn render(history: &History, color: bool) -> String {
    let paint = |code: &str, line: &str| match color && !code.is_empty() {
        true => format!("\x1b[{code}m{}\x1b[0m", printable(line)),
        false => printable(line),
    };
    let mut lines = Vec::new();
    for revision in history.revisions.iter().rev() {
        let what = if revision.r#type == "oldest" { "oldest retained state" } else { &revision.r#type };
        let mut title = format!("revision {}: {what}", revision.revision);
        title.extend(revision.time.iter().map(|time| format!(" at {time}")));
        title.extend(revision.manager.iter().map(|manager| format!(" by {manager}")));
        let how: Vec<&str> =
            [&revision.operation, &revision.subresource].into_iter().flatten().map(String::as_str).collect();
        if !how.is_empty() {
            title.push_str(&format!(" ({})", how.join(", ")));
        }
        lines.push(paint("1", &title));
        if revision.diff.is_empty() && revision.r#type == "modified" {
            lines.push("  (no field changed)".to_owned());
        }
        for Line { op, text } in &revision.diff {
            let code = match op {
                '+' => "32",
                '-' => "31",
                '@' => "36",
                _ => "",
            };
            lines.push(paint(code, format!("{op} {text}").trim_end()));
        }
        lines.push(String::new());
    }
    let note = printable(&history.note);
    let hint = history.hides_values.then(|| format!("{}: --reveal shows them.", note.trim_end_matches('.')));
    lines.push(hint.unwrap_or(note));
    lines.join("\n")
}

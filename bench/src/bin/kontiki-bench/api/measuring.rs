//! What the parts of this program share: the cost of a run, and the output.

use std::time::Duration;

use anyhow::Result;
use bench::{
    load::Figures,
    processes,
    table::{Run, say},
};

/// How long a server rests before its memory is looked at.
pub(crate) const REST: Duration = Duration::from_secs(60);
/// A cell without a figure.
pub(crate) const NONE: &str = "–";

/// Measures what a load costs the servers and this process.
pub(crate) async fn costed(pids: &[i32], load: impl Future<Output = Result<Figures>>) -> Result<Run> {
    let own = [i32::try_from(std::process::id())?];
    let before = (processes::processor_time(pids), processes::processor_time(&own));
    let figures = load.await?;
    let after = (processes::processor_time(pids), processes::processor_time(&own));
    Ok(Run::new(figures, after.0.saturating_sub(before.0), after.1.saturating_sub(before.1)))
}

/// Begins a table whose first column has the names of the rows.
pub(crate) fn say_head(first: &str, others: &[String]) {
    say(&format!("\n| {first} | {} |\n|---|{}", others.join(" | "), "---|".repeat(others.len())));
}

/// Prints a row of it.
pub(crate) fn say_row(name: &str, cells: &[String]) {
    say(&format!("| {name} | {} |", cells.join(" | ")));
}

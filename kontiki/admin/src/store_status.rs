//! `kontiki store status`: every member of the store in one table.

use anyhow::Result;
use apimachinery::text::printable;
use clap::{Args, Subcommand};
use kontiki_access::{
    connection::{Connection, TargetArgs},
    output::Output,
    store_report::MemberReport,
};
use kontiki_host::text::align;

/// Flags of `kontiki store`.
#[derive(Args, Clone, Debug)]
pub struct StoreArgs {
    #[command(subcommand)]
    pub(crate) command: StoreCommand,
}

/// Subcommands of `kontiki store`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum StoreCommand {
    /// Show each member's role, log position, lag, size, fsync latency and alarms
    Status {
        #[command(flatten)]
        target: TargetArgs,
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
}

/// The report, as text.
pub async fn run(args: StoreArgs) -> Result<String> {
    let StoreCommand::Status { target, output } = args.command;
    let report = Connection::find(&target)?.store_report().await?.store;
    if output == Output::Json {
        return Ok(serde_json::to_string_pretty(&report)?);
    }
    let heads =
        ["ID", "NAME", "VERSION", "ROLE", "TERM", "INDEX", "APPLIED", "LAG", "SIZE", "ON DISK", "FSYNC P99", "ALARMS"];
    let mut rows = vec![heads.map(str::to_owned).to_vec()];
    rows.extend(report.members.iter().map(row));
    let mut text = align(&rows);
    for warning in &report.warnings {
        text.push_str(&format!("\n{}\n", printable(warning)));
    }
    Ok(text)
}

fn row(member: &MemberReport) -> Vec<String> {
    let id = if member.id.is_empty() { "-" } else { &member.id };
    let identity = [id, &member.name, member.version.as_deref().unwrap_or("-"), member.role.text()];
    let state = match &member.state {
        Some(state) => [
            state.term.to_string(),
            state.index.to_string(),
            state.applied.to_string(),
            state.lag.to_string(),
            size(state.size_bytes),
            size(state.disk_bytes),
            state.fsync_p99_micros.map_or_else(|| "-".to_owned(), |micros| format!("{:.2} ms", micros / 1000.0)),
            if state.alarms.is_empty() { "none".to_owned() } else { state.alarms.join("; ") },
        ],
        None => ["-"; 8].map(str::to_owned),
    };
    identity.map(str::to_owned).into_iter().chain(state).collect()
}

#[allow(clippy::cast_precision_loss, reason = "three digits are shown")]
fn size(bytes: i64) -> String {
    match bytes {
        ..=9_999 => format!("{bytes} B"),
        10_000..=9_999_999 => format!("{:.1} KiB", bytes as f64 / 1024.0),
        _ => format!("{:.1} MiB", bytes as f64 / (1 << 20) as f64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_access::store_report::{MemberState, Role};

    #[test]
    fn a_member_is_shown_by_its_role_lag_and_alarms() {
        let silent = MemberReport { id: "07".into(), name: "m1".into(), ..MemberReport::default() };
        assert_eq!(row(&silent).join(" "), "07 m1 - silent - - - - - - - -");
        let state = MemberState {
            term: 2,
            index: 90,
            applied: 80,
            lag: 20,
            size_bytes: 20_480,
            disk_bytes: 40_960,
            fsync_p99_micros: Some(120.0),
            alarms: vec!["NOSPACE".into()],
        };
        let learner = MemberReport { role: Role::Learner, version: Some("0.1.0".into()), state: Some(state), ..silent };
        assert_eq!(row(&learner).join(" "), "07 m1 0.1.0 learner 2 90 80 20 20.0 KiB 40.0 KiB 0.12 ms NOSPACE");
    }
}

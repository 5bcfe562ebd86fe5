//! `kontiki monitoring`: the files for Prometheus that match this binary's metrics.

use clap::Subcommand;

const RULES: &str = include_str!("../../../packaging/monitoring/rules.yaml");
/// It ends with the key under which the rules belong.
const VALUES: &str = include_str!("../../../packaging/monitoring/values.yaml");

/// What to print.
#[derive(Clone, Copy, Subcommand)]
pub(super) enum File {
    /// Print the values for the chart kube-prometheus-stack, which include the alert rules
    Values,
    /// Print the alert rules, as a rule file for any Prometheus
    Rules,
}

impl File {
    pub(super) fn text(self) -> String {
        let (before, indent) = match self {
            Self::Values => (VALUES, "    "),
            Self::Rules => ("", ""),
        };
        before.to_owned() + &Vec::from_iter(RULES.lines().map(|line| format!("{indent}{line}"))).join("\n")
    }
}

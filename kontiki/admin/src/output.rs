//! The output formats of reports.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;

/// How a report is printed.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Output {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
}

/// The flag `-o` of the commands that list.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct OutputArgs {
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

impl OutputArgs {
    /// What to print for a report. Both forms come from the one value, so they cannot differ in what they list.
    pub(crate) fn render<T: Serialize>(self, report: &T, table: impl FnOnce(&T) -> String) -> Result<String> {
        match self.output {
            Output::Table => Ok(table(report).trim_end().to_owned()),
            Output::Json => Ok(kontiki_host::text::terminal_json(report)?),
        }
    }
}

/// A list. It is an object in JSON, so that it can get further fields.
#[derive(Serialize)]
pub(crate) struct List<T> {
    pub(crate) items: Vec<T>,
}

/// A table's cell for a value that may be absent.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

//! The output formats of reports.

use anyhow::Result;
use clap::{Args, ValueEnum};
use rustix::fs::{FileType, Mode};
use serde::{Deserialize, Serialize};

/// How a report is printed.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Output {
    /// For people; `text` means the same
    #[default]
    #[value(alias = "text")]
    Table,
    /// For programs
    Json,
}

/// The flag `-o` of the commands that list.
#[derive(Args, Clone, Copy, Debug)]
pub struct OutputArgs {
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
}

impl OutputArgs {
    /// What to print for a report. Both forms come from the one value, so they cannot differ in what they list.
    pub fn render<T: Serialize>(self, report: &T, table: impl FnOnce(&T) -> String) -> Result<String> {
        match self.output {
            Output::Table => Ok(table(report).trim_end().to_owned()),
            Output::Json => Ok(kontiki_host::text::terminal_json(report)?),
        }
    }
}

/// A list. It is an object in JSON, so that it can get further fields.
#[derive(Serialize, Deserialize)]
pub struct List<T> {
    /// What is listed.
    pub items: Vec<T>,
}

/// A table's cell for a value that may be absent.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// A number with its noun, like `1 pod`, `2 pods` or `3 watches`.
pub fn counted(number: impl ToString, noun: &str) -> String {
    let number = number.to_string();
    let ending = match number.as_str() {
        "1" => "",
        _ if noun.ends_with('s') || noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{number} {noun}{ending}")
}

/// For commands that print a key. A shell creates the file of `> admin.yaml` readable by everybody.
pub fn keep_private() {
    let output = std::io::stdout();
    if rustix::fs::fstat(&output).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile) {
        // Some file systems have no modes.
        rustix::fs::fchmod(&output, Mode::RUSR | Mode::WUSR).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let texts = [counted(0, "pod"), counted(1, "watch"), counted(2, "watch"), counted("1,001", "loss")];
        assert_eq!(texts, ["0 pods", "1 watch", "2 watches", "1,001 losses"]);
    }
}

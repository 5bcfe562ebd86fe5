//! Flags of `kontiki ui`, `kontiki why` and `kontiki history`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::TargetArgs;

/// How an explanation is printed.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    /// For people
    #[default]
    Text,
    /// For programs
    Json,
}

/// One object of a cluster.
#[derive(Args, Clone, Debug)]
pub(crate) struct ObjectArgs {
    /// The object, as for kubectl: deployment/web
    #[arg(value_name = "TYPE/NAME")]
    pub(crate) object: String,
    /// The name, if the first argument is only the type
    pub(crate) name: Option<String>,
    /// The object's namespace [default: that of the context]
    #[arg(short, long)]
    pub(crate) namespace: Option<String>,
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
}

/// Flags of `kontiki history`.
#[derive(Args, Clone, Debug)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    pub(crate) subject: ObjectArgs,
    /// Show at most this many revisions, the newest
    #[arg(long, value_name = "COUNT", default_value_t = crate::history::LIMIT)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(crate::history::LIMIT_MAX)))]
    pub(crate) limit: u16,
    /// Show only revisions before this one
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) before: Option<i64>,
    /// Show the values of a Secret
    #[arg(long)]
    pub(crate) reveal: bool,
}

/// Flags of `kontiki ui`.
#[derive(Args, Clone, Debug)]
pub(crate) struct UiArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// The port on 127.0.0.1 [default: a free one]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Only print the link
    #[arg(long)]
    pub(crate) no_browser: bool,
    /// For development: serve the page from this directory
    #[arg(long, value_name = "DIR", env = "KONTIKI_UI_DIR", hide = true)]
    pub(crate) assets: Option<PathBuf>,
}

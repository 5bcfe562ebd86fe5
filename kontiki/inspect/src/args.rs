//! The flags that name one object, for `kontiki why` and `kontiki history`.

use clap::{Args, ValueEnum};
use kontiki_admin::connection::TargetArgs;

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
pub struct ObjectArgs {
    /// The object, as for kubectl: deployment/web
    #[arg(value_name = "TYPE/NAME")]
    pub(crate) object: Option<String>,
    /// The name, if the first argument is only the type
    pub(crate) name: Option<String>,
    /// The namespace [default: that of the context; all for `why` without an object]
    #[arg(short, long)]
    pub(crate) namespace: Option<String>,
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
}

//! The flags of `kontiki history`.

use clap::Args;

use super::{LIMIT, LIMIT_MAX};
use crate::args::ObjectArgs;

/// Flags of `kontiki history`.
#[derive(Args, Clone, Debug)]
#[command(mut_args = |flag| if flag.get_id() == "object" { flag.required(true) } else { flag })]
pub struct HistoryArgs {
    #[command(flatten)]
    pub(crate) subject: ObjectArgs,
    /// Show at most this many revisions, the newest
    #[arg(long, value_name = "COUNT", default_value_t = LIMIT)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(LIMIT_MAX)))]
    pub(crate) limit: u16,
    /// Show only revisions before this one
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) before: Option<i64>,
    /// Show the values of a Secret
    #[arg(long)]
    pub(crate) reveal: bool,
}

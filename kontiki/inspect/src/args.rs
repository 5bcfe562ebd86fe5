//! The flags that name one object, for `kontiki why` and `kontiki history`.

use clap::Args;
use kontiki_access::{connection::TargetArgs, output::Output};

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
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
}

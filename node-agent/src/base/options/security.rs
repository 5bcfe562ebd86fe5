//! Flags for container isolation.

use std::path::PathBuf;

use clap::{ArgAction, Args};

use crate::base::runtime_handlers::parse_flag;

/// Container isolation.
#[derive(Debug, Clone, Args)]
pub struct SecurityOptions {
    /// Use RuntimeDefault for containers without a seccomp profile; with false they are Unconfined
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub seccomp_default: bool,
    /// Make RuntimeDefault refuse socketcall, which opens AF_ALG and AF_VSOCK sockets; most 32-bit x86 programs lose their network
    #[arg(long)]
    pub seccomp_refuse_socketcall: bool,
    /// The directory of Localhost seccomp profiles [default: state/seccomp in the agent's directory]
    #[arg(long, value_name = "DIR")]
    pub seccomp_profile_root: Option<PathBuf>,
    /// The OCI runtime of a RuntimeClass handler: the path of its program and any flags, or `kontiki` for the agent's own
    #[arg(long, value_name = "HANDLER=COMMAND,...", value_delimiter = ',', value_parser = parse_flag)]
    pub oci_runtime: Vec<String>,
}

//! The flags of `kontiki server` for alerts. The URLs are not checked by clap, whose errors would print them.

use std::path::PathBuf;

use clap::Args;

/// Where the cluster reports its problems.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Alerts (shared by all masters)")]
pub(crate) struct AlertArgs {
    /// Post each problem of `kontiki why` here when it begins and ends, in Alertmanager's webhook format
    #[arg(long, value_name = "URL", hide_env_values = true)]
    pub(crate) alert_to: Option<String>,
    /// Post a heartbeat here every minute while there is a quorum, for a dead man's switch
    #[arg(long, value_name = "URL", hide_env_values = true)]
    pub(crate) alert_heartbeat_to: Option<String>,
    /// The CAs of those servers' certificates [default: this machine's CAs]
    #[arg(long, value_name = "FILE")]
    pub(crate) alert_ca_file: Option<PathBuf>,
}

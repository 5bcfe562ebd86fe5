//! Flags of the commands that give access to a cluster and show its state.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};

use super::{FolderArgs, TargetArgs, credentials::AdminArgs};

/// As long as a CA.
const LIFETIME_DAYS_MAX: u64 = 3650;

/// How a report is printed.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Output {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
}

/// Flags of `kontiki status`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// First wait up to this long, such as 2m, until every master responds and has caught up
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
}

/// Flags of `kontiki kubeconfig`.
#[derive(Args, Clone, Debug)]
pub(crate) struct KubeconfigArgs {
    #[command(flatten)]
    pub(crate) target: AdminArgs,
    /// The user's name [default: kubernetes-admin, in the group system:masters]
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// A group of the user; repeatable
    #[arg(long = "group", value_name = "GROUP", requires = "user")]
    pub(crate) groups: Vec<String>,
    /// How long the certificate is valid, such as 8h or 30d
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = duration)]
    pub(crate) lifetime: Duration,
    /// The cluster's name in the file; give each cluster its own if you merge their files
    #[arg(long, default_value = "kontiki")]
    pub(crate) name: String,
    /// For clients without kontiki: point at the --api-vip address, or else at this master
    #[arg(long)]
    pub(crate) plain: bool,
    /// Like --plain, but point at this name or address, such as that of a load balancer
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) server: Option<String>,
    /// The kontiki executable on the client's machine [default: kontiki if that is on PATH here, or else this executable]
    #[arg(long, value_name = "PATH", conflicts_with_all = ["plain", "server"])]
    pub(crate) command: Option<PathBuf>,
    /// The loopback port of the proxy on the client's machine [default: a random one from 20000 to 29999]
    #[arg(long, value_name = "PORT", conflicts_with_all = ["plain", "server"], value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) proxy_port: Option<u16>,
}

/// Which kubeconfig `kontiki credential` and `kontiki proxy` serve.
#[derive(Args, Clone, Debug)]
pub(crate) struct CredentialArgs {
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
    /// Serve the file of `kontiki kubeconfig` that has this ID, not a cluster directory
    #[arg(long, value_parser = hex_id)]
    pub(crate) id: Option<String>,
}

/// It becomes the name of a directory.
fn hex_id(text: &str) -> Result<String, String> {
    let is_valid = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_valid { Ok(text.to_owned()) } else { Err("an ID has 16 hexadecimal digits".to_owned()) }
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let syntax = || "write it like 90s, 8h or 30d".to_owned();
    let span: jiff::Span = text.parse().map_err(|_| syntax())?;
    let signed = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).map_err(|_| syntax())?;
    let allowed = Duration::from_secs(1)..=Duration::from_secs(LIFETIME_DAYS_MAX * 24 * 3600);
    let duration = Duration::try_from(signed).ok().filter(|duration| allowed.contains(duration));
    duration.ok_or_else(|| format!("it must be between 1s and {LIFETIME_DAYS_MAX}d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_may_have_days_and_is_bounded() {
        assert_eq!(duration("30d"), Ok(Duration::from_secs(30 * 24 * 3600)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        for bad in ["", "60", "0s", "-1h", "1y", "3651d", "soon"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_id_is_no_path() {
        assert!(hex_id("0123456789abcdef").is_ok());
        assert!(hex_id("../../../../../x").is_err());
    }
}

//! Options for an agent that runs under a service manager.

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// systemd ends a shutdown after 30 minutes, and the period is used twice.
const GRACE_PERIOD_MAX: Duration = Duration::from_secs(14 * 60);

/// Readiness, cgroup delegation and graceful node shutdown.
#[derive(Debug, Clone, Args)]
pub struct ServiceOptions {
    /// Longest termination grace period of a pod when the machine shuts down; at most 14m
    #[arg(long, value_name = "DURATION", default_value = "90s", value_parser = grace_period)]
    pub shutdown_grace_period: Duration,
    /// If this is cancelled when the agent is told to stop, the agent terminates its pods first.
    #[arg(skip)]
    pub machine_shutdown: CancellationToken,
    /// Receives whether the node is ready, or why it is not.
    #[arg(skip)]
    pub readiness: Option<watch::Sender<Result<(), String>>>,
    /// True while the agent's owner finds no master ready. Without it, the agent notices when a request fails.
    #[arg(skip)]
    pub masters_down: Option<watch::Receiver<bool>>,
    /// The masters behind the agent's client. With them, it opens tunnels, and a restored master can announce its address.
    #[arg(skip)]
    pub masters: Option<client::Masters>,
    /// The address that leads to the node from outside, and its `ExternalIP`.
    #[arg(skip)]
    pub external_address: Option<IpAddr>,
    /// The systemd service that the agent runs in. With it, the default parent cgroup of pods is a delegated scope.
    #[arg(skip)]
    pub systemd_unit: Option<String>,
    /// What the owner serves at the kubelet API and at the local socket, with their authorization.
    #[arg(skip)]
    pub routes: axum::Router,
}

fn grace_period(text: &str) -> Result<Duration, String> {
    let period = apimachinery::duration::parse(text).ok();
    period.filter(|period| *period <= GRACE_PERIOD_MAX).ok_or_else(|| "use a duration from 0s to 14m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_is_a_bounded_duration() {
        assert_eq!(grace_period("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(grace_period("0"), Ok(Duration::ZERO));
        for text in ["", "30", "-1s", "15m", "soon"] {
            assert!(grace_period(text).is_err(), "{text}");
        }
    }
}

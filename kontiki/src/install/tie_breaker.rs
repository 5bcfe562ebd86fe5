//! Which settings apply to a tie-breaker, and how `install` treats one.

use anyhow::{Result, bail, ensure};
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, DISABLE_AGENT, Service};
use kontiki_master::ServerArgs;
use kontiki_pki::identity::Master;

use super::{STAMP, args::InstallArgs, shared_flags};

/// The key of `--tie-breaker`.
pub(super) const KEY: &str = "tie-breaker";
/// The keys of `kontiki server` that have an effect on a tie-breaker. `init` gets a refusal of its own.
const APPLICABLE: [&str; 17] = [
    "advertise-address",
    "client-port",
    "clock-ahead",
    DISABLE_AGENT,
    "disable-upgrade",
    "init",
    "join",
    "memory-budget",
    "name",
    "peer",
    "peer-port",
    "quota-backend-bytes",
    "reboot-command",
    "server-dir",
    KEY,
    "token",
    "zone",
];

fn is_applicable(key: &str) -> bool {
    APPLICABLE.contains(&key)
}

fn refuse_inapplicable(given: &Config) -> Result<()> {
    match given.0.keys().find(|key| !is_applicable(key)) {
        Some(key) => {
            bail!("--{key} has no effect on a tie-breaker, which serves no API and runs no pods: leave it out")
        }
        None => Ok(()),
    }
}

/// Gives this `kontiki server` the kind of the master in its directory, so that another machine's file cannot keep it from starting.
pub(crate) fn prepare_process(args: &mut ServerArgs) -> Result<()> {
    // The start itself reports a damaged identity.
    if let Ok(Some(master)) = Master::load(&args.dir)
        && master.tie_breaker != args.tie_breaker
    {
        if args.tie_breaker {
            tracing::warn!("--tie-breaker is ignored, since this master has the cluster's keys: see `kontiki leave`");
        }
        args.tie_breaker = master.tie_breaker;
        args.init &= !master.tie_breaker;
    }
    if args.tie_breaker { check_process(args) } else { Ok(()) }
}

/// Refuses the flags and variables of this `kontiki server` that have no effect. Those in its file may be left from the machine's
/// time as another master, and only get a warning.
fn check_process(args: &ServerArgs) -> Result<()> {
    refuse_inapplicable(&shared_flags::given_to_this_master()?)?;

    let in_file = shared_flags::file_of(args)?;
    let keys = Service::Server.flags().into_iter().map(|(key, _)| key);
    let unused = Vec::from_iter(keys.filter(|key| in_file.0.contains_key(key) && !is_applicable(key)));
    if !unused.is_empty() {
        tracing::warn!(keys = unused.join(", "), "these settings have no effect on a tie-breaker: remove them");
    }
    Ok(())
}

/// Refuses an installation that contradicts `--tie-breaker`. `agent` is the one that this machine may have had.
pub(super) fn check_installation(args: &InstallArgs, agent: &AgentArgs) -> Result<()> {
    ensure!(args.restore.is_none(), "a tie-breaker cannot create a cluster: use --restore on another machine");
    ensure!(args.key.export_key.is_none(), "a tie-breaker has no recovery key: use --export-key on another master");
    refuse_inapplicable(&args.given)?;

    let disables_agent = args.given.get(DISABLE_AGENT);
    ensure!(disables_agent != Some("false"), "a tie-breaker runs no pods: leave --disable-agent=false out");
    ensure!(
        disables_agent.is_some() || !agent.dir.join(STAMP).exists(),
        "this machine is a node, and a tie-breaker runs no pods: drain it, and add --disable-agent to remove its agent"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_applicable_key_is_a_flag() {
        let flags = Service::Server.flags();
        for key in APPLICABLE.into_iter().filter(|key| *key != DISABLE_AGENT) {
            assert!(flags.iter().any(|(known, _)| known == key), "{key}");
        }
    }
}

//! Checks of a master's flags, before anything is written or joined.

use std::fs;

use anyhow::{Context as _, Result, bail};
use apiserver::{AdmissionOptions, RuntimeConfig};
use controllers::load_balancer::Pool;
use kontiki_pki::identity::Master;
use kontiki_upgrade::settings::{flags, keeper::Keeper};

use crate::{address, alerts::Receivers, api_vip, args::ServerArgs, creation::check_pool, own_settings};

/// Finds mistakes before anything is written or joined.
pub fn check_flags(args: &ServerArgs) -> Result<()> {
    check_kind(args)?;
    RuntimeConfig::parse(&args.runtime_config).context("--runtime-config")?;
    args.snapshots.schedule(&args.dir)?;
    args.backup.check()?;
    check_access_flags(args)?;
    args.master.advertise_address.map_or(Ok(()), |own| address::check_external(args, own))?;
    args.api_vip.map_or(Ok(()), |address| api_vip::check(address, args.master.advertise_address))?;
    if let Some(address) = args.api_vip.filter(|it| args.load_balancer_pool.iter().any(|pool| pool.contains(*it))) {
        bail!("--load-balancer-pool contains {address}, which is the --api-vip: leave it out of the pool");
    }
    let pool = Pool::union(&args.load_balancer_pool);
    // A new master is checked once it has chosen or learned the ranges.
    if let Ok(Some(Master { settings, .. })) = Master::load(&args.dir) {
        check_pool(&pool, &[&settings.service_cidr, &settings.cluster_cidr])?;
    }
    let ports = [args.master.api_port, args.master.client_port, args.master.peer_port];
    if ports[0] == ports[1] || ports[0] == ports[2] || ports[1] == ports[2] {
        bail!("--api-port, --client-port and --peer-port must differ");
    }
    Ok(())
}

/// Fails if an existing master would not start with these arguments and the settings that it inherits.
pub fn check_restart(args: &ServerArgs) -> Result<()> {
    // A start ignores what a tie-breaker does not need.
    if Master::load(&args.dir)?.is_none_or(|master| master.tie_breaker) {
        return Ok(());
    }

    let dir = args.dir.join("settings.next");
    let checked = Keeper::new(&args.dir).preview(own_settings::of(args), &dir).and_then(|flags| {
        let mut next: ServerArgs = flags::parse(&flags)?;
        next.tie_breaker = false;
        check_flags(&next)
    });
    drop(fs::remove_dir_all(&dir));
    checked
}

/// Whether a master is a tie-breaker is decided when it joins.
fn check_kind(args: &ServerArgs) -> Result<()> {
    if args.tie_breaker && args.init {
        bail!("a tie-breaker cannot create a cluster: use --init on another machine, and --join here");
    }

    // The start itself reports a damaged identity.
    let Ok(Some(master)) = Master::load(&args.dir) else { return Ok(()) };
    let dir = args.dir.display();
    match (master.tie_breaker, args.tie_breaker) {
        (true, false) => bail!(
            "{dir} holds a tie-breaker: add --tie-breaker. To make it a master that serves, run `kontiki leave`, and join again \
             with --tie-breaker=false"
        ),
        (false, true) => bail!(
            "{dir} holds a master with the cluster's keys: leave --tie-breaker out, or run `kontiki leave`, and join again with it"
        ),
        _ => Ok(()),
    }
}

/// Checks the admission plugins, and reads the files that the flags for ACME, alerts, OIDC, webhooks and the audit log name.
pub fn check_access_flags(args: &ServerArgs) -> Result<()> {
    AdmissionOptions::enabling(&args.enable_admission_plugins)?;
    args.acme.options()?;
    Receivers::of(&args.alerts)?;
    args.authentication.options()?.map_or(Ok(()), |options| options.check())?;
    args.webhooks.check()?;
    Ok(args.audit.options(&args.dir)?.map_or(Ok(()), |options| options.check())?)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn a_flag_does_not_change_the_kind_of_a_master() {
        let dir = tempfile::tempdir().unwrap();
        let check = |flags: &str| {
            let line = ["server", "--dir", dir.path().to_str().unwrap()].into_iter().chain(flags.split_whitespace());
            let command = ServerArgs::augment_args(Command::new("server")).mut_args(|flag| flag.env(None::<&str>));
            let args = ServerArgs::from_arg_matches(&command.get_matches_from(line)).unwrap();
            check_kind(&args).err().map_or_default(|error| error.to_string())
        };
        assert!(check("--tie-breaker --init").contains("--join"));

        let mut master = Master::sample();
        master.save(dir.path()).unwrap();
        assert_eq!(check("--tie-breaker=false"), "");
        assert!(check("--tie-breaker").contains("kontiki leave"));

        master.tie_breaker = true;
        master.save(dir.path()).unwrap();
        assert_eq!(check("--tie-breaker"), "");
        assert!(check("").contains("kontiki leave"));
    }
}

//! Dispatches the subcommands of `kontiki chaos`.

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_host::runtime::block_on;

use crate::{
    args::{ChaosArgs, ChaosCommand},
    faults::{guard, record},
    run::{self, manual},
};

/// Runs a command; false when a run broke a promise.
pub fn command(args: ChaosArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    block_on(dispatch(args, say))
}

async fn dispatch(args: ChaosArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    match args.command {
        ChaosCommand::Run(args) => return run::run(&args, say).await,
        ChaosCommand::List => manual::list(say),
        ChaosCommand::Kill(args) => manual::kill(&args, say).await?,
        ChaosCommand::Pause(args) => manual::pause(&args, say).await?,
        ChaosCommand::Cut(args) => manual::cut(&args, say).await?,
        ChaosCommand::PowerOff(args) => manual::power_off(&args, say).await?,
        ChaosCommand::PowerOn(args) => manual::power_on(&args, say)?,
        ChaosCommand::Heal(args) => manual::heal(&args.dir, say).await?,
        ChaosCommand::Guard(args) => guard::run(&args.dir)?,
    }
    Ok(true)
}

/// Undoes what a killed run left, where there is any; processes are left to the caller. A run that is under way is not
/// disturbed.
pub fn heal_leftovers(cluster: &Cluster, say: &mut dyn FnMut(&str)) -> Result<()> {
    if record::load(cluster)?.is_empty() {
        return Ok(());
    }
    match record::hold(cluster)? {
        Some(_held) => {
            for undone in record::heal_all_but_starts(cluster)? {
                say(&format!("Healed what `kontiki chaos` left: {}", undone.describe()));
            }
            if !record::load(cluster)?.is_empty() {
                say("`kontiki chaos` left the namespace of an overload: run `kontiki chaos heal` once the masters run");
            }
        }
        None => say("A `kontiki chaos` run is in progress and will heal its own faults"),
    }
    Ok(())
}

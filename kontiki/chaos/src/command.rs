//! Dispatches the subcommands of `kontiki chaos`.

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_host::runtime::block_on;

use crate::{
    args::{ChaosArgs, ChaosCommand, FaultArgs},
    faults::{guard, record},
    installed::{self, Kind},
    run::{self, manual},
};

/// Runs a command; false when a run broke a promise.
pub fn command(args: ChaosArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    block_on(dispatch(args, say))
}

async fn dispatch(args: ChaosArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    match args.command {
        ChaosCommand::Run(args) => return run::run(&args, say).await,
        ChaosCommand::List { output } => manual::list(output, say),
        ChaosCommand::Kill(args) => inject(Kind::Kill, &args, say).await?,
        ChaosCommand::Pause(args) => inject(Kind::Pause, &args, say).await?,
        ChaosCommand::Cut(args) => inject(Kind::Cut, &args, say).await?,
        ChaosCommand::PowerOff(args) => manual::power_off(&args, say).await?,
        ChaosCommand::PowerOn(args) => manual::power_on(&args, say)?,
        ChaosCommand::Heal(args) => manual::heal(&args.dir, say).await?,
        ChaosCommand::Guard(args) => guard::run(&args.dir)?,
    }
    Ok(true)
}

async fn inject(kind: Kind, args: &FaultArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    match (&args.via, kind) {
        (Some(via), _) => installed::run(kind, args, via, say).await,
        (None, Kind::Kill) => manual::kill(&args.victim, say).await,
        (None, Kind::Pause) => manual::pause(&args.victim, say).await,
        (None, Kind::Cut) => manual::cut(&args.victim, say).await,
    }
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

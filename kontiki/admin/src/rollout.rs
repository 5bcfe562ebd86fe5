//! `kontiki reboot` and `kontiki restart`: they hand a plan to the masters, and show what the cluster then does by itself.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::{
    text::printable,
    view::{View as _, core::v1::Node},
};
use clap::Args;
use kontiki_access::{
    api_access::ApiAccess,
    connection::{Connection, TargetArgs, is_denied},
    objects,
};
use kontiki_upgrade::rollout::{Action, Options, PATH, Phase, Request, Status};
use tokio::time::{Instant, sleep};

use crate::upgrade::{self, masters::Masters};

const PAUSE: Duration = Duration::from_millis(500);
/// Added to the plan's timeouts: a single master does not respond during its turn.
const SILENCE_MARGIN: Duration = Duration::from_secs(60);

/// Flags of `kontiki restart`.
#[derive(Args, Clone, Debug)]
pub struct RestartArgs {
    /// Only these machines [default: all]. Repeat the command to resume
    #[arg(value_name = "MACHINE")]
    machines: Vec<String>,
    /// Leave this machine out; repeatable
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    skip: Vec<String>,
    /// Stop when a machine is not back after this time, or when nothing has allowed its turn for as long
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = upgrade::seconds)]
    timeout: u32,
    /// End it early, and uncordon the node that it has cordoned
    #[arg(long, conflicts_with_all = ["machines", "skip", "timeout", "status"])]
    cancel: bool,
    /// Show how far the latest reboot, restart or change of settings has come
    #[arg(long, conflicts_with_all = ["machines", "skip", "timeout"])]
    status: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// Flags of `kontiki reboot`.
#[derive(Args, Clone, Debug)]
pub struct RebootArgs {
    #[command(flatten)]
    common: RestartArgs,
    /// Also evict the pods that no controller replaces
    #[arg(long, conflicts_with_all = ["cancel", "status"])]
    force: bool,
    /// Reboot the masters of a cluster with fewer than three voters, whose API is down meanwhile
    #[arg(long, conflicts_with_all = ["cancel", "status"])]
    allow_downtime: bool,
}

/// Runs `kontiki reboot`, which goes on if this is interrupted.
pub async fn reboot(args: &RebootArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let options = Options { force: args.force, allows_downtime: args.allow_downtime, ..Options::default() };
    run(Action::Reboot, &args.common, options, say).await
}

/// Runs `kontiki restart`, which goes on if this is interrupted.
pub async fn restart(args: &RestartArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    run(Action::Restart, args, Options::default(), say).await
}

async fn run(action: Action, args: &RestartArgs, mut options: Options, say: &mut dyn FnMut(&str)) -> Result<()> {
    let access = Connection::find(&args.target)?.api()?;
    let masters = Masters::of(access.clone()).await?;
    if args.status {
        let status: Status = masters.get(PATH).await?;
        lines(&status).iter().for_each(|line| say(line));
        say(&status.rollout.map_or_else(|| "Nothing has been rolled out.".to_owned(), |it| printable(&it.summary())));
        return Ok(());
    }

    if args.cancel {
        masters.post(PATH, &Request::Cancel(action)).await?;
    } else {
        options.machines = args.machines.iter().cloned().collect();
        options.skipped = args.skip.iter().cloned().collect();
        options.timeout_seconds = args.timeout;
        check_nodes(&access, &masters, &mut options).await?;
        masters.post(PATH, &Request::Start(action, options)).await?;
        say(&format!("The cluster goes on with the {action} by itself, also if you interrupt this command."));
    }
    follow(&masters, say).await
}

/// Leaves out the nodes that run no Kontiki agent. Fails if another one is not Ready, unless a rollout is open already.
async fn check_nodes(access: &ApiAccess, masters: &Masters, options: &mut Options) -> Result<()> {
    let is_open = masters.get::<Status>(PATH).await?.rollout.is_some_and(|plan| plan.is_open());
    for object in upgrade::nodes(access).await? {
        let objects::Node { name, ready, .. } = objects::node(&object);
        let is_named = options.machines.contains(&name);
        if options.skipped.contains(&name) || !(is_named || options.machines.is_empty()) {
            continue;
        }

        let shown = printable(&name);
        if Node::of(&object).status().node_info().container_runtime_version().starts_with("kontiki://") {
            ensure!(ready || is_open, "node {shown} is not Ready: repair it, or leave it out with --skip {shown}");
        } else {
            ensure!(!is_named, "node {shown} runs no Kontiki agent");
            options.skipped.insert(name);
        }
    }
    Ok(())
}

/// The services that are done, and what the plan waits for.
fn lines(status: &Status) -> Vec<String> {
    let done = status.rollout.iter().flat_map(|plan| &plan.done).map(|service| format!("{service}: done"));
    let waiting = (!status.waiting.is_empty()).then(|| format!("waiting: {}", status.waiting));
    done.chain(waiting).map(|line| printable(&line)).collect()
}

/// Prints the progress until the plan has ended or stopped. Fails unless it has done what it was to do.
pub(crate) async fn follow(masters: &Masters, say: &mut dyn FnMut(&str)) -> Result<()> {
    let began = Instant::now();
    let mut deadline = began + SILENCE_MARGIN;
    let mut followed = None;
    let mut shown = BTreeSet::new();
    loop {
        let status: Status = match masters.get(PATH).await {
            Ok(status) => status,
            Err(error) if is_denied(&error) || Instant::now() > deadline => {
                return Err(error.context("cannot follow the cluster any longer: see `kontiki restart --status`"));
            }
            Err(_) => {
                sleep(PAUSE).await;
                continue;
            }
        };
        let plan = status.rollout.as_ref().filter(|plan| *followed.get_or_insert(plan.id) == plan.id);
        let plan = plan.context("another rollout has begun meanwhile: see `kontiki restart --status`")?;
        deadline = Instant::now() + Duration::from_secs(plan.options.timeout_seconds.into()) * 2 + SILENCE_MARGIN;

        for line in lines(&status).into_iter().filter(|line| shown.insert(line.clone())) {
            say(&format!("{:>4} s  {line}", began.elapsed().as_secs()));
        }
        match plan.phase {
            Phase::Rolling | Phase::Cancelling => sleep(PAUSE).await,
            Phase::Stopped | Phase::Finished if plan.failure.is_some() => bail!(printable(&plan.summary())),
            _ => {
                say(&plan.summary());
                return Ok(());
            }
        }
    }
}

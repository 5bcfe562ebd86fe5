//! Manual faults, which last until `kontiki chaos heal`.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use kontiki_access::{
    cluster::{Cluster, Host},
    etcd::Access,
};
use kontiki_admin::output::Output;
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    args::{PowerOffArgs, VictimArgs},
    faults::{
        self, link, power, process,
        record::{self, Undo},
    },
    observer::Observer,
    usage::{Usage, cluster},
};

/// How long it may take to find out who leads.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(10);

/// The faults, one line each.
pub(crate) fn list(output: Output, say: &mut dyn FnMut(&str)) {
    if output == Output::Json {
        let items = Vec::from_iter(faults::named().map(|fault| json!({"name": fault.name, "about": fault.about})));
        return say(&format!("{:#}", json!({"items": items})));
    }
    for fault in faults::named() {
        say(&format!("{:<25} {}", fault.name, fault.about));
    }
}

/// Kills the process of a host.
pub(crate) async fn kill(args: &VictimArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let victim = Victim::find(args).await?;
    let running = process::of(&victim.cluster, &victim.host.name, victim.role)?;
    record::add(&victim.cluster, &[Undo::Start(victim.host.name.clone(), victim.role.to_owned())])?;
    process::signal(&running, Signal::SIGKILL).await?;
    victim.tell("was killed", "start it again", say).await;
    Ok(())
}

/// Stops the process of a host.
pub(crate) async fn pause(args: &VictimArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let victim = Victim::find(args).await?;
    let running = process::of(&victim.cluster, &victim.host.name, victim.role)?;
    record::add(&victim.cluster, &[Undo::Continue(running)])?;
    process::signal(&running, Signal::SIGSTOP).await?;
    victim.tell("is paused", "resume it", say).await;
    Ok(())
}

/// Pulls the cable of a host.
pub(crate) async fn cut(args: &VictimArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let victim = Victim::find(args).await?;
    record::add(&victim.cluster, &[Undo::PlugIn(victim.host.name.clone())])?;
    link::set(&victim.cluster, &victim.host.name, false)?;
    victim.tell("is cut off", "reconnect it", say).await;
    Ok(())
}

/// Cuts the power of a host.
pub(crate) async fn power_off(args: &PowerOffArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let victim = Victim::find(&args.victim).await?;
    record::add(&victim.cluster, &power::boot(&victim.cluster, &victim.host.name))?;
    power::cut(&victim.cluster, &victim.host.name, power::run_dir(args.keep_run_dir)).await?;
    victim.tell("was powered off", "boot it", say).await;
    Ok(())
}

/// Undoes the power cut of one host.
pub(crate) fn power_on(args: &VictimArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let (cluster, host) = (cluster(&args.folder.dir)?, &args.victim);
    let Some(_held) = record::hold_with_timeout(&cluster)? else {
        bail!("another `kontiki chaos` is running on this cluster: wait until it finishes");
    };
    if !record::load(&cluster)?.contains(&Undo::PowerOn(host.clone())) {
        return Err(Usage(format!("{host} is not off: name a host that `kontiki chaos power-off` has hit")).into());
    }
    record::heal_one(&cluster, &power::boot(&cluster, host))?;
    say(&format!("{host} has power, and its processes are started."));
    Ok(())
}

/// Undoes everything that is written down.
pub(crate) async fn heal(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    let cluster = cluster(dir)?;
    let held = record::hold_with_timeout(&cluster)?;
    let Some(_held) = held else {
        bail!("a `kontiki chaos` run is in progress and heals its own faults; stop it with Ctrl-C");
    };
    let (undone, _) = record::heal(&cluster)?;
    if undone.is_empty() {
        say("There is nothing to heal.");
    }
    for undone in undone {
        say(&format!("Healed: {}", undone.describe()));
    }
    Ok(())
}

/// A host that is about to be hit.
struct Victim {
    cluster: Cluster,
    host: Host,
    role: &'static str,
    observer: Observer,
    leader: Option<(String, u64)>,
    _held: record::Hold,
}

impl Victim {
    async fn find(args: &VictimArgs) -> Result<Self> {
        let cluster = cluster(&args.folder.dir)?;
        let Some(held) = record::hold_with_timeout(&cluster)? else {
            bail!("another `kontiki chaos` is running on this cluster: wait until it finishes");
        };
        let observer = Observer::start(&cluster, &Access::load(&cluster.dir.join("etcd"))?);
        // A worker can be hit at once while no master runs.
        let is_worker = cluster.hosts.iter().any(|host| host.name == args.victim && !host.master);
        let leader = if is_worker { None } else { until(async || observer.leader()).await };
        let name = match args.victim.as_str() {
            "leader" => leader.as_ref().context("no master leads: `kontiki status` shows more")?.0.clone(),
            "follower" => {
                let (leader, _) = leader.as_ref().context("no master leads: `kontiki status` shows more")?;
                let runs = |host: &&Host| process::of(&cluster, &host.name, "server").is_ok();
                let mut followers = cluster.masters().filter(|host| host.name != *leader).filter(runs);
                followers.next().context("there is no running follower")?.name.clone()
            }
            host => host.to_owned(),
        };
        let Some(host) = cluster.hosts.iter().find(|host| host.name == name).cloned() else {
            let known: Vec<&str> = cluster.hosts.iter().map(|host| host.name.as_str()).collect();
            return Err(Usage(format!(
                "there is no host {name}: name leader, follower, or one of {}",
                known.join(", ")
            ))
            .into());
        };
        let role = if host.master { "server" } else { "agent" };
        Ok(Self { cluster, host, role, observer, leader, _held: held })
    }

    /// Says what was done, who leads now if that has changed, and how to undo it.
    async fn tell(&self, what: &str, undo: &str, say: &mut dyn FnMut(&str)) {
        let Host { name, .. } = &self.host;
        let began = Instant::now();
        match &self.leader {
            Some((leader, term)) if leader == name => {
                say(&format!("{name} {what}; it led term {term}."));
                let other =
                    until(async || self.observer.leader().filter(|(other, now)| other != leader && now > term)).await;
                match other {
                    Some((other, term)) => {
                        say(&format!("{other} leads term {term} after {:.2} s.", began.elapsed().as_secs_f64()));
                    }
                    None => say(&format!("No other master leads after {} s.", TIMEOUT.as_secs())),
                }
            }
            _ => say(&format!("{} of {name} {what}.", self.role)),
        }
        say(&format!("`kontiki chaos heal` to {undo}."));
    }
}

async fn until<T>(mut look: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match look().await {
            None if Instant::now() < deadline => sleep(PAUSE).await,
            found => return found,
        }
    }
}

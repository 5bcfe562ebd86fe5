//! `kontiki rotate`: replaces a key of the cluster while it runs.
//!
//! How far a rotation has come is in the store and nowhere else, so each command can be interrupted and repeated, on any master.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use apimachinery::view::{
    Any,
    core::v1::{Pod, VolumeProjection},
    metadata,
};
use clap::{Args, Subcommand};
use kontiki_access::{admin::Admin, objects};
use kontiki_pki::{
    keys::{self, Keys},
    records::{self, MasterStatus},
};
use proto::etcdserverpb::RequestOp;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::{cluster::into_items, master_dir::AdminArgs};

mod ca;
mod secrets_key;
mod service_account_key;
mod wireguard_keys;

/// How long running masters and nodes get to follow one step.
const TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(100);
/// The user that these commands are to the API.
const USER: &str = "kontiki:rotate";
/// How many dependents of an old key are named.
const NAMED_MAX: usize = 20;

/// Flags of `kontiki rotate`.
#[derive(Args, Clone, Debug)]
pub struct RotateArgs {
    #[command(flatten)]
    pub(crate) target: AdminArgs,
    #[command(subcommand)]
    pub(crate) command: RotateCommand,
}

/// What can be rotated. Each command is safe to interrupt and repeat.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum RotateCommand {
    /// Encrypt all Secrets with a new key, and retire the old one
    SecretsKey,
    /// Sign service account tokens with a new key; old tokens stay valid until --retire
    ServiceAccountKey(RetireArgs),
    /// Move to three new CAs; the old ones stay trusted until --retire
    Ca(RetireArgs),
    /// Have every node replace its WireGuard key; this one also works with a kubeconfig
    WireguardKeys(wireguard_keys::Flags),
}

/// The last step of a rotation.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct RetireArgs {
    /// Finish the rotation in progress by dropping the old key, unless something still depends on it
    #[arg(long)]
    pub(crate) retire: bool,
    /// Drop it even so
    #[arg(long, requires = "retire")]
    pub(crate) force: bool,
}

/// Runs one of the commands.
pub async fn run(args: RotateArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let RotateArgs { target, command } = args;
    match command {
        RotateCommand::SecretsKey => secrets_key::rotate(&target.connect().await?, say).await,
        RotateCommand::ServiceAccountKey(retire) => {
            service_account_key::rotate(&mut target.connect().await?, retire, say).await
        }
        RotateCommand::WireguardKeys(flags) => wireguard_keys::rotate(target.dir, flags, say).await,
        RotateCommand::Ca(retire) => {
            ca::rotate(&mut target.connect().await?, retire, say).await?;
            say("Earlier backups would restore the former CAs: make a new one with `kontiki backup save`.");
            Ok(())
        }
    }
}

/// Stores the next step, together with other changes.
async fn advance(admin: &mut Admin, mut also: Vec<RequestOp>, change: impl FnOnce(&mut Keys)) -> Result<()> {
    let mut keys = admin.keys().clone();
    change(&mut keys);
    keys.rotation.epoch = next_epoch(keys.rotation.epoch, apimachinery::clock::since_epoch().as_secs());
    also.push(records::put(keys::ROW, keys.seal(&admin.master_key)?));
    let stored = admin.txn(records::txn(vec![records::unchanged(keys::ROW, admin.keys_row.as_ref())], also)).await?;
    ensure!(stored, "another `kontiki rotate` is running: repeat this one when it has finished");
    admin.reload_keys().await
}

/// A restore or a recovery can take the cluster back to an earlier epoch, and nodes ignore any epoch below the one that they know.
/// So the next one is at least the time in Unix seconds.
fn next_epoch(epoch: u64, now: u64) -> u64 {
    (epoch + 1).max(now)
}

/// The masters once all that run have followed the last step.
#[derive(Default)]
struct Settled {
    followed: Vec<MasterStatus>,
    /// The names of the others. They follow when they are back.
    down: Vec<String>,
}

/// Waits until every running master uses the newest keys.
async fn settle(admin: &Admin) -> Result<Settled> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let (mut settled, mut waiting) = (Settled::default(), Vec::new());
        for member in admin.access.members(&admin.url(), true).await? {
            let (name, row) = (member.name.escape_debug(), admin.get(&MasterStatus::row(member.id)).await?);
            let url = member.client_urls.first().map_or("", String::as_str);
            match row.and_then(|row| serde_json::from_slice::<MasterStatus>(&row.value).ok()) {
                None => waiting.push(format!("master {name} has not reported its keys: start it, or remove it")),
                Some(status) if status.epoch >= admin.keys().rotation.epoch => settled.followed.push(status),
                Some(_) if admin.access.status(url).await.is_ok_and(|status| status.leader != 0) => {
                    waiting.push(format!("master {name} has not taken the new keys: see its log"));
                }
                Some(_) => settled.down.push(name.to_string()),
            }
        }
        if waiting.is_empty() {
            return Ok(settled);
        }
        if Instant::now() > deadline {
            bail!("{}. Then repeat this command", waiting.join("; "));
        }
        sleep(PAUSE).await;
    }
}

/// The Kubernetes API, as an administrator.
struct Api {
    kube: kube::Client,
}

impl Api {
    async fn connect(admin: &Admin) -> Result<Self> {
        Ok(Self { kube: admin.api_access(USER).await?.client("kontiki-rotate").await? })
    }

    async fn list(&self, path: &str) -> Result<Vec<Value>> {
        objects::get(&self.kube, path).await.map(into_items)
    }

    async fn running_pods(&self) -> Result<Vec<Value>> {
        self.list("/api/v1/pods?fieldSelector=status.phase%3DRunning").await
    }
}

/// `namespace/name`, safe to print.
fn full_name<'a>(object: impl Into<Any<'a>>) -> String {
    let metadata = metadata(object);
    format!("{}/{}", metadata.namespace().escape_debug(), metadata.name().escape_debug())
}

/// The sources of a pod's projected volumes.
fn projections(pod: Pod<'_>) -> impl Iterator<Item = VolumeProjection<'_>> {
    pod.spec().volumes().iter().flat_map(|volume| volume.projected().sources())
}

/// Says who still depends on an old key, one a line.
fn describe(old: &str, dependents: &[String]) -> String {
    if dependents.is_empty() {
        return format!("Nothing is known to depend on {old}.");
    }
    let mut lines = vec![format!("These still depend on {old}:")];
    lines.extend(dependents.iter().take(NAMED_MAX).map(|dependent| format!("  {dependent}")));
    if dependents.len() > NAMED_MAX {
        lines.push(format!("  and {} more", dependents.len() - NAMED_MAX));
    }
    lines.join("\n")
}

fn ensure_unused(old: &str, dependents: &[String], force: bool) -> Result<()> {
    ensure!(
        force || dependents.is_empty(),
        "nothing was retired. {}\nRepeat this command when that has changed, or add --force to cut them off",
        describe(old, dependents)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::next_epoch;

    #[test]
    fn a_step_after_a_restore_is_newer_than_the_steps_that_were_lost() {
        let lost = (0..3).fold(0, |epoch, _| next_epoch(epoch, 1000));
        assert!(next_epoch(0, 1060) > lost);
        assert_eq!(next_epoch(lost, 5), lost + 1, "a clock that is behind does no harm");
    }
}

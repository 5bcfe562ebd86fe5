//! `kontiki upgrade`: checks a package, hands it to a master, and shows what the cluster then does by itself.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::{View as _, core::v1::Node, metadata};
use clap::{Arg, ArgGroup, Args};
use kontiki_access::{
    api_access::ApiAccess,
    connection::{Connection, TargetArgs},
    objects,
    output::OutputArgs,
};
use kontiki_host::{flags::long_duration, release};
use kontiki_upgrade::{
    old_masters,
    plan::Phase,
    protocol::{Digest, Request, Settings},
};
use serde_json::Value;

use self::{masters::Masters, package::Binary};
use crate::cluster::into_items;

pub(crate) mod masters;
mod package;
mod progress;

/// Flags of `kontiki upgrade`.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("action").required(true).args(["packages", "commit", "rollback", "status"]))]
#[command(mut_args = output_needs_status)]
pub struct UpgradeArgs {
    /// A .deb, a tarball or a binary; one for each architecture of the cluster. Repeat the command to resume
    #[arg(value_name = "PACKAGE")]
    packages: Vec<PathBuf>,
    /// Make the upgrade final, and let the feature level rise
    #[arg(long)]
    commit: bool,
    /// Return every master and agent to the binary that it ran before the uncommitted upgrade
    #[arg(long)]
    rollback: bool,
    /// Show the state of the latest upgrade
    #[arg(long)]
    status: bool,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    start: StartArgs,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Args, Clone, Debug)]
#[group(conflicts_with_all = ["commit", "rollback", "status"])]
struct StartArgs {
    /// The SHA-256 checksum of each package, in their order [default: from the file SHA256SUMS beside it]
    #[arg(long, value_name = "HEX", value_delimiter = ',', value_parser = |text: &str| Digest::try_from(text.to_owned()))]
    sha256: Vec<Digest>,
    /// How long after the last restart the upgrade commits itself; `forever` waits for --commit
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = trial)]
    trial: Trial,
    /// How long a new binary may take to become ready before its machine returns to the former
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = seconds)]
    timeout: u32,
    /// Leave this node's agent as it is; repeatable
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    skip: Vec<String>,
    /// Where to save the backup [default: kontiki-before-upgrade-TIME.tar.age]
    #[arg(long, value_name = "FILE")]
    backup: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug)]
struct Trial(Option<u32>);

fn output_needs_status(flag: Arg) -> Arg {
    match flag.get_id() == "output" {
        true => flag.help("The output format of --status").conflicts_with_all(["packages", "commit", "rollback"]),
        false => flag,
    }
}

pub(crate) fn seconds(text: &str) -> Result<u32, String> {
    u32::try_from(long_duration(text)?.as_secs()).map_err(|error| error.to_string())
}

fn trial(text: &str) -> Result<Trial, String> {
    (text != "forever").then(|| seconds(text)).transpose().map(Trial)
}

/// Runs the command. An upgrade or a rollback goes on if this is interrupted.
pub async fn run(args: &UpgradeArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let binaries = tokio::task::block_in_place(|| unpack_all(&args.packages, &args.start.sha256, say))?;
    let access = Connection::find(&args.target)?.api()?;
    let masters = Masters::of(access.clone()).await?;
    if args.status {
        let status = masters.status().await?;
        say(&args.output.render(&progress::Report::of(&status), progress::table)?);
        return Ok(());
    }
    if args.commit || args.rollback {
        masters.request(&if args.commit { Request::Commit } else { Request::Rollback }).await?;
    } else {
        start(args, &binaries, &masters, &access, say).await?;
    }
    drop(binaries);
    progress::follow(&masters, say).await
}

fn unpack_all(packages: &[PathBuf], checksums: &[Digest], say: &mut dyn FnMut(&str)) -> Result<Vec<Binary>> {
    ensure!(checksums.is_empty() || checksums.len() == packages.len(), "give --sha256 once for each package");
    let mut binaries: Vec<Binary> = Vec::new();
    for (at, package) in packages.iter().enumerate() {
        let binary = package::open(package, checksums.get(at)).with_context(|| package.display().to_string())?;
        let architecture = binary.architecture;
        ensure!(binaries.iter().all(|it| it.architecture != architecture), "name only one package for {architecture}");
        say(&format!("{}: the checksum is right; it is for {architecture}.", package.display()));
        binaries.push(binary);
    }
    Ok(binaries)
}

async fn start(
    args: &UpgradeArgs,
    binaries: &[Binary],
    masters: &Masters,
    access: &ApiAccess,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    old_masters::refuse(access).await?;

    let mut settings = Settings {
        binaries: binaries.iter().map(|binary| (binary.architecture.to_owned(), binary.digest.clone())).collect(),
        skipped: BTreeSet::new(),
        timeout_seconds: args.start.timeout,
        trial_seconds: args.start.trial.0,
    };
    masters.request(&Request::Check(settings.clone())).await?;
    settings.skipped = skipped_nodes(&nodes(access).await?, &args.start.skip, &settings, say)?;
    let open = masters.status().await?.plan.filter(|plan| plan.phase.is_open() && plan.phase != Phase::RollingBack);
    if open.is_some_and(|plan| plan.settings.binaries == settings.binaries) && args.start.backup.is_none() {
        say("Resuming the upgrade; the backup was saved at its start.");
    } else {
        save_backup(args.start.backup.as_deref(), masters, say).await?;
    }
    say("Sending the binary to the cluster.");
    masters.start(binaries, settings).await?;
    say("The cluster upgrades itself now, also if you interrupt this command.");
    Ok(())
}

async fn save_backup(file: Option<&Path>, masters: &Masters, say: &mut dyn FnMut(&str)) -> Result<()> {
    let name =
        || format!("kontiki-before-upgrade-{}.tar.age", apimachinery::clock::now().strftime("%Y%m%d-%H%M%S")).into();
    let file = file.map_or_else(name, Path::to_owned);
    let saved = masters.save_backup(&file).await;
    saved.context("cannot save the backup (--backup names its file), so nothing was changed")?;
    say(&format!("Saved a backup to {}; the recovery key opens it.", file.display()));
    Ok(())
}

pub(crate) async fn nodes(access: &ApiAccess) -> Result<Vec<Value>> {
    let kube = access.client("kontiki-upgrade").await?;
    let listed = tokio::time::timeout(Duration::from_secs(30), objects::get(&kube, "/api/v1/nodes")).await;
    Ok(into_items(listed.context("the masters do not list the nodes")??))
}

/// The nodes that take no part. Fails if another one could not.
fn skipped_nodes(
    nodes: &[Value],
    asked: &[String],
    settings: &Settings,
    say: &mut dyn FnMut(&str),
) -> Result<BTreeSet<String>> {
    if let Some(unknown) = asked.iter().find(|name| nodes.iter().all(|node| metadata(node).name() != *name)) {
        bail!("--skip {unknown}: there is no such node; `kubectl get nodes` lists them");
    }
    let (mut skipped, mut foreign) = (asked.iter().cloned().collect::<BTreeSet<String>>(), 0);
    for node in nodes.iter().map(Node::of) {
        let name = printable(node.metadata().name());
        let runtime = printable(node.status().node_info().container_runtime_version());
        let architecture = printable(node.status().node_info().architecture());
        let is_ready = node.status().conditions().iter().any(|it| it.type_() == "Ready" && it.status() == "True");
        let problem = match runtime.strip_prefix("kontiki://") {
            Some(version) if is_ready && release::is_unsupported(version) => {
                bail!("node {name} runs {version}, so nothing was changed: {}", release::upgrade_path())
            }
            _ if skipped.contains(&name) => continue,
            None => {
                foreign += usize::from(skipped.insert(name));
                continue;
            }
            Some(_) if !settings.binaries.contains_key(&architecture) => {
                format!("needs a package for {architecture}: name one")
            }
            Some(_) if !is_ready => "is not Ready: repair it".to_owned(),
            Some(_) => continue,
        };
        bail!("node {name} {problem}, or leave it out with --skip {name}; nothing was changed");
    }
    if foreign > 0 {
        say(&format!("Leaving out the nodes that run no Kontiki agent: {foreign}."));
    }
    Ok(skipped)
}

#[cfg(test)]
mod tests {
    use clap::Command;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_cannot_take_part_must_be_skipped() {
        let binaries = [("amd64".to_owned(), Digest::try_from("0".repeat(64)).unwrap())].into();
        let settings = Settings { binaries, ..Settings::default() };
        let check = |runtime: &str, architecture: &str, ready: &str, asked: &[String]| {
            let info = json!({"containerRuntimeVersion": runtime, "architecture": architecture});
            let status = json!({"nodeInfo": info, "conditions": [{"type": "Ready", "status": ready}]});
            let nodes = [json!({"metadata": {"name": "w1"}, "status": status})];
            skipped_nodes(&nodes, asked, &settings, &mut |_| ()).map(|it| it.len()).map_err(|it| it.to_string())
        };
        assert_eq!(check("kontiki://0.5.0", "amd64", "True", &[]), Ok(0));
        assert_eq!(check("simulated://0", "amd64", "True", &[]), Ok(1));
        assert!(check("kontiki://0.5.0", "amd64", "True", &["w9".into()]).unwrap_err().contains("no such node"));
        assert!(check("kontiki://0.4.0", "amd64", "True", &["w1".into()]).unwrap_err().contains("to 0.5.0 first"));
        for (runtime, architecture, ready, why) in [
            ("kontiki://0.4.0", "amd64", "Unknown", "not Ready"),
            ("kontiki://0.5.0", "arm64", "True", "a package for arm64"),
            ("kontiki://0.5.0", "amd64", "Unknown", "not Ready"),
        ] {
            assert!(check(runtime, architecture, ready, &[]).unwrap_err().contains(why), "{why}");
            assert_eq!(check(runtime, architecture, ready, &["w1".into()]), Ok(1));
        }
    }

    #[test]
    fn there_is_one_action_and_no_flag_is_ignored() {
        let parses = |line: &str| {
            UpgradeArgs::augment_args(Command::new("upgrade")).try_get_matches_from(line.split(' ')).is_ok()
        };
        for good in ["upgrade a.deb b.deb --trial forever", "upgrade --commit", "upgrade --rollback --dir x"] {
            assert!(parses(good), "{good}");
        }
        for bad in ["upgrade", "upgrade a.deb --commit", "upgrade --rollback --skip w1", "upgrade a.deb --trial 0s"] {
            assert!(!parses(bad), "{bad}");
        }
    }
}

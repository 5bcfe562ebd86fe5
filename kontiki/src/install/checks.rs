//! Everything that `install` can find wrong before it changes the machine.

use std::{
    fs,
    net::{IpAddr, TcpListener},
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_access::leaving;
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service};
use kontiki_host::{files, machine, networks};
use kontiki_master::{MANIFESTS_DIR, ServerArgs};
use kontiki_pki::{
    identity::{Master, Node},
    join::{
        self, preview,
        token::{self, Role, Token},
    },
    overlaps::{Ranges, Severity},
    ranges::{agrees, extends},
};

use super::{Manager, Plan, plan::lasting_only};

/// What a new master's directory may hold: a user's manifests, and what a refused or killed start or a new file system leaves.
const OF_NEW_MASTER: &[&str] = &[MANIFESTS_DIR, "installing.new", "lock", "lost+found"];
/// What a new node's may hold: what a user prepares for images and static pods, and the keys of an interrupted join.
const OF_NEW_NODE: &[&str] = &["images", "registries.yaml", "pod-manifests", "pki", "lost+found"];
pub(super) const DATA_DIR: &str = "/var/lib/kontiki";
const OTHER_CLUSTER: &str = "`kontiki uninstall --purge` deletes its data, so that it can join another";

/// Checks the plan against this machine and the master that it names, and fills in a new machine's address.
pub(super) async fn run(plan: &mut Plan, manager: &Manager, say: &mut dyn FnMut(&str)) -> Result<()> {
    let mut needs =
        kontiki_preflight::Plan { master: plan.server.is_some(), pods: plan.agent.is_some(), ..Default::default() };
    let mut token = None;
    if let Some(args) = &mut plan.server {
        manager.check(Service::Server)?;
        token = args.token.as_deref().map(token::from_flag).transpose()?;
        master(args, token.as_ref(), plan.backup.is_some(), manager, &mut needs).await?;
    } else {
        let own: ServerArgs = lasting_only(plan.config.clone()).args_of(Service::Server)?;
        ensure!(
            Master::load(&own.dir)?.is_none(),
            "this machine is a master: use `kontiki install server`, or run `kontiki leave` first to make it a worker"
        );
    }
    if let Some(args) = &mut plan.agent {
        manager.check(Service::Agent)?;
        token = token.or(args.token.as_deref().map(token::from_flag).transpose()?);
        node(args, plan.server.as_ref(), token.as_ref(), manager).await?;
        needs.dirs.push(args.dir.clone());
        needs.ports.extend(kontiki_preflight::node_ports(has_pod_network(args)));
    }
    let ranges = ranges(plan, token.as_ref(), say).await?;
    if let Some(ranges) = &ranges {
        if plan.server.is_some() {
            check_given(&plan.config, "cluster-cidr", &ranges.pods)?;
            check_given(&plan.config, "service-cidr", &ranges.services)?;
        }

        let has_pod_network = plan.agent.as_ref().is_some_and(has_pod_network);
        let overlaps = ranges.overlaps(&networks::read().await?);
        for overlap in overlaps.iter().filter(|overlap| has_pod_network || overlap.severity != Severity::Plugin) {
            say(&format!("warning: {overlap}: {}", overlap.fix()));
        }
    }

    let findings = kontiki_preflight::machine(&needs, ranges.as_ref().map(|ranges| ranges.pods.as_str()));
    let warnings = findings.problems();
    findings.into_result()?;
    if !warnings.is_empty() {
        say(&warnings);
    }
    if crate::profile::IS_QUICK {
        say("Warning: this is a quick build, which is several times slower and larger than the optimised one. \
             For production, install the binary of `make build` or a package of `make dist`.");
    }
    Ok(())
}

/// Refuses another range than the cluster's. A master itself lets the default pass.
fn check_given(config: &Config, flag: &str, actual: &str) -> Result<()> {
    let fits = |given| given == actual || agrees(given, actual) || extends(given, actual);
    ensure!(
        config.get(flag).is_none_or(fits),
        "the cluster has --{flag} {actual}, which cannot change: leave the flag out"
    );
    Ok(())
}

fn has_pod_network(args: &AgentArgs) -> bool {
    !args.disabled().contains(client::built_in::Component::PodNetwork)
}

/// The ranges of this machine's cluster, if they can be known. Only a machine that creates or joins a cluster is refused for them.
async fn ranges(plan: &Plan, token: Option<&Token>, say: &mut dyn FnMut(&str)) -> Result<Option<Ranges>> {
    if let Some(backup) = &plan.backup {
        return Ok(Some(Ranges::of(backup.saved.cluster_settings())));
    }

    if let Some(args) = &plan.server {
        if let Some(master) = Master::load(&args.dir)? {
            return Ok(Some(Ranges::of(&master.settings)));
        }
        if let Some((url, token)) = args.join.as_deref().zip(token) {
            let role = Role::of_master(args.tie_breaker);
            return preview::check(url, token, role, args.master.advertise_address, &[]).await;
        }
        let choice = kontiki_master::choose_ranges(args).await?;
        choice.notice.inspect(|notice| say(notice));
        return Ok(Some(choice.ranges));
    }

    let Some(args) = &plan.agent else { return Ok(None) };
    match (Node::load(&args.dir)?, args.join.as_deref().zip(token)) {
        (Some(node), _) => Ok(kontiki_agent::cluster_ranges(&args.dir, &node).await),
        (None, Some((url, token))) => {
            preview::check(url, token, Role::Node, args.node_address.first().copied(), &args.masters).await
        }
        (None, None) => Ok(None),
    }
}

async fn master(
    args: &mut ServerArgs,
    token: Option<&Token>,
    restores: bool,
    manager: &Manager,
    needs: &mut kontiki_preflight::Plan,
) -> Result<()> {
    kontiki_master::check_flags(args)?;
    needs.dirs.push(args.dir.clone());
    let given = args.master.advertise_address;
    if let Some(address) = given {
        check_address(address, "--advertise-address")?;
    }
    ensure!(
        !leaving::is_done(&args.dir) || args.join.is_some() || restores,
        "this master has left its cluster: add --join and --token to rejoin, or run `kontiki leave` and `kontiki install agent` \
         to make it a worker"
    );
    let Some(master) = Master::load(&args.dir)? else {
        ensure!(
            args.init || args.join.is_some() || restores,
            "say which cluster: --init creates one, --join https://<master>:6443 --token <token> joins one, and --restore URL \
             brings one back from a backup"
        );
        let is_ours = leaving::is_done(&args.dir) || (restores && args.dir.join(super::restore::UNFINISHED).exists());
        if !is_ours {
            // An interrupted join leaves a tie-breaker's key.
            let own_key = args.tie_breaker.then_some("pki");
            check_empty(&args.dir, &[OF_NEW_MASTER, own_key.as_slice()].concat(), "--dir")?;
        }
        machine::name(args.master.name.as_deref())?;
        let toward_master = reach(args.join.as_deref(), token).await?;
        args.master.advertise_address = Some(given.or(toward_master).map_or_else(machine::address, Ok)?);
        needs.ports.extend(listening_ports(args, args.master.ports()));
        return Ok(());
    };
    kontiki_master::check_unchanged(args, &master)?;
    args.master.advertise_address = Some(kontiki_master::current_address(args, &master)?);
    ensure!(is_of(token, &args.dir), "this machine is a master of another cluster than the token's: {OTHER_CLUSTER}");
    if !manager.state(Service::Server)?.is_running() {
        refuse_foreign_master(&args.dir).await?;
    }
    needs.ports.extend(listening_ports(args, master.ports));
    Ok(())
}

fn listening_ports(args: &ServerArgs, ports: kontiki_pki::identity::Ports) -> Vec<kontiki_preflight::Port> {
    kontiki_preflight::master_ports((!args.tie_breaker).then_some(ports.api), ports.client, ports.peer)
}

async fn node(
    args: &mut AgentArgs,
    master: Option<&ServerArgs>,
    token: Option<&Token>,
    manager: &Manager,
) -> Result<()> {
    for address in &args.node_address {
        check_address(*address, "--node-address")?;
    }
    let Some(node) = Node::load(&args.dir)? else {
        // The default directory may also hold the certificates of registries.
        // A purge may have kept volumes in any directory.
        let has_kept_volumes = super::uninstall::local_volumes(args)?.directory.is_dir();
        if args.dir != Path::new(DATA_DIR).join("agent") && !has_kept_volumes {
            check_empty(&args.dir, OF_NEW_NODE, if master.is_some() { "--agent-dir" } else { "--dir" })?;
        }
        let joining = master.filter(|master| !master.dir.join("master.json").exists());
        if let Some((url, token)) = joining.and_then(|master| master.join.as_deref()).zip(token) {
            join::client::check_node_name(url, token, &machine::name(args.name.as_deref())?).await?;
        }
        if master.is_none() {
            ensure!(args.join.is_some(), "say which cluster: --join https://<master>:6443 --token <token>");
            let toward_master = reach(args.join.as_deref(), token).await?;
            if args.node_address.is_empty() {
                args.node_address.extend(toward_master);
            }
        }
        return Ok(());
    };
    let founds_cluster = master.is_some_and(|master| master.init && !master.dir.join("master.json").exists());
    // A node whose certificates are of a retired CA joins again with a new token, which names the new CA.
    let is_stranger =
        !is_of(token, &args.dir) && (master.is_some() || kontiki_agent::is_accepted(&args.dir, &node).await);
    ensure!(!founds_cluster && !is_stranger, "this machine is a node of another cluster: {OTHER_CLUSTER}");
    ensure!(
        args.name.as_ref().is_none_or(|name| *name == node.name),
        "this machine is the node {}, and a name cannot change: leave --name out, or run `kontiki uninstall --purge` first",
        node.name
    );
    if !manager.state(Service::Agent)?.is_running() {
        refuse_foreign_agent(&node)?;
    }
    Ok(())
}

/// Checks that the token's cluster responds at `url`, and returns the address from which this machine reaches it.
async fn reach(url: Option<&str>, token: Option<&Token>) -> Result<Option<IpAddr>> {
    let (Some(url), Some(token)) = (url, token) else { return Ok(None) };
    Ok(Some(join::client::probe(url, token).await?).filter(|address| !address.is_loopback()))
}

fn check_address(address: IpAddr, flag: &str) -> Result<()> {
    ensure!(!address.is_loopback(), "pods and other machines cannot reach {address}: give {flag} another address");
    let checked = machine::check_local(address, flag);
    checked.map_err(|error| {
        anyhow::anyhow!(
            "{error}. A public address behind NAT goes in --external-address, or a node's --node-external-address"
        )
    })
}

/// Whether the token, if there is one, belongs to the cluster that this directory trusts.
fn is_of(token: Option<&Token>, dir: &Path) -> bool {
    let of_tie_breaker = || Some(kontiki_pki::tie_breaker::Grant::load(dir).ok()?.cluster_authorities);
    let bundle = fs::read_to_string(dir.join("pki/cluster-ca.crt")).ok().or_else(of_tie_breaker);
    token.zip(bundle).is_none_or(|(token, bundle)| token.pins_one_of(&bundle))
}

/// `uninstall --purge` deletes a service's directory, so it must not begin with files of others.
fn check_empty(dir: &Path, allowed: &[&str], flag: &str) -> Result<()> {
    match super::names_in(dir).into_iter().find(|name| !allowed.iter().any(|known| name == known)) {
        Some(name) => bail!(
            "{dir} must be empty, but contains {name:?}: move that away, or name an empty directory with {flag}. To use a \
             separate disk, mount it at {dir} itself",
            dir = dir.display()
        ),
        None => Ok(()),
    }
}

/// Refuses a master that runs in this directory without being the installed service.
pub(super) async fn refuse_foreign_master(dir: &Path) -> Result<()> {
    files::lock_with_timeout(dir).await.map(drop).context("stop the `kontiki server` that was started by other means")
}

/// The same for an agent.
pub(super) fn refuse_foreign_agent(node: &Node) -> Result<()> {
    let bound = TcpListener::bind((node.address, kontiki_agent::KUBELET_PORT));
    ensure!(
        !bound.is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse),
        "port {} is in use: stop the `kontiki agent` that was started by other means, or the program that `ss -tlnp` shows",
        kontiki_agent::KUBELET_PORT
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_files_of_others_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        check_empty(&dir.path().join("new"), OF_NEW_NODE, "--dir").unwrap();
        fs::create_dir(dir.path().join("images")).unwrap();
        check_empty(dir.path(), OF_NEW_NODE, "--dir").unwrap();
        fs::write(dir.path().join("thesis.tex"), "").unwrap();
        assert!(check_empty(dir.path(), OF_NEW_NODE, "--dir").unwrap_err().to_string().contains("thesis.tex"));
    }

    #[test]
    fn manifests_may_be_in_place_before_the_installation() {
        for (name, allowed) in [("manifests", OF_NEW_MASTER), ("pod-manifests", OF_NEW_NODE)] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join(name)).unwrap();
            check_empty(dir.path(), allowed, "--dir").unwrap();
        }
    }
}

//! Brings back the hosts of an existing cluster that need a token: workers whose Node was deleted, masters that have left or that a
//! recovery left behind, and hosts whose directory is gone.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use kontiki_access::{
    admin::{Admin, MasterDir},
    cluster::{Cluster, Host},
    leaving,
};
use kontiki_admin::local_credentials;
use kontiki_host::files;
use kontiki_pki::{Pair, Signed, identity::Master, join::token::Role};

use super::{Up, readiness};
use crate::kill;

/// The flags with which a host's `server` or `agent` joins again, if `kontiki up` has made a token for it.
pub(super) fn arguments(cluster: &Cluster, host: &Host, role: &str) -> Option<[String; 2]> {
    let [url, token] = join_files(cluster, host, role);
    let url = std::fs::read_to_string(url).ok()?;
    Some([format!("--join={url}"), format!("--token=@{}", token.display())])
}

fn join_files(cluster: &Cluster, host: &Host, role: &str) -> [PathBuf; 2] {
    ["join", "token"].map(|extension| cluster.host_dir(&host.name).join(format!("{role}.{extension}")))
}

/// Removes the tokens: they are used up, or of a `kontiki up` that failed.
pub(super) fn forget(cluster: &Cluster) -> Result<()> {
    let all = cluster.hosts.iter().flat_map(|host| ["server", "agent"].map(|role| join_files(cluster, host, role)));
    all.flatten().try_for_each(|path| files::remove_durably(&path))
}

/// The processes that cannot start without a token, as far as their directories tell.
pub(super) fn without_identity(cluster: &Cluster) -> Vec<(String, &'static str)> {
    let Some(current) = MasterDir::all_of(cluster).into_iter().next() else { return Vec::new() };
    let mut found = Vec::new();
    for host in &cluster.hosts {
        let dir = cluster.host_dir(&host.name);
        let is_outdated = |master: Master| current.master.settings.predecessors.contains(&master.settings.cluster_id);
        // A damaged master.json is for the master itself to report.
        if host.master && Master::load(&dir.join("server")).is_ok_and(|master| master.is_none_or(is_outdated)) {
            found.push((host.name.clone(), "server"));
        }
        if host.worker && !dir.join("agent/node.json").exists() {
            found.push((host.name.clone(), "agent"));
        }
    }
    found
}

/// The agents whose certificate is revoked, expired, or of a retired CA.
async fn refused_agents(cluster: &Cluster, admin: &Admin) -> Result<Vec<(String, &'static str)>> {
    let mut found = Vec::new();
    for host in cluster.workers() {
        let Ok(pair) = Pair::load(&cluster.host_dir(&host.name).join("agent/pki"), "client") else { continue };
        let signed = Signed::read(&pair.cert, &admin.keys().cluster_bundle());
        let is_valid = signed.is_ok_and(|signed| apimachinery::clock::now() < signed.validity.until);
        if !is_valid || admin.is_revoked(&kontiki_pki::certificate(&pair.cert)?).await? {
            found.push((host.name.clone(), "agent"));
        }
    }
    Ok(found)
}

/// Whether a cluster whose processes all run needs anything. Without a quorum nothing can be done for it.
pub(super) async fn is_needed(cluster: &Cluster) -> Result<bool> {
    let Ok(admin) = Admin::of_cluster(cluster).await else { return Ok(false) };
    local_credentials::replace_revoked(&admin).await?;
    Ok(!without_identity(cluster).is_empty() || !refused_agents(cluster, &admin).await?.is_empty())
}

/// Waits for a quorum, starts each process that needs a token with a new one, and waits until all of them have joined.
pub(super) async fn run(up: &mut Up, say: &mut dyn FnMut(&str)) -> Result<()> {
    let cluster = up.cluster.clone();
    if MasterDir::all_of(&cluster).is_empty() {
        return Ok(());
    }
    let admin = readiness::quorum(up).await?;
    local_credentials::replace_revoked(&admin).await?;
    let mut joining = std::mem::take(&mut up.held_back);
    joining.extend(refused_agents(&cluster, &admin).await?);
    if joining.is_empty() {
        return Ok(());
    }
    for (name, role) in joining {
        let host = cluster.hosts.iter().find(|host| host.name == name).context("the host is unknown")?;
        say(&format!("The {role} on {name} joins again with a new token"));
        kill::kill_running(&cluster, |own_host, own_role| own_host == name && own_role == role)?;
        if let Some(mut child) = up.children.remove(&(name.clone(), role)) {
            child.wait()?;
        }
        if role == "agent" {
            // Whatever keys the name had, they are gone or of no use. This frees it for the new ones.
            admin.revoke_node(&name).await?;
        } else {
            leaving::forget(&cluster.host_dir(&name).join("server"))?;
        }
        let token = admin.create_token(if role == "server" { Role::Master } else { Role::Node }, 1, 1).await?;
        let [url_file, token_file] = join_files(&cluster, host, role);
        files::private_folder(&cluster.host_dir(&name))?;
        files::write_durably(&token_file, token.to_string().as_bytes(), 0o600)?;
        files::write_durably(&url_file, admin.via.master.url(admin.via.master.ports.api).as_bytes(), 0o600)?;
    }
    // A Node that has kept its object looks Ready before its agent is back.
    let have_joined =
        async || match [without_identity(&cluster), refused_agents(&cluster, &admin).await?].concat().first() {
            Some((host, role)) => bail!("the {role} on {host} has not"),
            None => Ok(()),
        };
    readiness::until("not all hosts have joined again", || up.tend(), have_joined).await
}

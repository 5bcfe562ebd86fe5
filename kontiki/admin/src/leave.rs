//! `kontiki leave`: removes a master from its cluster, and deletes the cluster's keys and data in its directory.
//!
//! The directory is marked first, so that the process knows that its removal is intentional and does not rejoin, now or
//! at a later start. The mark records the request, not its success: only the cluster knows its membership, and with two
//! masters this data may be the only copy. So nothing is deleted until a quorum lists the members without this one, and another
//! master has served a request, which it cannot do without the keys.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use client::control_plane::LABEL;
use k8s_openapi::api::core::v1::Node;
use kontiki_access::{admin::MasterDir, api_access::ApiAccess, etcd, leaving, output::counted};
use kontiki_host::{
    files::{self, PathContext as _},
    shutdown,
};
use kontiki_pki::{
    Pair,
    identity::Master,
    keys::Keys,
    records::{self, MASTERS},
};
use kube::{
    Api,
    api::{DeleteParams, Patch, PatchParams},
};
use proto::etcdserverpb::Member;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long the others may take to elect a leader, and this master's process to exit.
const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

/// What a master's directory loses, in this order. Without the first it holds no master, so a repeated command deletes the rest.
const DELETED_FILES: [&str; 5] = ["master.json", "master.key", "rejoining.json", "started", "peers.json"];
const DELETED_DIRS: [&str; 4] = ["pki", "tokens", kontiki_upgrade::settings::keeper::DIR, "data"];

/// Removes the master of this directory from its cluster. It also finishes that for a master that is no member any more.
pub async fn run(dir: &Path) -> Result<String> {
    if leaving::is_done(dir) {
        let _lock = files::lock_with_timeout(dir).await?;
        ensure!(leaving::is_done(dir), "{} holds a new master meanwhile, so nothing was deleted", dir.display());
        delete_keys_and_data(dir)?;
        return Ok("This master has left already, and the cluster's keys and data are deleted here.".to_owned());
    }

    let stop = shutdown::on_signal();
    let Some(membership) = Membership::read(dir).await? else {
        bail!(
            "this is the only master, or it is down and knows no other. `kontiki uninstall --purge` deletes a cluster"
        );
    };
    membership.end(&stop).await?;

    let name = &membership.master.name;
    let cleaned = stop.run_until_cancelled(membership.clean_up()).await.unwrap_or_else(|| bail!("interrupted"));
    cleaned.with_context(|| format!("{name} has left, but still has the cluster's keys: repeat this command"))?;

    let remaining = membership.others().count();
    Ok(format!(
        "{name} has left; {} {}. The cluster's keys and data are deleted here.",
        counted(remaining, "master"),
        if remaining == 1 { "remains" } else { "remain" },
    ))
}

/// The members of a cluster that has other masters than the one of a directory, as a quorum lists them.
pub struct Membership {
    dir: PathBuf,
    /// The master of that directory, which may be no member any more.
    master: Master,
    access: etcd::Access,
    /// The etcd port that has responded.
    url: String,
    members: Vec<Member>,
}

impl Membership {
    /// Asks the master of this directory, or else the others that it knows. `None` for the only master, running or not.
    pub async fn read(dir: &Path) -> Result<Option<Self>> {
        let no_master = || format!("{} holds no master: run this on one, with its --dir", dir.display());
        let master = Master::load(dir)?.with_context(no_master)?;
        let access = if master.tie_breaker {
            etcd::Access::of_tie_breaker(dir)?
        } else {
            MasterDir::load(dir)?.with_context(no_master)?.etcd_access()?
        };
        let others = kontiki_master::other_stores(dir, &master);

        for url in [master.url(master.ports.client)].into_iter().chain(others.clone()) {
            if let Ok(members) = members_at(&access, &url, &master).await {
                let membership = Self { dir: dir.to_owned(), master, access, url, members };
                let has_others = membership.others().next().is_some();
                return Ok(has_others.then_some(membership));
            }
        }
        ensure!(
            others.is_empty(),
            "no master with a quorum responds: start a majority of them. After a restore or a recovery, first rejoin with \
             `kontiki install server --join URL --token TOKEN`"
        );
        Ok(None)
    }

    fn others(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.id != self.master.member_id)
    }

    /// Whether another master has taken this one's name, and with it the Node.
    async fn is_replaced(&self) -> bool {
        let is_listed = is_member(&self.master, &self.members);
        let namesakes = self.others().filter(|member| member.name == self.master.name);

        for url in namesakes.flat_map(|member| &member.client_urls) {
            // Of two members with one name, a silent one is the predecessor.
            if !is_listed || self.access.status(url).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Marks the directory, and removes its master from the cluster if it is a member. Its process then exits by itself.
    pub async fn end(&self, stop: &CancellationToken) -> Result<()> {
        let Self { dir, master, .. } = self;
        leaving::request(dir)?;
        if !is_member(master, &self.members) {
            return Ok(());
        }

        let removed = stop.run_until_cancelled(self.access.remove_member(&self.url, master.member_id)).await;
        if let Err(error) = removed.unwrap_or_else(|| bail!("interrupted before the response arrived")) {
            leaving::forget(dir)?;
            let outcome = match error.is::<etcd::RemovalRefused>() {
                true => "the cluster did not remove this master",
                false => "this master may have been removed: repeat this command",
            };
            return Err(error).context(outcome);
        }
        Ok(())
    }

    /// Deletes the Node of a master that has left, and returns whether it has. A tie-breaker cannot delete the Node that its
    /// machine may once have been, and no machine may delete that of one that has taken its name.
    pub async fn delete_node(&self, name: &str) -> Result<bool> {
        if self.master.tie_breaker || self.is_replaced().await {
            return Ok(false);
        }

        let delete = async || {
            let nodes = self.nodes(self.remaining_apis().await?).await?;
            match nodes.delete(name, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => anyhow::Ok(true),
                deleted => Ok(deleted.map(|_| true)?),
            }
        };
        retry(async || timeout(REQUEST_TIMEOUT, delete()).await?).await
    }

    /// Takes the role from the master's Node, and deletes the keys and the data once the cluster works without them.
    async fn clean_up(&self) -> Result<()> {
        let Self { dir, master, .. } = self;
        let _lock = retry(async || files::lock(dir)).await.context("its process has not exited: stop it")?;
        let is_same = Master::load(dir)?.is_some_and(|now| now.member_id == master.member_id);
        ensure!(is_same, "it has rejoined meanwhile");

        let servers = retry(async || self.remaining_apis().await).await?;
        // A tie-breaker has no Node, and no key that the others could lack.
        if !master.tie_breaker {
            let remove_role = async || timeout(REQUEST_TIMEOUT, self.remove_node_role(servers.clone())).await?;
            retry(remove_role).await.context("no other master serves the API")?;
        }
        delete_keys_and_data(dir)
    }

    /// The URLs of the other masters' API servers, from one whose quorum confirms that this master is no member.
    async fn remaining_apis(&self) -> Result<Vec<String>> {
        let master = &self.master;

        for url in self.others().flat_map(|member| &member.client_urls) {
            let Ok(members) = members_at(&self.access, url, master).await else { continue };
            ensure!(!is_member(master, &members), "the cluster still lists it as a member");

            // A tie-breaker refuses this.
            let Ok(rows) = self.access.kv(url)?.range(records::all(MASTERS)).await else { continue };
            let urls = master.other_api_urls(&rows.into_inner().kvs)?;
            ensure!(!urls.is_empty(), "no other master has published its address");
            return Ok(urls);
        }
        bail!("no other master responds with a quorum")
    }

    async fn nodes(&self, servers: Vec<String>) -> Result<Api<Node>> {
        let pki = self.dir.join("pki");
        let identity = Some(Pair::load(&pki, "admin")?);
        let access =
            ApiAccess { servers, authority: Keys::load(&pki)?.cluster_bundle(), identity, token: None, plugin: None };
        Ok(Api::all(access.client("kontiki-leave").await?))
    }

    async fn remove_node_role(&self, servers: Vec<String>) -> Result<()> {
        let nodes = self.nodes(servers).await?;
        if self.is_replaced().await {
            // The request still shows that the others serve.
            return Ok(nodes.get_opt(&self.master.name).await.map(drop)?);
        }

        let patch = Patch::Merge(json!({ "metadata": { "labels": { LABEL: null } } }));
        match nodes.patch(&self.master.name, &PatchParams::default(), &patch).await {
            // A master need not have a Node.
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            patched => Ok(patched.map(drop)?),
        }
    }
}

/// The members, as a quorum lists them. A restored copy has the same CAs, and may run where another master once was.
async fn members_at(access: &etcd::Access, url: &str, master: &Master) -> Result<Vec<Member>> {
    let cluster_id = access.status(url).await?.header.map(|header| header.cluster_id);
    ensure!(cluster_id == Some(master.settings.cluster_id), "{url} belongs to another cluster");
    access.members(url, true).await
}

fn is_member(master: &Master, members: &[Member]) -> bool {
    members.iter().any(|member| member.id == master.member_id)
}

/// Repeats a step until it succeeds, or [`TIMEOUT`] has passed.
async fn retry<T>(step: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match step().await {
            Err(_) if Instant::now() < deadline => sleep(PAUSE).await,
            result => return result,
        }
    }
}

/// Manifests, encrypted backups, audit logs and data that was set aside stay: they hold no key, and may exist only here.
fn delete_keys_and_data(dir: &Path) -> Result<()> {
    for name in DELETED_FILES {
        files::remove_durably(&dir.join(name))?;
    }
    for path in DELETED_DIRS.map(|name| dir.join(name)).iter().filter(|path| path.exists()) {
        fs::remove_dir_all(path).cannot("remove", path)?;
    }
    fs::File::open(dir).and_then(|dir| dir.sync_all()).cannot("flush", dir)
}

#[cfg(test)]
mod tests {
    use kontiki_access::peers::{self, Peers};
    use kontiki_pki::{Authorities, identity};

    use super::*;

    /// The directory of a master that is down. Nothing listens on its ports.
    fn stopped_master() -> (tempfile::TempDir, Master) {
        let dir = tempfile::tempdir().unwrap();
        let mut master = Master::sample();
        master.address = [127, 0, 0, 1].into();
        master.ports.client = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();

        let keys = Keys::new(Authorities::generate(1).unwrap().pairs(), identity::service_account_key().unwrap());
        kontiki_master::save(dir.path(), &master, &keys, &[7; 32]).unwrap();
        for name in ["data", "backups", "manifests", "data.diverged-1"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        (dir, master)
    }

    fn names_in(dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn a_mark_alone_is_no_reason_to_delete_anything() {
        let (dir, master) = stopped_master();
        let dir = dir.path();
        leaving::request(dir).unwrap();
        assert!(run(dir).await.unwrap_err().to_string().contains("only master"));

        let peers = Peers { stores: vec![master.url(master.ports.client)], apis: Vec::new() };
        files::write_json(&dir.join(peers::FILE), &peers).unwrap();
        assert!(run(dir).await.unwrap_err().to_string().contains("no master with a quorum"));
        assert!(["master.json", "master.key", "pki", "data"].iter().all(|name| dir.join(name).exists()));
    }

    #[tokio::test]
    async fn an_interrupted_deletion_is_finished_and_spares_what_may_exist_only_here() {
        let (dir, _) = stopped_master();
        let dir = dir.path();
        leaving::request(dir).unwrap();
        fs::remove_file(dir.join("master.json")).unwrap();

        run(dir).await.unwrap();

        assert_eq!(names_in(dir), ["backups", "data.diverged-1", "left", "lock", "manifests"]);
    }

    #[tokio::test]
    async fn a_repeated_command_spares_a_master_that_is_created_while_it_waits() {
        let (dir, master) = stopped_master();
        let dir = dir.path();
        leaving::request(dir).unwrap();
        fs::remove_file(dir.join("master.json")).unwrap();
        let lock = files::lock(dir).unwrap();
        let create = async {
            master.save(dir).unwrap();
            drop(lock);
        };

        let (left, ()) = tokio::join!(biased; run(dir), create);

        assert!(left.unwrap_err().to_string().contains("new master"));
        assert!(dir.join("master.key").exists());
    }
}

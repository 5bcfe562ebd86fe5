//! Finds the cluster that a command is about: in a local cluster's directory, in a master's, or in a kubeconfig.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures_util::{Stream, StreamExt as _, stream::FuturesUnordered};
use http::StatusCode;
use kontiki_host::config_file;
use kontiki_pki::{Pair, identity::Master};

use crate::{
    api_access::{ApiAccess, Refusal},
    cluster::Cluster,
    culprits::GroupReport,
    etcd,
    kubeconfig::{self, Merged},
    peers::Peers,
    proxy_cache,
    routes::STATUS_PATH,
    store_report::Role,
    target::Target,
};

const NOT_KONTIKI: &str = "the context is not for a Kontiki cluster: choose another with --context or --kubeconfig, or \
                           start a cluster with `kontiki up`";
const SERVER_DIR: &str = "/var/lib/kontiki/server";
const LOCAL_DIR: &str = ".kontiki";
/// How long a machine that may be sick is waited for, once the others have responded.
const GRACE: Duration = Duration::from_secs(1);

/// Which cluster a command talks to.
#[derive(Args, Clone, Debug, Default)]
pub struct TargetArgs {
    /// A local cluster's or a master's directory [default: $KUBECONFIG, .kontiki, /var/lib/kontiki/server or ~/.kube/config]
    #[arg(long, env = "KONTIKI_DIR", value_parser = crate::cluster::clusters::dir_parser())]
    pub dir: Option<PathBuf>,
    /// Reach the cluster through this kubeconfig
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
}

impl TargetArgs {
    /// The file of `--kubeconfig`, or else those of `KUBECONFIG`, or else the one in the home directory.
    pub fn kubeconfig_files(&self) -> Vec<PathBuf> {
        let files = self.kubeconfig.clone().map(|path| vec![path]).or_else(kubeconfig::from_environment);
        files.unwrap_or_else(|| kubeconfig::in_home().into_iter().collect())
    }
}

/// Neither the flags nor the defaults lead to a Kontiki cluster.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoCluster(String);

/// One cluster, and the credentials for it.
pub enum Connection {
    /// A cluster of `kontiki up`.
    Local(Box<Cluster>, Target),
    /// The master in this directory.
    Master(PathBuf, Box<Master>, Target),
    /// Only the API.
    Remote(ApiAccess),
}

impl Connection {
    /// Tries, in this order: the flags, `KUBECONFIG`, `.kontiki`, this machine's master, `~/.kube/config`. Of the defaults, one that
    /// is for another kind of cluster or cannot be read gives way to the next.
    pub fn find(args: &TargetArgs) -> Result<Self> {
        if args.kubeconfig.is_some() || args.context.is_some() {
            let inherited = ["KONTIKI_DIR", "KONTIKI_SERVER_DIR"].map(|name| std::env::var_os(name).map(PathBuf::from));
            let is_flag = |dir: &PathBuf| !inherited.iter().flatten().any(|it| it == dir);
            ensure!(!args.dir.as_ref().is_some_and(is_flag), "give either --dir, or --kubeconfig and --context");
            return Self::of_kubeconfig(&args.kubeconfig_files(), args.context.as_deref());
        }
        if let Some(dir) = &args.dir {
            return Self::of_directory(dir)?.with_context(|| not_found(&dir.display().to_string()));
        }
        let mut first_error = None;
        if let Some(files) = kubeconfig::from_environment() {
            // The directory of a local cluster knows more than its kubeconfig, even when no master runs.
            if let [file] = &files[..]
                && file.ends_with("kubeconfig")
                && Merged::read(&files).is_ok_and(|merged| merged.is_of_local_cluster())
                && let Some(Ok(Some(local @ Self::Local(..)))) = file.parent().map(Self::of_directory)
            {
                return Ok(local);
            }
            match Self::of_kubeconfig(&files, None) {
                Err(error) if !Merged::read(&files).and_then(|it| it.is_kontiki(None)).unwrap_or(false) => {
                    first_error = Some(error);
                }
                found => return found,
            }
        }
        let has_variable = first_error.is_some();
        let server = server_dir();
        for dir in [Path::new(LOCAL_DIR), &server] {
            match Self::of_directory(dir) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                Err(error) => {
                    first_error = first_error
                        .or(Some(error.context("run this as root on a master that serves, or give --kubeconfig")))
                }
            }
        }
        match kubeconfig::in_home().filter(|_| !has_variable).map(|file| Self::of_kubeconfig(&[file], None)) {
            Some(found) => found.map_err(|error| first_error.unwrap_or(error)),
            None => Err(first_error
                .unwrap_or_else(|| NoCluster(not_found(&format!("{LOCAL_DIR} or {}", server.display()))).into())),
        }
    }

    fn of_directory(dir: &Path) -> Result<Option<Self>> {
        if let Some(cluster) = Cluster::open(dir)? {
            let masters = cluster.masters().map(|host| (host.name.clone(), format!("https://{}:2379", host.address)));
            let target = Target { access: etcd::Access::load(&dir.join("etcd"))?, masters: masters.collect() };
            return Ok(Some(Self::Local(Box::new(cluster), target)));
        }
        let Some(master) = Master::load(dir)? else { return Ok(None) };
        let target = Target::of_master(dir, &master)?;
        Ok(Some(Self::Master(dir.to_owned(), Box::new(master), target)))
    }

    fn of_kubeconfig(files: &[PathBuf], context: Option<&str>) -> Result<Self> {
        ensure!(!files.is_empty(), "no kubeconfig was found: check KUBECONFIG, or name a file with --kubeconfig");
        let merged = Merged::read(files)?;
        // A context with a local cluster's name has no certificate beside it.
        if let Some(dir) = merged.local_dir(context).filter(|_| merged.access(context).is_err()) {
            return Self::of_directory(&dir)?.with_context(|| not_found(&dir.display().to_string()));
        }

        let access = || {
            ensure!(merged.is_kontiki(context)?, NoCluster(NOT_KONTIKI.to_owned()));
            let mut access = merged.access(context)?;
            access.check_expiry()?;
            let discovered = merged.id(context).map_or_default(proxy_cache::discovered_masters);
            access.servers.extend(discovered.iter().map(|address| format!("https://{address}")));
            anyhow::Ok(access)
        };
        let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
        access().map(Self::Remote).with_context(|| format!("cannot use the kubeconfig {}", names.join(":")))
    }

    /// Access to the API.
    pub fn api(&self) -> Result<ApiAccess> {
        match self {
            Self::Local(cluster, _) => Merged::read(&[cluster.dir.join("kubeconfig")])?.access(Some("kontiki")),
            Self::Master(dir, master, _) => Ok(ApiAccess {
                servers: [vec![master.url(master.ports.api)], Peers::load(dir).apis].concat(),
                authority: Pair::load(&dir.join("pki"), "cluster-ca")?.cert,
                identity: Some(Pair::load(&dir.join("pki"), "admin")?),
                token: None,
                plugin: None,
            }),
            Self::Remote(access) => Ok(access.clone()),
        }
    }

    /// The state of every member. This needs no quorum.
    pub async fn store_report(&self) -> Result<GroupReport> {
        let access = match self {
            Self::Local(_, target) => return GroupReport::gather(target).await,
            Self::Master(dir, _, own) => {
                // This master may be the one that is down.
                let others = Peers::load(dir).stores.into_iter().map(|url| ("another master".to_owned(), url));
                let masters = own.masters.iter().cloned().chain(others).collect();
                return GroupReport::gather(&Target { access: own.access.clone(), masters }).await;
            }
            Self::Remote(access) => access,
        };
        let replies = ask_masters(access).await?;
        // A master that is cut off from the others sees the least.
        if let Some(best) = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok()).max_by_key(|it| in_contact(it))
        {
            let mut best = best.clone();
            best.store.reporter_applied = None;
            return Ok(best);
        }
        let mut failures: Vec<_> =
            replies.into_iter().filter_map(|(address, reply)| Some((address, reply.err()?))).collect();
        if let Some(at) = failures.iter().position(|(_, error)| is_denied(error)) {
            return Err(failures.swap_remove(at).1);
        }
        let each: Vec<_> = failures.iter().map(|(address, error)| format!("{address}: {error:#}")).collect();
        bail!("no master responds: {}", each.join("; "))
    }
}

/// The directory of this machine's master: by the environment, by the configuration file, or the default.
pub fn server_dir() -> PathBuf {
    let configured = || config_file::directory(&config_file::path(), "server-dir");
    std::env::var_os("KONTIKI_SERVER_DIR").map(PathBuf::from).or_else(configured).unwrap_or_else(|| SERVER_DIR.into())
}

fn not_found(dirs: &str) -> String {
    format!(
        "there is no cluster and no master in {dirs}: start one with `kontiki up`, name its directory with --dir, or give \
         --kubeconfig"
    )
}

/// How many members respond, and how many voters have a leader.
fn in_contact(report: &GroupReport) -> (usize, usize) {
    let members = || report.store.members.iter().filter(|member| member.state.is_some());
    (members().count(), members().filter(|member| matches!(member.role, Role::Leader | Role::Follower)).count())
}

/// The report of each master. One that hangs is left out once another has reported a quorum.
pub async fn ask_masters(access: &ApiAccess) -> Result<Vec<(SocketAddr, Result<GroupReport>)>> {
    let ask = |address| async move { (address, access.get_json::<GroupReport>(address, STATUS_PATH).await) };
    let requests = FuturesUnordered::from_iter(access.addresses().await?.into_iter().map(ask));
    let has_quorum = |report: &GroupReport| in_contact(report).1 > report.store.voters() / 2;
    Ok(without_stragglers(requests, |(_, reply)| reply.as_ref().is_ok_and(has_quorum)).await)
}

/// Collects replies until `GRACE` after the first that is enough, and sorts them by who was asked.
pub async fn without_stragglers<K: Ord + Copy, T>(
    mut replies: impl Stream<Item = (K, T)> + Unpin,
    mut is_enough: impl FnMut(&(K, T)) -> bool,
) -> Vec<(K, T)> {
    let mut all = Vec::new();
    while !all.last().is_some_and(&mut is_enough)
        && let Some(reply) = replies.next().await
    {
        all.push(reply);
    }
    all.extend(replies.take_until(tokio::time::sleep(GRACE)).collect::<Vec<_>>().await);
    all.sort_by_key(|(asked, _)| *asked);
    all
}

/// Whether a master refused the credentials, as every other would.
pub fn is_denied(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref::<Refusal>().map(|refusal| refusal.code);
    matches!(code, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn a_machine_that_hangs_is_not_waited_for_once_enough_is_known() {
        let replies = stream::iter([(3, false), (2, true), (1, false)]).chain(stream::pending());
        assert_eq!(without_stragglers(replies, |(_, is_enough)| *is_enough).await, [(1, false), (2, true), (3, false)]);
    }
}

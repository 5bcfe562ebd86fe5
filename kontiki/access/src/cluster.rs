//! `cluster.json`: the description of a local cluster. It is written before anything is created, so that `kontiki down`
//! works after any crash.

pub mod clusters;
mod zones;

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use kontiki_host::{files, process::Process};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The format of `cluster.json` that this program writes.
const FORMAT: u32 = 1;
/// The format of a dual-stack cluster, whose network earlier releases would rebuild without IPv6.
const FORMAT_DUAL_STACK: u32 = 2;
/// The format of a cluster with zones, whose hosts earlier releases would start without them.
const FORMAT_ZONES: u32 = 36;
/// The IPv6 range of a dual-stack cluster's pods.
pub const PODS_V6: &str = "fd00:10:244::/56";
/// The IPv6 range of a dual-stack cluster's Services.
pub const SERVICES_V6: &str = "fd00:10:96::/112";

/// The cluster directory.
#[derive(Args, Clone, Debug)]
pub struct FolderArgs {
    /// The cluster directory, or @NAME
    #[arg(long, default_value = clusters::DEFAULT_DIR, env = "KONTIKI_DIR", value_parser = clusters::dir_parser())]
    pub dir: PathBuf,
}

/// A cluster on this machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    format: u32,
    /// The directory of the cluster, absolute.
    pub dir: PathBuf,
    /// Eight hex digits of the directory's hash: the suffix of every name outside the directory.
    pub tag: String,
    /// The hosts' network: `10.213.<subnet>.0/24`.
    pub(crate) subnet: u8,
    /// The port of the local proxy that the kubeconfig points at.
    pub proxy_port: u16,
    /// Masters first, then workers.
    pub hosts: Vec<Host>,
    /// What the masters are told by `--runtime-config`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runtime_config: Vec<String>,
    /// Set in a dual-stack cluster with zones, whose format number does not show that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    dual_stack: bool,
}

/// One host: a network namespace with its processes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    /// `m1`, `m2`, ... for masters, `w1`, ... for workers: also the node's name.
    pub name: String,
    /// Its address in the cluster's network.
    pub address: Ipv4Addr,
    /// Runs `kontiki server`.
    pub master: bool,
    /// Runs `kontiki agent`.
    pub worker: bool,
    /// Its zone. Either all hosts of a cluster have one, or none has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

impl Host {
    /// The processes that it runs: `server`, `agent`, or both.
    pub fn roles(&self) -> impl Iterator<Item = &'static str> {
        self.master.then_some("server").into_iter().chain(self.worker.then_some("agent"))
    }
}

impl Cluster {
    /// The plan of a new cluster in `dir`.
    pub fn plan(dir: PathBuf, subnet: u8, proxy_port: u16, masters: u8, workers: u8, single: bool) -> Self {
        let tag = tag(&dir);
        let address = |base: u8, n: u8| Ipv4Addr::new(10, 213, subnet, base + n);
        let master =
            |n| Host { name: format!("m{n}"), address: address(10, n), master: true, worker: single, zone: None };
        let worker =
            |n| Host { name: format!("w{n}"), address: address(100, n), master: false, worker: true, zone: None };
        let hosts = (1..=masters).map(master).chain((1..=workers).map(worker)).collect();
        Self { format: FORMAT, dir, tag, subnet, proxy_port, hosts, runtime_config: Vec::new(), dual_stack: false }
    }

    /// The cluster in `dir`, if one was made there. A copied or moved directory is refused: its `cluster.json` names the
    /// original, on which a command would then act.
    pub fn open(dir: &Path) -> Result<Option<Self>> {
        let Some(cluster) = Self::load(dir)? else { return Ok(None) };
        let inode = |dir: &Path| fs::metadata(dir).map(|found| (found.dev(), found.ino()));
        let (given, made_in) = (dir.display(), cluster.dir.display());
        ensure!(
            inode(&cluster.dir).ok() == Some(inode(dir)?),
            "{given} was copied or moved from {made_in}, and a cluster works only where it was made: name that directory with \
             --dir, or move this one back"
        );
        Ok(Some(cluster))
    }

    /// Reads the `cluster.json` in `dir`, wherever it was written. Commands use [`Self::open`].
    pub fn load(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join("cluster.json");
        let Some(text) = files::read_if_present(&path)? else { return Ok(None) };
        let format: Format = serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display()))?;
        if !matches!(format.format, FORMAT | FORMAT_DUAL_STACK | FORMAT_ZONES) {
            bail!(
                "{} has format {}, this kontiki knows {FORMAT}, {FORMAT_DUAL_STACK} and {FORMAT_ZONES}: use the kontiki that \
                 created it",
                path.display(),
                format.format
            );
        }
        serde_json::from_slice(&text).map(Some).with_context(|| format!("{} is damaged", path.display()))
    }

    /// The cluster that has this directory as `hosts/<name>/server`, if any.
    pub fn around(server_dir: &Path) -> Option<Self> {
        let server_dir = server_dir.canonicalize().ok()?;
        let cluster = Self::load(server_dir.ancestors().nth(3)?).ok()??;
        let is_it =
            |host: &Host| cluster.host_dir(&host.name).join("server").canonicalize().is_ok_and(|it| it == server_dir);
        let is_its_own = cluster.masters().any(is_it);
        is_its_own.then_some(cluster)
    }

    /// Writes `cluster.json`.
    pub fn save(&self) -> Result<()> {
        files::write_json(&self.dir.join("cluster.json"), self)
    }

    /// The masters.
    pub fn masters(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.master)
    }

    /// The names of the masters.
    pub fn master_names(&self) -> Vec<String> {
        self.masters().map(|host| host.name.clone()).collect()
    }

    /// The host with this name.
    pub fn host(&self, name: &str) -> Result<&Host> {
        self.hosts.iter().find(|host| host.name == name).with_context(|| format!("there is no host {name}"))
    }

    /// Whether every host runs all its processes.
    pub fn runs_fully(&self) -> bool {
        self.running().len() == self.hosts.iter().flat_map(Host::roles).count()
    }

    /// The hosts that run pods.
    pub fn workers(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.worker)
    }

    /// This machine's own address in the cluster's network.
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 213, self.subnet, 1)
    }

    /// The addresses of the hosts' network that are for Services of type LoadBalancer.
    pub fn load_balancer_pool(&self) -> String {
        let ipv6 = if self.is_dual_stack() { format!(",fd00:10:213:{}::1:0/112", self.subnet) } else { String::new() };
        format!("10.213.{0}.210-10.213.{0}.250{ipv6}", self.subnet)
    }

    /// Makes a planned cluster dual-stack, before it gets its zones.
    pub fn make_dual_stack(&mut self) {
        self.format = FORMAT_DUAL_STACK;
    }

    /// Whether hosts, pods and Services also have IPv6 addresses.
    pub fn is_dual_stack(&self) -> bool {
        self.format == FORMAT_DUAL_STACK || self.dual_stack
    }

    /// The IPv6 address that goes with one of the hosts' network: `fd00:10:213:7::11` for `10.213.7.11`.
    pub fn ipv6(&self, address: Ipv4Addr) -> String {
        format!("fd00:10:213:{}::{}", self.subnet, address.octets()[3])
    }

    /// The name of a host's network namespace.
    pub fn netns(&self, host: &str) -> String {
        format!("kontiki-{}-{host}", self.tag)
    }

    /// The path of a host's network namespace.
    pub fn netns_path(&self, host: &str) -> PathBuf {
        Path::new("/run/netns").join(self.netns(host))
    }

    /// The interface that joins this machine to the cluster's network.
    pub fn interface(&self) -> String {
        format!("kt{}", self.tag)
    }

    /// The root of every cgroup of this cluster, below each hierarchy's mount point.
    pub fn cgroup_root(&self) -> String {
        format!("kontiki-{}", self.tag)
    }

    /// A host's directory.
    pub fn host_dir(&self, host: &str) -> PathBuf {
        self.dir.join("hosts").join(host)
    }

    /// How far the clock of a host's processes is ahead, while a test of failover moves it.
    pub fn clock_file(&self, host: &str) -> PathBuf {
        self.host_dir(host).join("clock")
    }

    /// The record of a host's server or agent.
    pub fn process_file(&self, host: &str, role: &str) -> PathBuf {
        self.host_dir(host).join(format!("{role}.pid"))
    }

    /// Every process that was started and still runs: host, role, process.
    pub fn running(&self) -> Vec<(String, &'static str, Process)> {
        let mut running = Vec::new();
        for host in &self.hosts {
            for role in host.roles() {
                if let Some(process) = Process::load(&self.process_file(&host.name, role)).filter(Process::is_alive) {
                    running.push((host.name.clone(), role, process));
                }
            }
        }
        running
    }
}

/// Read first, so that a newer file is named as such rather than called damaged.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// Eight hex digits that name a directory.
fn tag(dir: &Path) -> String {
    let hash = digest(&SHA256, dir.as_os_str().as_encoded_bytes());
    hash.as_ref()[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Gives the files that are for the user to whoever called `sudo`: kubectl and etcdctl need no root. The hosts'
/// directories and their saved copies stay root's own.
pub fn hand_over(cluster: &Cluster) -> Result<()> {
    let id = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    let (Some(user), Some(group)) = (id("SUDO_UID"), id("SUDO_GID")) else { return Ok(()) };
    let mut paths = vec![cluster.dir.clone()];
    for folder in [cluster.dir.clone(), cluster.dir.join("etcd")].into_iter().filter(|dir| dir.exists()) {
        let entries = std::fs::read_dir(&folder)?.collect::<std::io::Result<Vec<_>>>()?;
        paths.extend(
            entries
                .into_iter()
                .map(|entry| entry.path())
                .filter(|path| !path.ends_with("hosts") && !path.ends_with("saved")),
        );
    }
    paths.iter().try_for_each(|path| change_owner(path, user, group))
}

/// A file may be gone since it was listed: the cluster's processes write theirs under a temporary name.
fn change_owner(path: &std::path::Path, user: u32, group: u32) -> Result<()> {
    match std::os::unix::fs::lchown(path, Some(user), Some(group)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        done => done.with_context(|| format!("cannot change the owner of {} to the user", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_outside_the_folder_differ_between_folders_and_fit_the_kernel() {
        let a = Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 2, false);
        let b = Cluster::plan("/tmp/b".into(), 8, 40_001, 3, 2, false);
        assert_ne!(a.tag, b.tag);
        assert!(a.interface().len() <= 15, "an interface's name has at most 15 characters");
        let names: Vec<&str> = a.hosts.iter().map(|h| h.name.as_str()).collect();
        assert_eq!(names, ["m1", "m2", "m3", "w1", "w2"]);
        assert_eq!(a.hosts[3].address, Ipv4Addr::new(10, 213, 7, 101));
    }

    #[test]
    fn a_copied_or_moved_directory_is_refused_and_a_link_is_not() {
        let parent = tempfile::tempdir().unwrap();
        let [made, copy, moved, link] = ["made", "copy", "moved", "link"].map(|name| parent.path().join(name));
        for dir in [&made, &copy] {
            fs::create_dir(dir).unwrap();
        }
        Cluster::plan(made.clone(), 7, 40_000, 1, 0, true).save().unwrap();
        fs::copy(made.join("cluster.json"), copy.join("cluster.json")).unwrap();
        std::os::unix::fs::symlink(&made, &link).unwrap();
        assert_eq!(Cluster::open(&link).unwrap().unwrap().dir, made);
        let refusal = format!("was copied or moved from {}", made.display());
        assert!(Cluster::open(&copy).unwrap_err().to_string().contains(&refusal));
        fs::rename(&made, &moved).unwrap();
        assert!(Cluster::open(&moved).unwrap_err().to_string().contains(&refusal));
    }

    #[test]
    fn a_cluster_is_read_back_and_a_newer_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Cluster::load(dir.path()).unwrap().is_none());
        let mut made = Cluster::plan(dir.path().into(), 7, 40_000, 1, 0, true);
        made.save().unwrap();
        let read = Cluster::load(dir.path()).unwrap().unwrap();
        assert_eq!(read.hosts.len(), 1);
        assert!(read.hosts[0].worker);
        made.format = 99;
        made.save().unwrap();
        assert!(Cluster::load(dir.path()).unwrap_err().to_string().contains("format 99"));
    }

    #[test]
    fn a_file_that_is_gone_needs_no_owner_but_other_errors_count() {
        let dir = tempfile::tempdir().unwrap();
        change_owner(&dir.path().join("proxy.pid.new"), 1000, 1000).unwrap();
        std::fs::write(dir.path().join("file"), "").unwrap();
        assert!(change_owner(&dir.path().join("file/below"), 1000, 1000).is_err());
    }
}

//! One run of a configuration for one pod: its commands, and its record.
//!
//! A record has all that DEL needs, since the configuration and the flags may change. It is `ID.json` while a pod uses it, and
//! `ID.pending` before and afterwards. It is synced, because the plugins' own records of addresses outlive a loss of power too.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::view::View as _;
use k8s_openapi::api::core::v1::Pod;
use linux::files::{create_private_directory, entries_if_present, ignore_missing, remove_all, write_durably};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::config::{Network, Plugin, has_capability, type_of};
use super::documents::{Address, Success};
use super::invoke::{CONTAINER_ID, Call};
use super::names;
use crate::network::netns;
use crate::record;

const FORMAT: u32 = 20;
const COMPLETE: &str = "json";
const PENDING: &str = "pending";
/// Their CHECK fails for healthy pods: `portmap` looks for IPv4 rules in ip6tables, and `bandwidth` crashes on a pod without limits.
const UNCHECKED: [&str; 2] = ["portmap", "bandwidth"];
/// The pod's first link.
pub(super) const INTERFACE: &str = "eth0";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Attachment {
    pub(super) format: u32,
    /// What plugins know as the container ID. Each attempt has its own.
    pub(super) id: String,
    pub(super) uid: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) network: Network,
    pub(super) bin_dirs: Vec<PathBuf>,
    pub(super) capabilities: Map<String, Value>,
    /// That of the last plugin's ADD.
    pub(super) result: Option<Value>,
    /// None if the built-in network gave them.
    pub(super) addresses: Vec<IpAddr>,
}

impl Attachment {
    pub(super) fn new(
        pod: &Pod,
        network: Network,
        bin_dirs: Vec<PathBuf>,
        capabilities: Map<String, Value>,
    ) -> io::Result<Self> {
        let random: [u8; 32] = node_agent_wireguard::config::random()?;
        Ok(Self {
            format: FORMAT,
            id: random.iter().map(|byte| format!("{byte:02x}")).collect(),
            uid: client::pod::uid(pod).to_owned(),
            namespace: client::pod::namespace(pod).to_owned(),
            name: client::pod::name(pod).to_owned(),
            network,
            bin_dirs,
            capabilities,
            result: None,
            addresses: Vec::new(),
        })
    }

    fn call(&self, command: &'static str, timeout: Duration) -> Call<'_> {
        let Self { id, uid, namespace, name, .. } = self;
        let arguments = format!(
            "IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_INFRA_CONTAINER_ID={id};K8S_POD_UID={uid}"
        );
        let path = Some(names::path(id)).filter(|path| netns::is_namespace(path)).unwrap_or_default();
        let variables = vec![
            (CONTAINER_ID, id.clone()),
            ("CNI_NETNS", path.display().to_string()),
            ("CNI_IFNAME", INTERFACE.to_owned()),
            ("CNI_ARGS", arguments),
        ];
        Call { command, bin_dirs: &self.bin_dirs, variables, timeout }
    }

    fn request(&self, plugin: &Plugin, previous: Option<Value>) -> Plugin {
        let mut request = self.network.request(plugin);
        let mut given = self.capabilities.clone();
        given.retain(|name, _| has_capability(plugin, name));
        if !given.is_empty() {
            request.insert("runtimeConfig".to_owned(), given.into());
        }
        request.extend(previous.map(|result| ("prevResult".to_owned(), result)));
        request
    }

    /// Runs ADD, and returns the last result. `result` is what the first plugin builds on.
    pub(super) async fn add(&self, mut result: Option<Value>, timeout: Duration) -> Result<Value, String> {
        let call = self.call("ADD", timeout);
        for plugin in self.network.programs() {
            let mut next = call.run(self.request(plugin, result)).await?;
            if Success::of(&next).cni_version().is_empty() {
                Success::edit(&mut next).cni_version().set_json(self.network.cni_version.as_str());
            }
            result = Some(next);
        }
        Ok(result.unwrap_or_default())
    }

    /// Runs DEL. It goes on after a failure, so that a broken plugin does not keep the one before it from freeing the address.
    pub(super) async fn delete(&self, timeout: Duration) -> Result<(), String> {
        let (call, previous) = (self.call("DEL", timeout), self.result.clone().filter(|_| self.network.has("0.4.0")));
        let mut outcome = Ok(());
        for plugin in self.network.programs().rev() {
            outcome = outcome.and(call.run(self.request(plugin, previous.clone())).await.map(drop));
        }
        outcome
    }

    /// Runs CHECK, if the configuration allows it.
    pub(super) async fn check(&self, timeout: Duration) -> Result<(), String> {
        if !self.network.has("0.4.0") || self.network.disable_check {
            return Ok(());
        }
        let call = self.call("CHECK", timeout);
        for plugin in self.network.programs().filter(|plugin| !UNCHECKED.contains(&type_of(plugin))) {
            call.run(self.request(plugin, self.result.clone())).await?;
        }
        Ok(())
    }

    /// The first address of each family that the result gives [`INTERFACE`], with the family of the node's address first.
    pub(super) fn reported_addresses(&self, node: Option<&IpAddr>) -> Result<Vec<IpAddr>, String> {
        let result = Success::of(self.result.as_ref());
        let is_of_interface = |ip: &Address<'_>| {
            let index = ip.interface().and_then(|index| usize::try_from(index).ok());
            index.is_none_or(|index| result.interfaces().get(index).is_some_and(|link| link.name() == INTERFACE))
        };
        let ips = result.ips().iter().filter(is_of_interface);
        let parsed = ips.filter_map(|ip| ip.address().split('/').next()?.parse::<IpAddr>().ok());
        let mut addresses: Vec<IpAddr> = parsed.filter(|it| !it.is_unspecified() && !it.is_loopback()).collect();
        addresses.sort_by_key(|address| address.is_ipv6() != node.is_some_and(IpAddr::is_ipv6));
        addresses.dedup_by_key(|address| address.is_ipv6());
        if addresses.is_empty() {
            return Err(format!("the network {:?} gave {INTERFACE} no address: check its \"ipam\"", self.network.name));
        }
        Ok(addresses)
    }
}

/// The directory of the records. It is created with the first one.
pub(super) struct Records(PathBuf);

impl Records {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self(state_dir.join("cni"))
    }

    /// The file of an attachment that no pod uses.
    pub(super) fn pending(&self, id: &str) -> PathBuf {
        self.0.join(id).with_extension(PENDING)
    }

    /// All of them, each with whether it is complete.
    pub(super) fn read(&self) -> io::Result<Vec<(Attachment, bool)>> {
        let mut found = Vec::new();
        for entry in entries_if_present(&self.0)? {
            let path = entry.path();
            let Some(state) = path.extension().filter(|it| *it == COMPLETE || *it == PENDING) else {
                remove_all(&path)?;
                continue;
            };
            let is_known = |attachment: &Attachment| attachment.format == FORMAT;
            let attachment = record::decode(&path, &fs::read(&path)?, is_known, "remove it, and recreate its pod")?;
            found.push((attachment, state == COMPLETE));
        }
        Ok(found)
    }

    /// Writes it as pending.
    pub(super) async fn write(&self, attachment: &Attachment) -> io::Result<()> {
        let (dir, path, bytes) = (self.0.clone(), self.pending(&attachment.id), serde_json::to_vec(attachment)?);
        let write = move || {
            create_private_directory(&dir)?;
            let temporary = path.with_extension("tmp");
            let written = write_durably(&path, &temporary, &bytes);
            if written.is_err() {
                fs::remove_file(&temporary).ok();
            }
            written
        };
        tokio::task::spawn_blocking(write).await?
    }

    pub(super) fn complete(&self, id: &str) -> io::Result<()> {
        fs::rename(self.pending(id), self.pending(id).with_extension(COMPLETE))
    }

    /// Makes it pending, unless it is already.
    pub(super) fn retire(&self, id: &str) -> io::Result<()> {
        ignore_missing(fs::rename(self.pending(id).with_extension(COMPLETE), self.pending(id)))
    }

    pub(super) fn remove(&self, id: &str) -> io::Result<()> {
        remove_all(&self.pending(id))
    }

    pub(super) fn remove_all(&self) -> io::Result<()> {
        remove_all(&self.0)
    }
}

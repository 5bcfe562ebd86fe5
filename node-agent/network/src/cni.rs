//! CNI 1.1: gives pods their network by the plugins that the node's configuration names, after the built-in network or in its place.
//!
//! An attachment is on disk before its first plugin runs, and stays there until DEL has succeeded. So whatever a plugin or a dying
//! agent leaves half done is undone later. `upkeep` does that, and runs STATUS, CHECK and GC.

mod attachment;
mod built_in;
mod capabilities;
mod config;
mod documents;
mod invoke;
mod names;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::view::View as _;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Notify, RwLock, RwLockReadGuard, watch};

use crate::locks::Locks;
use crate::network::{PodAddress, PodNetwork, netns, sysctl};
use attachment::{Attachment, Records};
use config::{BUILT_IN, Network};
pub use names::remove_names;

/// How long one plugin may take for STATUS, CHECK and GC, and for DEL when the node is removed.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
const FLANNEL_DIR: &str = "flannel";

/// CNI plugins.
#[derive(Debug, Clone, clap::Args)]
pub struct CniOptions {
    /// Run the CNI configuration on top of the built-in pod network; --disable=pod-network runs it in its place
    #[arg(long)]
    pub cni: bool,
    /// The directory of the CNI configuration
    #[arg(long, value_name = "DIR", default_value = "/etc/cni/net.d")]
    pub cni_conf_dir: PathBuf,
    /// The directories of the CNI plugins
    #[arg(long, value_name = "DIR,...", value_delimiter = ',', default_value = "/opt/cni/bin")]
    pub cni_bin_dir: Vec<PathBuf>,
    /// How long a CNI plugin may take to add or delete a pod; from 1s to 10m
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = timeout)]
    pub cni_timeout: Duration,
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(600);
    apimachinery::duration::parse(text).ok().filter(|it| allowed.contains(it)).ok_or("use a duration from 1s to 10m")
}

/// The pod network with the node's CNI plugins. While none is configured, it only passes calls on to [`PodNetwork`].
pub struct Cni {
    options: CniOptions,
    network: Arc<PodNetwork>,
    records: Records,
    /// By container ID, each with whether its pod uses it. The others are being added, or wait for DEL.
    attachments: Mutex<BTreeMap<String, (Arc<Attachment>, bool)>>,
    /// By container ID.
    locks: Locks,
    /// ADD and DEL share it, and GC has it alone.
    turns: RwLock<()>,
    /// Tells GC that a pod waits for it.
    turn_wanted: Notify,
    has_leftovers: Notify,
    /// Why the plugins cannot add pods; `None` before the first look.
    status: watch::Sender<Option<Result<(), String>>>,
}

impl Cni {
    /// Reads the attachments of the last agent, and kills the plugins that it left at work.
    pub async fn open(network: Arc<PodNetwork>, mut options: CniOptions) -> io::Result<Self> {
        options.cni |= !network.is_built_in();
        options.cni_bin_dir = options.cni_bin_dir.iter().map(std::path::absolute).collect::<io::Result<_>>()?;
        if !network.is_built_in() {
            sysctl::ensure_bridge_filter().await;
            std::fs::create_dir_all(network.state_dir().join(FLANNEL_DIR))?;
        }
        let records = Records::new(network.state_dir());
        let mut attachments = BTreeMap::new();
        for (attachment, is_complete) in records.read()? {
            let is_in_use = is_complete && netns::is_namespace(&network.namespace(&attachment.uid));
            if is_in_use {
                network.set_foreign_addresses(&attachment.uid, attachment.addresses.clone());
            } else if is_complete {
                // Its pod is about to get another namespace, which must not pass for this one.
                records.retire(&attachment.id)?;
            }
            attachments.insert(attachment.id.clone(), (Arc::new(attachment), is_in_use));
        }
        let unfinished: Vec<String> = attachments.iter().filter(|(_, it)| !it.1).map(|(id, _)| id.clone()).collect();
        if !unfinished.is_empty() {
            tokio::task::spawn_blocking(move || invoke::kill_strays(&unfinished)).await?;
        }
        Ok(Self {
            status: watch::Sender::new((!options.cni).then_some(Ok(()))),
            options,
            network,
            records,
            attachments: Mutex::new(attachments),
            locks: Locks::default(),
            turns: RwLock::default(),
            turn_wanted: Notify::new(),
            has_leftovers: Notify::new(),
        })
    }

    /// Whether new pods go through the CNI configuration.
    pub fn is_used(&self) -> bool {
        self.options.cni
    }

    /// What a pod gets for a `hostPath` on a machine with several nodes. Each needs its own directory for flannel.
    pub fn host_path(&self, path: PathBuf) -> PathBuf {
        let is_own = !self.network.is_built_in() && path == Path::new("/run/flannel");
        if is_own { self.network.state_dir().join(FLANNEL_DIR) } else { path }
    }

    /// Whether the plugins can add pods, or why not. It waits for the first look of [`Self::run`].
    pub async fn status(&self) -> Result<(), String> {
        let mut status = self.status.subscribe();
        status.wait_for(Option::is_some).await.ok().and_then(|status| status.clone()).unwrap_or(Ok(()))
    }

    /// As [`PodNetwork::attach`]. A failure leaves the pod without a namespace. `pod_cidrs` are those of the Node.
    pub async fn attach(&self, pod: &Pod, pod_cidrs: &[String]) -> Result<PodAddress, String> {
        let uid = client::pod::uid(pod);
        let namespace = self.network.namespace(uid);
        if self.in_use_by(uid).is_some()
            && netns::is_namespace(&namespace)
            && let Some(addresses) = self.network.addresses(uid)
        {
            return Ok(PodAddress { namespace, addresses });
        }
        let result = self.attach_afresh(pod, pod_cidrs).await;
        if result.is_err()
            && self.is_used()
            && let Err(error) = self.network.detach(uid).await
        {
            tracing::warn!(%error, uid, "cannot remove the namespace of a pod that got no network");
        }
        result
    }

    async fn attach_afresh(&self, pod: &Pod, pod_cidrs: &[String]) -> Result<PodAddress, String> {
        let uid = client::pod::uid(pod);
        self.network.check_one_network(uid)?;
        let wanted = self.is_used().then(|| self.load()).transpose()?;
        // While DEL fails, each configuration is tried only once, so that no addresses pile up.
        for (earlier, _) in self.of_pod(uid) {
            if wanted.as_ref() == Some(&earlier.network) || netns::is_namespace(&names::path(&earlier.id)) {
                let released = self.release(&earlier, self.options.cni_timeout).await;
                released.map_err(|why| format!("its earlier network cannot be removed: {why}"))?;
            }
        }
        let Some(network) = wanted else { return self.network.attach(uid).await.map_err(|error| described(&error)) };
        let capabilities = capabilities::of(pod, pod_cidrs, &network, self.network.is_built_in())?;
        let attachment = Attachment::new(pod, network, self.options.cni_bin_dir.clone(), capabilities);
        let attachment = Arc::new(attachment.map_err(|error| error.to_string())?);
        let result = self.add(attachment.clone()).await;
        if result.is_err() {
            // The next attempt or `upkeep` repeats it, and reports it.
            self.release(&attachment, self.options.cni_timeout).await.ok();
        }
        result?;
        let addresses = self.network.addresses(uid).unwrap_or_default();
        Ok(PodAddress { namespace: self.network.namespace(uid), addresses })
    }

    async fn add(&self, attachment: Arc<Attachment>) -> Result<(), String> {
        let id = &attachment.id;
        let _lock = self.locks.lock(id).await;
        let _turn = self.turn().await;
        self.attachments.lock().insert(id.clone(), (attachment.clone(), false));
        let failed = |error: io::Error| format!("cannot prepare the CNI plugins: {error}");
        self.records.write(&attachment).await.map_err(failed)?;
        let result = self.run_add(&attachment).await.map_err(|error| error.to_string());
        let mut added = Attachment { result: Some(result?), ..Attachment::clone(&attachment) };
        if !self.network.is_built_in() {
            added.addresses = added.reported_addresses(self.network.node_addresses().first())?;
        }
        self.records.write(&added).await.and_then(|()| self.records.complete(id)).map_err(failed)?;
        self.network.set_foreign_addresses(&added.uid, added.addresses.clone());
        self.attachments.lock().insert(id.clone(), (Arc::new(added), true));
        Ok(())
    }

    /// Runs ADD in a bare namespace, and connects the pod to the built-in network where the configuration has it.
    async fn run_add(&self, attachment: &Attachment) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        let Attachment { id, uid, network, .. } = attachment;
        let failed = |error: io::Error| format!("cannot prepare the CNI plugins: {error}");
        let bare = self.network.attach_bare(uid).await?;
        names::create(id, &self.network.namespace(uid)).map_err(failed)?;
        let connect = async {
            drop(bare);
            self.network.attach(uid).await.map_err(|error| described(&error))?;
            Ok::<_, String>(self.network.cni_result(uid, &names::path(id)))
        };
        let add = |previous| attachment.add(previous, self.options.cni_timeout);
        if !self.network.is_built_in() {
            return Ok(add(None).await?);
        }
        if network.begins_with_built_in() {
            let mut result = connect.await?;
            documents::Success::edit(&mut result).cni_version().set_json(network.cni_version.as_str());
            return Ok(add(Some(result)).await?);
        }
        let call = built_in::expect_call(id).map_err(failed)?;
        let mut adding = std::pin::pin!(add(None));
        tokio::select! {
            script = call => script?.write_all(connect.await?.to_string().as_bytes()).await?,
            result = &mut adding => {
                result?;
                return Err(format!("Multus did not run {BUILT_IN:?}: make that its default network").into());
            }
        }
        Ok(adding.await?)
    }

    /// What the pod asks for, and none of its plugins has the capability to do.
    pub fn unserved(&self, pod: &Pod) -> Option<String> {
        let attachment = self.in_use_by(client::pod::uid(pod))?;
        capabilities::unserved(pod, &attachment.network, self.network.is_built_in())
    }

    /// Runs DEL for a pod that is about to be detached from the [`PodNetwork`]. What fails is repeated later without the pod.
    pub async fn delete(&self, uid: &str) -> Result<(), String> {
        match self.in_use_by(uid) {
            Some(attachment) => self.release(&attachment, self.options.cni_timeout).await,
            None => {
                // An attempt may have been dropped halfway.
                if !self.of_pod(uid).is_empty() {
                    self.has_leftovers.notify_one();
                }
                Ok(())
            }
        }
    }

    /// Has the attachments of all other pods deleted, and does not wait for that.
    pub fn retain(&self, alive: &BTreeSet<String>) {
        for (attachment, is_in_use) in self.attachments.lock().values_mut() {
            if !alive.contains(&attachment.uid) && std::mem::take(is_in_use) {
                self.network.set_foreign_addresses(&attachment.uid, Vec::new());
                self.has_leftovers.notify_one();
            }
        }
    }

    /// Tries once to delete every attachment, and forgets them all: the plugins' own pods may be gone already.
    pub async fn clean_up(&self) -> io::Result<()> {
        let all: Vec<Arc<Attachment>> = self.attachments.lock().values().map(|it| it.0.clone()).collect();
        let releases = all.iter().map(|attachment| self.release(attachment, SHORT_TIMEOUT));
        for why in futures_util::future::join_all(releases).await.into_iter().filter_map(Result::err) {
            tracing::warn!(why, "a CNI plugin could not remove a pod's network");
        }
        self.records.remove_all()
    }

    /// Runs DEL. The namespace loses its name either way, so that no link of a dead pod keeps an address in use.
    async fn release(&self, attachment: &Attachment, timeout: Duration) -> Result<(), String> {
        let id = &attachment.id;
        let _lock = self.locks.lock(id).await;
        let Some(was_in_use) = self.attachments.lock().get_mut(id).map(|it| std::mem::take(&mut it.1)) else {
            return Ok(());
        };
        if was_in_use {
            self.network.set_foreign_addresses(&attachment.uid, Vec::new());
        }
        let failed = |error: io::Error| format!("cannot remove the record of a pod's network: {error}");
        self.records.retire(id).map_err(failed)?;
        let _turn = self.turn().await;
        let mut result = attachment.delete(timeout).await;
        // The mistake may have been in the configuration, and have been corrected.
        if result.is_err()
            && let Ok(network) = self.load()
            && network.name == attachment.network.name
            && (&network, &self.options.cni_bin_dir) != (&attachment.network, &attachment.bin_dirs)
        {
            let bin_dirs = self.options.cni_bin_dir.clone();
            result = Attachment { network, bin_dirs, result: None, ..attachment.clone() }.delete(timeout).await;
        }
        built_in::take_back(id);
        netns::remove(&names::path(id)).map_err(failed)?;
        result?;
        self.records.remove(id).map_err(failed)?;
        self.attachments.lock().remove(id);
        Ok(())
    }

    async fn turn(&self) -> RwLockReadGuard<'_, ()> {
        if let Ok(turn) = self.turns.try_read() {
            return turn;
        }
        self.turn_wanted.notify_waiters();
        self.turns.read().await
    }

    /// The configuration as it is now. Multus needs the script for every command, and STATUS precedes the first pod.
    fn load(&self) -> Result<Network, String> {
        let CniOptions { cni, cni_conf_dir, cni_bin_dir, .. } = &self.options;
        let mut network = config::load(cni_conf_dir, cni_bin_dir, self.network.is_built_in())?;
        let subnet = self.network.state_dir().join(FLANNEL_DIR).join("subnet.env");
        for plugin in network.plugins.iter_mut().filter(|it| config::type_of(it) == "flannel" && subnet.exists()) {
            plugin.insert("subnetFile".to_owned(), subnet.to_string_lossy().into());
        }
        if *cni && self.network.is_built_in() && !network.begins_with_built_in() {
            cni_bin_dir.iter().take(1).try_for_each(|dir| built_in::install(dir))?;
        }
        Ok(network)
    }

    fn of_pod(&self, uid: &str) -> Vec<(Arc<Attachment>, bool)> {
        self.attachments.lock().values().filter(|(attachment, _)| attachment.uid == uid).cloned().collect()
    }

    fn in_use_by(&self, uid: &str) -> Option<Arc<Attachment>> {
        self.of_pod(uid).into_iter().find_map(|(attachment, is_in_use)| is_in_use.then_some(attachment))
    }
}

fn described(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

#[cfg(test)]
mod tests;

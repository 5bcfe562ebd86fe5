//! Devices for pods, from device plugins and from the drivers of dynamic resource allocation (decision 96).
//!
//! A pod's worker calls the plugins itself and holds no lock of the node meanwhile, so a plugin that hangs holds up only the pods that
//! need it. What they were given is in [`records`], from which containers restart while no plugin runs.

mod allocation;
mod claims;
mod drivers;
mod health;
mod plugins;
mod pod_resources;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use client::EventRecorder;
use client::event_recorder::{Event, node_reference};
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::Pod;
use node_agent_runtime::runtime::cdi::{self, Edits};
use node_agent_runtime::runtime::{ContainerSpec, Mount};
use parking_lot::Mutex;
use proto::kubelet::device_plugin::Allocation;
use proto::kubelet::registration::PluginInfo;
use tokio::sync::{Notify, OwnedMutexGuard, watch};
use tokio::time::Instant;

use crate::base::checkpoint::Checkpoint;
use crate::base::config::Config;
use crate::base::files::blocking;
use crate::base::grpc::server;
use crate::base::plugin_registration::{Handler, notify};
use crate::pod::table::PodTable;
use crate::volumes::KUBELET_DIR;
use drivers::Driver;
use plugins::Plugin;
use records::Records;

/// In the kubelet's directory.
const DEVICE_PLUGINS: &str = "device-plugins";
const POD_RESOURCES: &str = "pod-resources";
/// How long a pod waits for another pod's call about the same resource or claim.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
/// Between two tries to clean up after a pod or a driver that is gone.
const TIDY_PERIOD: Duration = Duration::from_secs(5);
/// Beyond this many, the problems that have had an Event are forgotten.
const PROBLEMS_MAX: usize = 256;
/// A problem that lasts or comes back gets another Event after this time, since Events expire.
const REMINDER: Duration = Duration::from_secs(1800);

/// See the module's documentation.
pub(crate) struct Devices {
    config: Arc<Config>,
    cdi_dirs: Vec<PathBuf>,
    checkpoint: Checkpoint,
    recorder: EventRecorder,
    opened_at: Instant,
    state: Mutex<State>,
    /// Held while the records are written.
    saving: Arc<tokio::sync::Mutex<()>>,
    /// What the node offers has changed.
    changes: watch::Sender<()>,
    health_changes: watch::Sender<()>,
    /// There may be something to clean up.
    untidy: Notify,
}

#[derive(Default)]
struct State {
    records: Records,
    /// Of several with one name, as during an update, the last is used.
    plugins: Vec<Plugin>,
    drivers: Vec<Driver>,
    /// Tells them apart.
    last_serial: u64,
    /// When a plugin or a driver went, by its name.
    lost_at: BTreeMap<String, Instant>,
    /// Pods that have records and no worker.
    orphans: BTreeSet<String>,
    /// By resource name or claim UID.
    turns: BTreeMap<String, Weak<tokio::sync::Mutex<()>>>,
    /// By their messages.
    problems: BTreeMap<String, Problem>,
}

struct Problem {
    /// The resource or driver whose registration ends it. With `None`, any registration may.
    plugin: Option<String>,
    last_event: Instant,
}

impl State {
    /// Returns whether the problem is due for an Event.
    fn note_problem(&mut self, plugin: Option<&str>, message: &str, now: Instant) -> bool {
        if self.problems.get(message).is_some_and(|problem| now < problem.last_event + REMINDER) {
            return false;
        }
        if self.problems.len() >= PROBLEMS_MAX {
            self.problems.clear();
        }
        self.problems.insert(message.to_owned(), Problem { plugin: plugin.map(str::to_owned), last_event: now });
        true
    }
}

/// A plugin or a driver is in the state until this is dropped.
struct Presence<'a> {
    devices: &'a Devices,
    name: &'a str,
    serial: u64,
}

impl Drop for Presence<'_> {
    fn drop(&mut self) {
        let mut state = self.devices.state.lock();
        state.plugins.retain(|plugin| plugin.serial != self.serial);
        state.drivers.retain(|driver| driver.serial != self.serial);
        state.lost_at.insert(self.name.to_owned(), Instant::now());
        self.devices.changes.send_replace(());
        self.devices.health_changes.send_replace(());
        self.devices.untidy.notify_one();
    }
}

/// What its devices add to a container.
#[derive(Default)]
pub(crate) struct Additions {
    /// The container's own variables win over these.
    env: Vec<(String, String)>,
    annotations: BTreeMap<String, String>,
    edits: Edits,
}

impl Additions {
    /// It blocks.
    fn of(
        allocations: Vec<Allocation>,
        mut names: Vec<String>,
        cdi_dirs: &[PathBuf],
        config: &Config,
    ) -> Result<Self, String> {
        let mut all = Self::default();
        for allocation in allocations {
            all.env.extend(allocation.env);
            for mount in allocation.mounts {
                let source = on_node(config, Path::new(&mount.host_path));
                // As with containerd, on which some plugins rely.
                if source.is_absolute() && !source.exists() {
                    std::fs::create_dir_all(&source).map_err(|error| format!("{}: {error}", source.display()))?;
                }
                all.edits.mounts.push((Mount::new(source, mount.container_path, mount.read_only), Vec::new()));
            }
            for file in allocation.devices {
                all.edits.add_device(&file.host_path, &file.container_path, &file.permissions)?;
            }
            names.extend(allocation.cdi_devices.into_iter().map(|device| device.name));
            let lists = allocation.annotations.iter().filter(|(key, _)| key.starts_with(cdi::ANNOTATION));
            names.extend(lists.flat_map(|(_, list)| list.split(',')).map(str::to_owned));
            all.annotations.extend(allocation.annotations);
        }
        let of_plugins = all.edits.mounts.len();
        all.edits.add_named(cdi_dirs, &names)?;
        for (mount, _) in &mut all.edits.mounts[of_plugins..] {
            mount.source = on_node(config, &mount.source);
        }
        Ok(all)
    }

    pub(crate) fn apply(mut self, spec: &mut ContainerSpec) {
        self.env.append(&mut spec.env);
        spec.env = self.env;
        spec.annotations.extend(self.annotations);
        self.edits.apply(spec);
    }
}

/// Whether the pod has a claim or an extended resource. No other pod gets devices.
pub(crate) fn may_have_devices(pod: &Pod) -> bool {
    claims::has_any(pod) || !allocation::needs(pod).is_empty()
}

/// Removes the records and the sockets of an agent that leaves the machine.
pub(crate) async fn clean_up(config: &Config) -> io::Result<()> {
    for name in [DEVICE_PLUGINS, POD_RESOURCES] {
        let directory = kubelet_dir(config).join(name);
        if server::remove_sockets(&directory).await.is_ok() {
            std::fs::remove_dir(directory).ok();
        }
    }
    records::remove(&config.dir)
}

fn kubelet_dir(config: &Config) -> PathBuf {
    config.dir.join("kubelet")
}

/// Where a path that a plugin names is on the node.
fn on_node(config: &Config, path: &Path) -> PathBuf {
    path.strip_prefix(KUBELET_DIR).map_or_else(|_| path.to_owned(), |rest| kubelet_dir(config).join(rest))
}

impl Devices {
    pub(crate) fn open(
        config: Arc<Config>,
        cdi_dirs: Option<Vec<PathBuf>>,
        checkpoint: Checkpoint,
        recorder: EventRecorder,
    ) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            state: Mutex::new(State { records: records::load(&config.dir)?, ..State::default() }),
            config,
            cdi_dirs: cdi_dirs.unwrap_or_else(|| cdi::DIRECTORIES.map(PathBuf::from).into()),
            checkpoint,
            recorder,
            opened_at: Instant::now(),
            saving: Arc::default(),
            changes: watch::Sender::new(()),
            health_changes: watch::Sender::new(()),
            untidy: Notify::new(),
        }))
    }

    /// Serves plugins and monitoring agents, and cleans up after what is gone. Never returns.
    pub(crate) async fn run(self: Arc<Self>, table: PodTable) {
        let directory = kubelet_dir(&self.config).join(POD_RESOURCES);
        let monitoring = server::serve(&directory, pod_resources::methods(self.clone(), table));
        tokio::join!(self.clone().serve_registration(), monitoring, self.keep_tidy());
    }

    /// For the sockets in `plugins_registry` that are not CSI drivers.
    pub(crate) fn handler(self: Arc<Self>) -> Handler {
        Arc::new(move |socket: PathBuf, info: PluginInfo| self.clone().follow(socket, info).boxed())
    }

    async fn follow(self: Arc<Self>, socket: PathBuf, info: PluginInfo) -> String {
        let endpoint =
            if info.endpoint.is_empty() { socket.clone() } else { on_node(&self.config, Path::new(&info.endpoint)) };
        let checked = match info.kind.as_str() {
            "DevicePlugin" => self.check_plugin(&info.name, &info.versions).map(|()| None),
            "DRAPlugin" => drivers::check(&info.name, &info.versions).map(Some),
            other => Err(format!("the type {other:?} is none of CSIPlugin, DevicePlugin and DRAPlugin")),
        };
        match notify(&socket, checked).await {
            Ok(None) => self.follow_plugin(&info.name, &endpoint).await,
            Ok(Some(service)) => self.follow_driver(&info.name, &endpoint, service).await,
            Err(problem) => {
                self.warn(Some(&info.name), "PluginRefused", format!("cannot register {}: {problem}", socket.display()))
            }
        }
    }

    /// Wakes its holder when what the node offers changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// What a container needs at this start. Devices that the pod lacks are requested first.
    pub(crate) async fn for_container(&self, pod: &Pod, container: &str) -> Result<Additions, String> {
        self.allocate(pod, false).await?;
        self.prepare_claims(pod, false).await?;
        let allocations = self.before_start(crate::pod::uid(pod), container).await?;
        let names = claims::cdi_devices(&self.claims_of(pod, container));
        let (cdi_dirs, config) = (self.cdi_dirs.clone(), self.config.clone());
        let read = tokio::task::spawn_blocking(move || Additions::of(allocations, names, &cdi_dirs, &config));
        read.await.map_err(|error| error.to_string())?
    }

    /// Frees the devices of a pod in which nothing runs any more. An error is a DRA driver's, and the call has to be repeated.
    pub(crate) async fn release(&self, uid: &str) -> Result<(), String> {
        let had_grants = self.state.lock().records.grants.remove(uid).is_some();
        if had_grants {
            self.save_or_log().await;
        }
        self.unprepare_claims(uid).await
    }

    /// Has the devices of all other pods released.
    pub(crate) fn retain(&self, is_alive: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        let holders = state.records.claims.values().flat_map(|claim| &claim.pods).chain(state.records.grants.keys());
        let orphans = holders.filter(|uid| !is_alive(uid.as_str())).cloned().collect();
        state.orphans = orphans;
        self.untidy.notify_one();
    }

    async fn keep_tidy(&self) {
        loop {
            let orphans = self.state.lock().orphans.clone();
            for uid in orphans {
                match self.release(&uid).await {
                    Ok(()) => _ = self.state.lock().orphans.remove(&uid),
                    Err(problem) => _ = self.warn(None, "FailedUnprepareDynamicResources", problem),
                }
            }
            let is_tidy = self.wipe_slices().await && self.state.lock().orphans.is_empty();
            tokio::select! {
                () = self.untidy.notified() => {}
                () = tokio::time::sleep(TIDY_PERIOD), if !is_tidy => {}
            }
        }
    }

    fn enter<'a>(&'a self, name: &'a str) -> Presence<'a> {
        let mut state = self.state.lock();
        state.last_serial += 1;
        state.problems.retain(|_, problem| problem.plugin.as_ref().is_some_and(|plugin| plugin != name));
        Presence { devices: self, name, serial: state.last_serial }
    }

    /// Waits until no other pod is busy with this resource or claim; `None` if that takes too long.
    async fn turn(&self, key: &str) -> Option<OwnedMutexGuard<()>> {
        let lock = {
            let mut state = self.state.lock();
            state.turns.retain(|_, lock| lock.strong_count() > 0);
            let lock = state.turns.get(key).and_then(Weak::upgrade).unwrap_or_default();
            state.turns.insert(key.to_owned(), Arc::downgrade(&lock));
            lock
        };
        tokio::time::timeout(TURN_TIMEOUT, lock.lock_owned()).await.ok()
    }

    /// Gives the node an Event, unless it has had this one lately. Returns the message.
    fn warn(&self, plugin: Option<&str>, reason: &str, message: String) -> String {
        let is_due = self.state.lock().note_problem(plugin, &message, Instant::now());
        if is_due {
            tracing::warn!("{message}");
            self.recorder.record(Event::warning(node_reference(&self.config.node_name), reason, message.clone()));
        }
        message
    }

    async fn save(&self) -> Result<(), String> {
        let saving = self.saving.clone().lock_owned().await;
        let (records, dir) = (self.state.lock().records.clone(), self.config.dir.clone());
        // The write goes on if its caller does not.
        let write = blocking(move || {
            let _saving = saving;
            records::save(&dir, &records)
        });
        write.await.map_err(|error| format!("cannot record the devices in {}: {error}", self.config.dir.display()))
    }

    /// For changes whose loss only repeats calls. A full disk must not keep pods from going.
    async fn save_or_log(&self) {
        if let Err(problem) = self.save().await {
            tracing::warn!("{problem}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_that_comes_back_later_gets_another_event() {
        let (mut state, first) = (State::default(), Instant::now());
        let due =
            [Duration::ZERO, REMINDER / 2, REMINDER].map(|after| state.note_problem(None, "unhealthy", first + after));
        assert_eq!(due, [true, false, true]);
    }
}

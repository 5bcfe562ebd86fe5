//! Device plugins: their registration, their lists of devices, and what the node offers for them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::NodeStatus;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use prost::Message;
use proto::kubelet::device_plugin::{Device, DeviceList, PluginOptions, RegisterRequest, Topology};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, Streaming};

use super::{DEVICE_PLUGINS, Devices, Presence, State, kubelet_dir};
use crate::base::grpc::server::{self, Methods};
use crate::base::grpc::{describe, unix};

const VERSION: &str = "v1beta1";
const SERVICE: &str = "/v1beta1.DevicePlugin";
const HEALTHY: &str = "Healthy";
/// Of resources, and of plugins that have registered at `kubelet.sock`.
const PLUGINS_MAX: usize = 256;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A plugin may register before it listens.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
const LISTEN_RETRY: Duration = Duration::from_millis(100);
/// For so long after its start, an agent leaves the allocatable devices as they are: plugins need time to register again.
const START_GRACE: Duration = Duration::from_secs(30);
/// For so long, a lost plugin's devices stay in the capacity, as with the kubelet.
const CAPACITY_GRACE: Duration = Duration::from_secs(300);

/// A plugin that has listed its devices.
#[derive(Clone, Default)]
pub(super) struct Plugin {
    pub(super) serial: u64,
    pub(super) resource: String,
    pub(super) endpoint: PathBuf,
    pub(super) options: PluginOptions,
    /// By ID.
    pub(super) devices: Arc<BTreeMap<String, Device>>,
}

impl Plugin {
    pub(super) fn healthy(&self) -> impl Iterator<Item = &String> {
        self.devices.iter().filter(|(_, device)| device.health == HEALTHY).map(|(id, _)| id)
    }

    pub(super) fn is_healthy(&self, id: &str) -> bool {
        self.devices.get(id).is_some_and(|device| device.health == HEALTHY)
    }

    pub(super) fn topology(&self, id: &str) -> Option<Topology> {
        self.devices.get(id)?.topology.clone()
    }

    pub(super) async fn call<R: Message + Default + 'static>(
        &self,
        method: &str,
        request: &(impl Message + Clone + 'static),
    ) -> Result<R, String> {
        let response = unix::call(&self.endpoint, &format!("{SERVICE}/{method}"), request, CALL_TIMEOUT).await;
        let resource = &self.resource;
        response.map_err(|status| format!("{method} of the device plugin for {resource}: {}", describe(&status)))
    }
}

impl State {
    pub(super) fn plugin(&self, resource: &str) -> Option<&Plugin> {
        self.plugins.iter().rfind(|plugin| plugin.resource == resource)
    }
}

impl Devices {
    /// Sets the capacity and the allocatable amount of each plugin's resource.
    pub(crate) fn report(&self, old: &NodeStatus, new: &mut NodeStatus) {
        let state = self.state.lock();
        let count = |count: usize| Text(Quantity::from_units(i64::try_from(count).unwrap_or(0)).to_string());
        for resource in &state.records.resources {
            let lost_at = state.lost_at.get(resource);
            let absence = lost_at.unwrap_or(&self.opened_at).elapsed();
            let former = |list: &Option<BTreeMap<String, Text>>, stays: bool| {
                list.as_ref().and_then(|list| list.get(resource)).filter(|_| stays).cloned().unwrap_or_else(|| count(0))
            };
            let (capacity, allocatable) = match state.plugin(resource) {
                Some(plugin) => (count(plugin.devices.len()), count(plugin.healthy().count())),
                None => (
                    former(&old.capacity, absence < CAPACITY_GRACE),
                    former(&old.allocatable, lost_at.is_none() && absence < START_GRACE),
                ),
            };
            new.capacity.get_or_insert_default().insert(resource.clone(), capacity);
            new.allocatable.get_or_insert_default().insert(resource.clone(), allocatable);
        }
    }

    /// Serves `kubelet.sock`, and follows the plugins that register there. Never returns.
    pub(super) async fn serve_registration(self: Arc<Self>) {
        let directory = kubelet_dir(&self.config).join(DEVICE_PLUGINS);
        let (sender, registrations) = mpsc::channel(PLUGINS_MAX);
        let devices = self.clone();
        let methods: Methods = Arc::new(move |method: &str, request: &[u8]| -> Result<Vec<u8>, Status> {
            let request = devices.check_registration(method, request)?;
            sender.try_send(request).map_err(|_| Status::resource_exhausted("too many plugins register at once"))?;
            Ok(Vec::new())
        });
        tokio::join!(server::serve(&directory, methods), self.follow_all(&directory, registrations));
    }

    fn check_registration(&self, method: &str, request: &[u8]) -> Result<RegisterRequest, Status> {
        if method != "/v1beta1.Registration/Register" {
            return Err(Status::unimplemented(format!("this node has no method {method}: use version {VERSION}")));
        }
        let request: RegisterRequest = server::decode(request)?;
        let checked = match request.endpoint.is_empty() || request.endpoint.split('/').any(|part| part == "..") {
            true => Err(format!("its endpoint must be a socket in {DEVICE_PLUGINS}")),
            false => self.check_plugin(&request.resource, std::slice::from_ref(&request.version)),
        };
        let resource = format!("{:.320}", request.resource);
        let refusal = |problem| format!("cannot register the device plugin for {resource}: {problem}");
        let warn = |problem| self.warn(Some(&resource), "PluginRefused", refusal(problem));
        checked.map_err(warn).map_err(Status::invalid_argument)?;
        Ok(request)
    }

    pub(super) fn check_plugin(&self, resource: &str, versions: &[String]) -> Result<(), String> {
        if !versions.iter().any(|version| version == VERSION) {
            return Err(format!("this node needs version {VERSION} of the device plugin API"));
        }
        if !is_extended(resource) {
            return Err("its resource needs a name like example.com/gpu, outside of kubernetes.io".to_owned());
        }
        let known = &self.state.lock().records.resources;
        if known.len() >= PLUGINS_MAX && !known.contains(resource) {
            return Err(format!("the node has had {PLUGINS_MAX} resources: drain it and delete its devices.json"));
        }
        Ok(())
    }

    async fn follow_all(self: Arc<Self>, directory: &Path, mut registrations: mpsc::Receiver<RegisterRequest>) {
        let mut followed = JoinSet::new();
        while let Some(RegisterRequest { resource, endpoint, .. }) = registrations.recv().await {
            while followed.try_join_next().is_some() {}
            if followed.len() >= PLUGINS_MAX {
                self.warn(
                    Some(&resource),
                    "PluginRefused",
                    format!("{resource} is not offered: {PLUGINS_MAX} plugins run already"),
                );
                continue;
            }
            let (devices, endpoint) = (self.clone(), directory.join(endpoint.trim_start_matches('/')));
            followed.spawn(async move { devices.follow_plugin(&resource, &endpoint).await }.boxed());
        }
    }

    /// Offers the plugin's devices for as long as it lists them; returns why that has ended.
    pub(super) async fn follow_plugin(&self, resource: &str, endpoint: &Path) -> String {
        let is_new = self.state.lock().records.resources.insert(resource.to_owned());
        if is_new {
            self.save_or_log().await;
        }
        let Err(status) = self.watch_plugin(resource, endpoint).await;
        let message = format!("the device plugin for {resource} is lost: {}; see its log", describe(&status));
        self.warn(Some(resource), "DevicePluginLost", message)
    }

    async fn watch_plugin(&self, resource: &str, endpoint: &Path) -> Result<Infallible, Status> {
        let options = read_options(endpoint).await?;
        let late = |_| Status::deadline_exceeded(format!("no list of devices within {} s", CALL_TIMEOUT.as_secs()));
        let (mut list, mut lists) = timeout(CALL_TIMEOUT, first_list(endpoint)).await.map_err(late)??;
        let presence = self.enter(resource);
        let (serial, resource, endpoint) = (presence.serial, resource.to_owned(), endpoint.to_owned());
        tracing::info!(resource, "registered a device plugin");
        self.state.lock().plugins.push(Plugin { serial, resource, endpoint, options, devices: Arc::default() });
        loop {
            self.take_list(&presence, list);
            list = next_list(&mut lists).await?;
        }
    }

    fn take_list(&self, presence: &Presence<'_>, list: DeviceList) {
        let devices: BTreeMap<String, Device> = list.devices.into_iter().map(|it| (it.id.clone(), it)).collect_map();
        let failed: Vec<String> = {
            let mut state = self.state.lock();
            let Some(plugin) = state.plugins.iter_mut().find(|plugin| plugin.serial == presence.serial) else { return };
            let before = plugin.clone();
            plugin.devices = Arc::new(devices);
            before.healthy().filter(|id| !plugin.is_healthy(id)).take(5).map(|id| format!("{id:.100}")).collect()
        };
        if !failed.is_empty() {
            let message = format!("devices of {} are unhealthy or gone: {}", presence.name, failed.join(", "));
            self.warn(Some(presence.name), "DeviceUnhealthy", message);
        }
        self.changes.send_replace(());
        self.health_changes.send_replace(());
    }
}

async fn read_options(endpoint: &Path) -> Result<PluginOptions, Status> {
    let (method, deadline) = (format!("{SERVICE}/GetDevicePluginOptions"), Instant::now() + LISTEN_TIMEOUT);
    loop {
        match unix::call::<PluginOptions>(endpoint, &method, &(), CALL_TIMEOUT).await {
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(LISTEN_RETRY).await;
    }
}

async fn first_list(endpoint: &Path) -> Result<(DeviceList, Streaming<DeviceList>), Status> {
    let mut lists = unix::watch(endpoint, &format!("{SERVICE}/ListAndWatch")).await?;
    Ok((next_list(&mut lists).await?, lists))
}

async fn next_list(lists: &mut Streaming<DeviceList>) -> Result<DeviceList, Status> {
    lists.message().await?.ok_or_else(|| Status::unavailable("it has ended ListAndWatch"))
}

/// The API would refuse the node's whole status for a malformed name, and a plugin must not replace a built-in resource.
fn is_extended(resource: &str) -> bool {
    let is_reserved = resource.contains("kubernetes.io/") || resource.starts_with("requests.");
    resource.contains('/') && !is_reserved && apimachinery::names::qualified_name(resource).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extended_resources_can_be_registered() {
        assert!(is_extended("nvidia.com/gpu") && is_extended("smarter-devices/ttyUSB0"));
        for name in ["", "cpu", "kubernetes.io/gpu", "requests.a.com/gpu", "a.com/b/c", "a.com/b c"] {
            assert!(!is_extended(name), "{name}");
        }
    }
}

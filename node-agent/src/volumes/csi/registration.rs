//! Registers the drivers whose registrars listen in `plugins_registry`, for as long as their sockets exist. Plugins of other types
//! go to a [`Handler`].

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use apimachinery::collect::CollectMap as _;
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::Node;
use proto::kubelet::csi::{Capabilities, Empty, NodeInfo};
use proto::kubelet::registration::PluginInfo;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::{Csi, Driver};
use crate::base::plugin_registration::{Handler, get_info, notify};
use crate::volumes::kubelet_dir::REGISTRY;
use crate::volumes::{VolumeError, unmet};

/// Polling takes none of the machine's few inotify instances.
const SCAN_PERIOD: Duration = Duration::from_millis(500);
const KIND: &str = "CSIPlugin";
const SOCKETS_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(10);
const BACK_OFF: BackOff = BackOff::millis(250, 30_000);
/// How often a CSIDriver is checked for `nodeAllocatableUpdatePeriodSeconds`.
const SETTINGS_PERIOD: Duration = Duration::from_secs(300);

/// Tells a socket from an earlier one of the same name: its inode, and when it was made.
type Identity = (u64, i64, i64);

/// It is short again after a plugin has served for a while: a DRA driver would lose its ResourceSlices during the longest.
fn next_backoff(last: Duration, served: Duration) -> Duration {
    if served > BACK_OFF.most { BACK_OFF.first } else { BACK_OFF.next(last) }
}

impl Csi {
    /// Never returns.
    pub(in crate::volumes) async fn run(self: Arc<Self>, node: watch::Receiver<Option<Node>>, others: Handler) {
        let (removals, removed) = watch::channel(());
        tokio::join!(self.clone().keep_scanning(removals, others), self.keep_publishing(node, removed));
    }

    /// Finds the running drivers without telling them or the API.
    pub(in crate::volumes) async fn discover(&self) {
        for socket in self.sockets().into_keys() {
            if let Ok(info) = get_info(&socket).await
                && info.kind == KIND
                && let Ok(Ok(driver)) = timeout(TIMEOUT, self.inspect(&socket, info)).await
            {
                self.drivers.lock().push(driver);
            }
        }
    }

    fn sockets(&self) -> BTreeMap<PathBuf, Identity> {
        let entries = std::fs::read_dir(self.directory.join(REGISTRY)).into_iter().flatten().flatten();
        let visible = entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        let sockets = visible.filter_map(|entry| {
            let metadata = entry.metadata().ok().filter(|metadata| metadata.file_type().is_socket())?;
            Some((entry.path(), (metadata.ino(), metadata.mtime(), metadata.mtime_nsec())))
        });
        sockets.take(SOCKETS_MAX).collect_map()
    }

    async fn keep_scanning(self: Arc<Self>, removals: watch::Sender<()>, others: Handler) {
        let mut known: BTreeMap<PathBuf, (Identity, AbortHandle)> = BTreeMap::new();
        let mut tasks = JoinSet::new();
        loop {
            let present = self.sockets();
            known.retain(|socket, (identity, task)| {
                let stays = present.get(socket) == Some(&*identity);
                if !stays {
                    task.abort();
                    self.forget(socket);
                    removals.send_replace(());
                }
                stays
            });
            for (socket, identity) in present {
                let entry = known.entry(socket.clone());
                entry.or_insert_with(|| (identity, tasks.spawn(self.clone().serve(socket, others.clone()).boxed())));
            }
            while tasks.try_join_next().is_some() {}
            sleep(SCAN_PERIOD).await;
        }
    }

    fn forget(&self, socket: &Path) {
        self.drivers.lock().retain(|driver| driver.registration != socket);
    }

    /// Registers one socket, and then keeps the driver's volume limit current.
    async fn serve(self: Arc<Self>, socket: PathBuf, others: Handler) {
        let (mut backoff, mut logged) = (Duration::ZERO, String::new());
        let driver = loop {
            let began = Instant::now();
            match self.register(&socket, &others).await {
                Ok(driver) => break driver,
                Err(problem) if problem == logged => {}
                Err(problem) => {
                    tracing::warn!(socket = %socket.display(), problem, "a plugin is not registered; retrying");
                    logged = problem;
                }
            }
            backoff = next_backoff(backoff, began.elapsed());
            sleep(backoff).await;
        };
        tracing::info!(driver = driver.name, "registered a CSI driver");
        loop {
            let settings = self.settings(&driver.name).await.unwrap_or_default();
            let seconds = settings.node_allocatable_update_period_seconds.and_then(|it| u64::try_from(it).ok());
            sleep(seconds.map_or(SETTINGS_PERIOD, |seconds| Duration::from_secs(seconds.clamp(10, 86_400)))).await;
            if seconds.is_some()
                && let Err(error) = self.update_limit(&driver).await
            {
                tracing::warn!(%error, driver = driver.name, "cannot update a CSI driver's volume limit");
            }
        }
    }

    async fn update_limit(&self, driver: &Driver) -> Result<(), VolumeError> {
        let info: NodeInfo = driver.call("NodeGetInfo", &Empty {}).await?;
        for known in self.drivers.lock().iter_mut().filter(|known| known.registration == driver.registration) {
            known.info.max_volumes = info.max_volumes;
        }
        self.publish_drivers().await
    }

    /// A registrar that is told of a failure exits, so the reason shows in its pod's log.
    async fn register(&self, socket: &Path, others: &Handler) -> Result<Driver, String> {
        let info = get_info(socket).await?;
        if info.kind != KIND {
            return Err(others(socket.to_owned(), info).await);
        }
        let result = match self.install(socket, info).await {
            // The driver is not at fault, and can serve the volumes that it has meanwhile.
            Err(error @ VolumeError::Api { .. }) => return Err(error.to_string()),
            result => result.map_err(|error| error.to_string()),
        };
        if result.is_err() {
            self.forget(socket);
        }
        notify(socket, result).await
    }

    async fn install(&self, socket: &Path, info: PluginInfo) -> Result<Driver, VolumeError> {
        let mut driver = self.inspect(socket, info).await?;
        driver.info = driver.call("NodeGetInfo", &Empty {}).await?;
        if driver.info.node_id.is_empty() {
            return Err(unmet("the driver's NodeGetInfo returned no node ID"));
        }
        self.add_driver(driver.clone()).await?;
        Ok(driver)
    }

    async fn inspect(&self, socket: &Path, info: PluginInfo) -> Result<Driver, VolumeError> {
        if !info.versions.iter().any(|version| version.trim_start_matches('v').starts_with("1.")) {
            return Err(unmet(format!("this node needs CSI 1.x, not {:?}", info.versions)));
        }
        let named = Path::new(&info.endpoint);
        let endpoint = match info.endpoint.is_empty() {
            true => socket.to_owned(),
            false => self.directory.on_node(named).unwrap_or_else(|| named.to_owned()),
        };
        let mut driver = Driver { name: info.name, registration: socket.to_owned(), endpoint, ..Driver::default() };
        let capabilities: Capabilities = driver.call("NodeGetCapabilities", &Empty {}).await?;
        driver.capabilities = capabilities.all.into_iter().filter_map(|it| Some(it.rpc?.value)).collect();
        Ok(driver)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_only_while_a_plugin_keeps_failing() {
        let after_failure = [Duration::ZERO, BACK_OFF.first, BACK_OFF.most].map(|last| next_backoff(last, TIMEOUT));
        assert_eq!(after_failure, [BACK_OFF.first, BACK_OFF.first * 2, BACK_OFF.most]);
        assert_eq!(next_backoff(BACK_OFF.most, Duration::from_secs(60)), BACK_OFF.first);
    }
}

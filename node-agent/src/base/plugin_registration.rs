//! The registration protocol of the sockets in `plugins_registry`, which CSI drivers, device plugins and DRA drivers share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::kubelet::registration::{PluginInfo, RegistrationStatus};

use crate::base::grpc::{describe, unix};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Registers the plugin of a socket and uses it; returns why that has ended. It is dropped when the socket goes.
pub(crate) type Handler = Arc<dyn Fn(PathBuf, PluginInfo) -> BoxFuture<'static, String> + Send + Sync>;

pub(crate) async fn get_info(socket: &Path) -> Result<PluginInfo, String> {
    let info = unix::call(socket, "/pluginregistration.Registration/GetInfo", &(), TIMEOUT).await;
    info.map_err(|status| describe(&status))
}

/// Tells the plugin whether it is registered. Returns `result`, unless that has failed.
pub(crate) async fn notify<T: Send>(socket: &Path, result: Result<T, String>) -> Result<T, String> {
    let error = result.as_ref().err().cloned().unwrap_or_default();
    let status = RegistrationStatus { is_registered: result.is_ok(), error };
    let method = "/pluginregistration.Registration/NotifyRegistrationStatus";
    let notified = unix::call::<()>(socket, method, &status, TIMEOUT).await;
    result.and_then(|value| notified.map(|()| value).map_err(|status| describe(&status)))
}

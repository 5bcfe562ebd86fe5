//! Reports a master's readiness to systemd.

use std::{env, time::Duration};

use anyhow::Result;
use apiserver::ApiServer;
use kontiki_host::systemd::{SOCKET_VARIABLE, notify, state};
use tokio_util::sync::CancellationToken;

/// How often a master's readiness is checked while it is not ready, and while it is.
const POLL_UNREADY: Duration = Duration::from_millis(100);
const POLL_READY: Duration = Duration::from_secs(5);

/// Reports a master's readiness, which is that of `/readyz`, until `stop`. Its task ends with `parts`, like the others.
pub(crate) async fn report_master(api: ApiServer, stop: CancellationToken, parts: CancellationToken) -> Result<()> {
    let report = async {
        let mut reported = None;
        while env::var_os(SOCKET_VARIABLE).is_some() {
            let is_ready = api.is_ready();
            if reported.replace(is_ready) != Some(is_ready) {
                let reason = "waiting for a quorum or catching up; /readyz?verbose has the details";
                notify(&state(&is_ready.then_some(()).ok_or_else(|| reason.to_owned())));
            }
            tokio::time::sleep(if is_ready { POLL_READY } else { POLL_UNREADY }).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => notify("STOPPING=1\nSTATUS=Handing over leadership"),
        () = parts.cancelled() => {}
        () = report => {}
    }
    parts.cancelled().await;
    Ok(())
}

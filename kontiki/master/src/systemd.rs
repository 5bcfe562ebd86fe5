//! Reports a master's readiness to systemd, and keeps it serving at shutdown until its machine's pods have ended.

use std::{env, time::Duration};

use anyhow::Result;
use futures_util::FutureExt;
use kontiki_host::systemd::{SOCKET_VARIABLE, is_machine_stopping, notify, query, state};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often a master's readiness is checked while it is not ready, and while it is.
const POLL_UNREADY: Duration = Duration::from_millis(100);
const POLL_READY: Duration = Duration::from_secs(5);
/// How long the agent or its scope may take to begin stopping. A unit that is stopping has a timeout of its own.
const STOP_BEGINS_WITHIN: Duration = Duration::from_secs(10);
const POLL_STOPPING: Duration = Duration::from_millis(250);
/// systemd's default stop timeout, which a master gets on top of its shutdown delay.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// A token that follows `signal`: at once, or at shutdown after this machine's pods, which may need the API as they end. `After=` in
/// the agent's unit would do that too, but would make the agent wait for a quorum at boot.
pub(crate) fn after_pods(signal: CancellationToken) -> CancellationToken {
    if env::var_os(SOCKET_VARIABLE).is_none() {
        return signal;
    }
    let stop = CancellationToken::new();
    let guard = stop.clone().drop_guard();
    // It lives as long as the process.
    drop(tokio::spawn(FutureExt::boxed(async move {
        signal.cancelled().await;
        if is_machine_stopping().await {
            pods_have_ended().await;
        }
        drop(guard);
    })));
    stop
}

async fn pods_have_ended() {
    let mut since = Instant::now();
    loop {
        notify("STATUS=Serving until this machine's pods have ended\nEXTEND_TIMEOUT_USEC=90000000");
        let states = query(&["is-active", "kontiki-agent.service", "kontiki-pods.scope"]).await;
        let has = |state: &str| states.lines().any(|line| line == state);
        if has("deactivating") {
            since = Instant::now();
        } else if !has("active") || since.elapsed() > STOP_BEGINS_WITHIN {
            return;
        }
        tokio::time::sleep(POLL_STOPPING).await;
    }
}

/// Reports a master's readiness until `stop`. Its task ends with `parts`, like the others.
pub(crate) async fn report_master(
    is_ready: impl Fn() -> bool + Send + Sync,
    shutdown_delay: Duration,
    stop: CancellationToken,
    parts: CancellationToken,
) -> Result<()> {
    let report = async {
        let mut reported = None;
        while env::var_os(SOCKET_VARIABLE).is_some() {
            let is_ready = is_ready();
            if reported.replace(is_ready) != Some(is_ready) {
                let reason =
                    "waiting for a quorum or catching up; `kontiki why` has the details, on a master that serves";
                notify(&state(&is_ready.then_some(()).ok_or_else(|| reason.to_owned())));
            }
            tokio::time::sleep(if is_ready { POLL_READY } else { POLL_UNREADY }).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => notify(&stopping(shutdown_delay)),
        () = parts.cancelled() => {}
        () = report => {}
    }
    parts.cancelled().await;
    Ok(())
}

/// The notification that a master stops. It extends the unit's stop timeout, which may be shorter than the delay.
fn stopping(shutdown_delay: Duration) -> String {
    let timeout = (shutdown_delay + STOP_TIMEOUT).as_micros();
    format!("STOPPING=1\nSTATUS=Handing over leadership and clients\nEXTEND_TIMEOUT_USEC={timeout}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_waits_for_the_delay_and_for_the_stop_after_it() {
        assert!(stopping(Duration::from_secs(120)).ends_with("\nEXTEND_TIMEOUT_USEC=210000000"));
    }
}

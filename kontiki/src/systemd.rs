//! Cooperation with systemd: readiness by sd_notify(3), and telling a restart of the agent from a shutdown of the machine.
//!
//! Without systemd, nothing here has an effect.

use std::{
    env,
    ffi::OsStr,
    fs, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::Path,
    process::Stdio,
    time::Duration,
};

use anyhow::Result;
use apiserver::ApiServer;
use node_agent::ServiceOptions;
use tokio::{process::Command, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
/// How often a master's readiness is checked while it is not ready, and while it is.
const POLL_UNREADY: Duration = Duration::from_millis(100);
const POLL_READY: Duration = Duration::from_secs(5);
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// What the agent may need at shutdown beyond the pods' grace periods.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(60);
/// systemd drops a notification of more than 4096 bytes.
const STATUS_CHARS_MAX: usize = 500;

/// Sends a notification, if the service manager has asked for them.
fn notify(state: &str) {
    if let Some(socket) = env::var_os(SOCKET_VARIABLE)
        && let Err(error) = send(&socket, state)
    {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(state.as_bytes(), &address).map(drop)
}

/// The notification for a process that is ready, or is not for this reason.
fn state(readiness: &Result<(), String>) -> String {
    match readiness {
        Ok(()) => "READY=1\nSTATUS=Ready".to_owned(),
        // A line break would begin another assignment.
        Err(reason) => {
            let line = reason.chars().take(STATUS_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it });
            format!("STATUS=Not ready: {}", line.collect::<String>())
        }
    }
}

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

/// Connects an agent to systemd. The returned token follows `signal`, once `options` says whether the machine shuts down.
pub(crate) fn supervise_agent(options: &mut ServiceOptions, signal: CancellationToken) -> CancellationToken {
    let (sender, mut readiness) = watch::channel(Err("waiting for a master".to_owned()));
    options.readiness = Some(sender);
    options.systemd_unit = own_unit();
    let (machine_shutdown, stop) = (options.machine_shutdown.clone(), CancellationToken::new());
    // Regular pods stop first, then critical ones.
    let stop_timeout = options.shutdown_grace_period * 2 + SHUTDOWN_MARGIN;
    let stopped = stop.clone();
    let supervise = async move {
        let report = async {
            readiness.mark_changed();
            while readiness.changed().await.is_ok() {
                let state = state(&readiness.borrow_and_update());
                notify(&state);
            }
            std::future::pending::<()>().await;
        };
        signal.run_until_cancelled(report).await;
        if is_machine_stopping().await {
            notify(&format!("STOPPING=1\nSTATUS=Terminating pods\nEXTEND_TIMEOUT_USEC={}", stop_timeout.as_micros()));
            machine_shutdown.cancel();
        } else {
            notify("STOPPING=1\nSTATUS=Stopping; pods keep running");
        }
        stopped.cancel();
    };
    // It ends with the agent, at the latest.
    drop(tokio::spawn(supervise));
    stop
}

/// Whether systemd is powering off or rebooting the machine.
async fn is_machine_stopping() -> bool {
    if !Path::new("/run/systemd/system").is_dir() {
        return false;
    }
    let mut query = Command::new("systemctl");
    query.arg("is-system-running").env_remove(SOCKET_VARIABLE).stdin(Stdio::null()).kill_on_drop(true);
    match timeout(QUERY_TIMEOUT, query.output()).await {
        Ok(Ok(output)) => output.stdout.trim_ascii() == b"stopping",
        failure => {
            tracing::warn!(?failure, "cannot ask systemd whether the machine is shutting down; pods keep running");
            false
        }
    }
}

/// The service whose main process this is.
fn own_unit() -> Option<String> {
    env::var_os("INVOCATION_ID").filter(|_| std::os::unix::process::parent_id() == 1)?;
    service_in(&fs::read_to_string("/proc/self/cgroup").ok()?).map(str::to_owned)
}

fn service_in(cgroups: &str) -> Option<&str> {
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::"))?;
    path.rsplit('/').next().filter(|name| name.ends_with(".service"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_reach_path_and_abstract_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let name = path.to_str().unwrap();
        let by_name = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).unwrap()).unwrap();
        for (receiver, variable) in
            [(UnixDatagram::bind(&path).unwrap(), name.to_owned()), (by_name, format!("@{name}"))]
        {
            send(variable.as_ref(), "READY=1").unwrap();
            let mut buffer = [0; 16];
            let length = receiver.recv(&mut buffer).unwrap();
            assert_eq!(&buffer[..length], b"READY=1");
        }
    }

    #[test]
    fn a_reason_is_one_short_line() {
        assert_eq!(state(&Err("no route\nREADY=1".to_owned())), "STATUS=Not ready: no route READY=1");
        assert!(state(&Err("\u{1f980}".repeat(9000))).len() < 4096);
    }

    #[test]
    fn only_a_service_is_a_unit() {
        assert_eq!(service_in("1:cpu:/\n0::/system.slice/kontiki-agent.service\n"), Some("kontiki-agent.service"));
        assert_eq!(service_in("0::/user.slice/user-0.slice/session-1.scope\n"), None);
        assert_eq!(service_in("0::/\n"), None);
    }
}

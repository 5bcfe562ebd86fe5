//! Readiness notifications for systemd, by sd_notify(3), and questions to it.
//!
//! Without systemd, nothing here has an effect.

use std::{
    env,
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::Path,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::Result;

/// The variable that names the service manager's socket.
pub const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
/// systemd drops a notification of more than 4096 bytes.
const STATUS_CHARS_MAX: usize = 500;

static STAYS_ACTIVE: AtomicBool = AtomicBool::new(false);

/// Ends this program's notifications, because another is about to take its process over. Told that the service stops, systemd would
/// kill that one.
pub fn stay_active() {
    STAYS_ACTIVE.store(true, Ordering::Relaxed);
}

/// Sends a notification, if the service manager has asked for them.
pub fn notify(state: &str) {
    if let Some(socket) = env::var_os(SOCKET_VARIABLE)
        && !STAYS_ACTIVE.load(Ordering::Relaxed)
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
pub fn state(readiness: &Result<(), String>) -> String {
    match readiness {
        Ok(()) => "READY=1\nSTATUS=Ready".to_owned(),
        // A line break would begin another assignment.
        Err(reason) => {
            let line = reason.chars().take(STATUS_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it });
            format!("STATUS=Not ready: {}", line.collect::<String>())
        }
    }
}

/// What `systemctl` prints; nothing without systemd, or if it does not respond.
pub async fn query(arguments: &[&str]) -> String {
    if !Path::new("/run/systemd/system").is_dir() {
        return String::new();
    }
    let mut query = tokio::process::Command::new("systemctl");
    query.args(arguments).env_remove(SOCKET_VARIABLE).stdin(Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(QUERY_TIMEOUT, query.output()).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        failure => {
            tracing::warn!(?arguments, ?failure, "cannot ask systemd");
            String::new()
        }
    }
}

/// Whether the machine is powering off or rebooting. An init system other than systemd says so by creating the file.
pub async fn is_machine_stopping() -> bool {
    std::path::Path::new("/run/kontiki-shutdown").exists() || query(&["is-system-running"]).await == "stopping"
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
}

//! Whether the machine at the other end of a connection still answers. Its kernel does, however busy the application is.

use std::{
    os::fd::{AsFd, OwnedFd},
    sync::Weak,
    time::Duration,
};

use rustix::net::sockopt;

use super::listener::{KEEPALIVE_IDLE, KEEPALIVE_INTERVAL};

/// Longer than a delayed acknowledgement or the first retransmission takes, which is 200 ms.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_millis(300);
/// Data that was sent a moment ago gets so long to be acknowledged.
const SECOND_LOOK: Duration = Duration::from_millis(150);
const QUICK_KEEPALIVE: Duration = Duration::from_secs(1);

/// A second handle of a connection's socket, which does not keep it open.
#[derive(Clone)]
pub(super) struct Peer(pub(super) Weak<OwnedFd>);

impl Peer {
    fn unacknowledged_for(&self) -> Option<Duration> {
        sys::tcp::unacknowledged_for(self.0.upgrade()?.as_fd()).ok()?
    }

    /// Whether it fails to acknowledge what was sent.
    pub(super) async fn is_deaf(&self) -> bool {
        if self.unacknowledged_for().is_none() {
            return false;
        }
        tokio::time::sleep(SECOND_LOOK).await;
        self.unacknowledged_for().is_some_and(|time| time >= UNACKNOWLEDGED_MAX)
    }

    /// Without this, the kernel would go on delivering a request after its connection was closed.
    pub(super) fn discard_at_close(&self) -> bool {
        self.0.upgrade().is_some_and(|socket| sockopt::set_socket_linger(socket, Some(Duration::ZERO)).is_ok())
    }

    /// Until the result is dropped, the kernel ends the connection within seconds if the peer dies.
    /// Returns nothing if another request on the connection has asked for that.
    pub(super) fn probe_quickly(&self) -> Option<QuickProbes<'_>> {
        if sockopt::tcp_keepidle(self.0.upgrade()?).ok()? == QUICK_KEEPALIVE {
            return None;
        }
        self.set_keepalive(QUICK_KEEPALIVE, QUICK_KEEPALIVE)?;
        Some(QuickProbes(self))
    }

    fn set_keepalive(&self, idle: Duration, interval: Duration) -> Option<()> {
        let socket = self.0.upgrade()?;
        sockopt::set_tcp_keepintvl(&socket, interval).ok()?;
        sockopt::set_tcp_keepidle(&socket, idle).ok()
    }
}

pub(super) struct QuickProbes<'a>(&'a Peer);

impl Drop for QuickProbes<'_> {
    fn drop(&mut self) {
        self.0.set_keepalive(KEEPALIVE_IDLE, KEEPALIVE_INTERVAL);
    }
}

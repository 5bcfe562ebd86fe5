//! A loopback TCP proxy from kubectl to a ready master.
//!
//! TLS passes through, so the proxy sees neither certificates nor requests. It guarantees only that a new connection
//! reaches a live master. The client's bytes are buffered until the master's first byte arrives, so that an interrupted
//! handshake can be replayed to the next master. Connections to a lost master are closed, so that kubectl fails or
//! retries instead of hanging. A master that is only slow keeps them for a while: see [`Masters::lost`].

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::listener::{Listener, Trust};
use crate::masters::{Choice, Masters};

/// kubectl gives up a handshake after 10 s.
const WAIT_FOR_MASTER: Duration = Duration::from_secs(8);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A TLS ClientHello, even with post-quantum key shares, has less than half of this.
const FIRST_FLIGHT_BYTES_MAX: usize = 16 * 1024;
/// Until a master has responded. It is less than the master's limit for a handshake, so a client that stalls is not taken for a
/// master that died.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(9);
/// Connections that no master has responded to yet. Past this, a new one displaces the oldest.
const PENDING_MAX: usize = 1024;
/// More than a master keeps without authentication, so those cannot fill the proxy. Each costs two sockets and 16 KiB.
const CONNECTIONS_MAX: usize = 8192;

/// Serves `listener` until `shutdown`, or until no connection was open for `idle`.
pub async fn run(listener: TcpListener, masters: Masters, idle: Option<Duration>, shutdown: CancellationToken) {
    let mut listener = Listener::new(listener, PENDING_MAX, CONNECTIONS_MAX);
    loop {
        let ends = idle.filter(|_| listener.is_idle()).map(|idle| Instant::now() + idle);
        tokio::select! {
            () = listener.step(|client, trust| serve(client, trust, masters.clone())) => {}
            () = until(ends) => return,
            () = shutdown.cancelled() => return,
        }
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

async fn serve(mut client: TcpStream, trust: Trust, masters: Masters) {
    let mut first_flight = Vec::with_capacity(2048);
    let deadline = Instant::now() + WAIT_FOR_MASTER;
    loop {
        let Ok(choice) = masters.pick(deadline).await else {
            tracing::debug!("closed a connection: no master responds");
            return;
        };
        let begun = timeout(HANDSHAKE_TIMEOUT, begin(&mut client, &choice, &mut first_flight)).await;
        match begun.unwrap_or(Begin::ClientGone) {
            Begin::Answered(mut server) => {
                trust.grant();
                tokio::select! {
                    _moved = copy_bidirectional(&mut client, &mut server) => {}
                    () = masters.lost(&choice) => {
                        tracing::info!(master = %choice.address, "closed a connection: its master is lost");
                    }
                }
                return;
            }
            Begin::ClientGone => return,
            Begin::MasterGone => masters.suspect(choice.address),
        }
    }
}

enum Begin {
    /// The master's first bytes went to the client.
    Answered(TcpStream),
    ClientGone,
    MasterGone,
}

/// Sends what the client said so far, and forwards both ways until the master has said something.
async fn begin(client: &mut TcpStream, choice: &Choice, first_flight: &mut Vec<u8>) -> Begin {
    tokio::select! {
        begin = exchange_first_flight(client, choice.address, first_flight) => begin,
        () = choice.life.cancelled() => Begin::MasterGone,
    }
}

async fn exchange_first_flight(client: &mut TcpStream, address: SocketAddr, first_flight: &mut Vec<u8>) -> Begin {
    let Ok(Ok(mut server)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else {
        return Begin::MasterGone;
    };
    if server.set_nodelay(true).is_err() || server.write_all(first_flight).await.is_err() {
        return Begin::MasterGone;
    }
    let mut said = vec![0; 4096];
    let mut answered = vec![0; 4096];
    loop {
        let may_read = first_flight.len() < FIRST_FLIGHT_BYTES_MAX;
        tokio::select! {
            read = client.read(&mut said), if may_read => match read {
                Ok(count) if count > 0 => {
                    first_flight.extend_from_slice(&said[..count]);
                    if server.write_all(&said[..count]).await.is_err() {
                        return Begin::MasterGone;
                    }
                }
                Ok(_) | Err(_) => return Begin::ClientGone,
            },
            read = server.read(&mut answered) => return match read {
                Ok(count) if count > 0 => match client.write_all(&answered[..count]).await {
                    Ok(()) => Begin::Answered(server),
                    Err(_) => Begin::ClientGone,
                },
                // Nothing said to a client that said nothing: an idle connection closed by the master's own rule.
                Ok(_) | Err(_) if first_flight.is_empty() => Begin::ClientGone,
                Ok(_) | Err(_) => Begin::MasterGone,
            },
        }
    }
}

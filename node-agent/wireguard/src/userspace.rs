//! `kontiki node-wireguard`: one WireGuard device over TUN, in a process that needs no agent once it is configured.
//!
//! It takes one [`Request`] a line, as JSON, on a Unix socket, and responds with a line that holds a [`Response`]. The TUN device
//! is persistent, so its routes wait for the next process.

mod engine;
mod udp;

use std::convert::Infallible;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tun_rs::{DeviceBuilder, SyncDevice};

use crate::config::{Change, State};
use engine::Engine;

/// How often the protocol's timers run.
const TICK: Duration = Duration::from_millis(250);
/// A client that is silent for this long is dropped.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Of all requests on one connection.
const REQUEST_BYTES_MAX: u64 = 64 << 20;

/// What the process is asked.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// For its state.
    Get,
    /// To change. The first one fixes the key and the port for the life of the process.
    Set(Change),
}

/// The response to a [`Request`]. A process may be older or newer than its agent, so the names of the variants stay.
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    /// The state after a [`Request::Get`], and nothing after a [`Request::Set`].
    Ok(Option<State>),
    /// Another socket has the device's UDP port.
    PortInUse,
    /// Why the request has failed otherwise.
    Err(String),
}

struct Process {
    tun: Arc<SyncDevice>,
    engine: OnceLock<Arc<Engine>>,
    /// Each thread runs for ever, or sends why it does not.
    failures: SyncSender<io::Error>,
}

/// Serves until it is killed, or until `socket` is removed or replaced.
pub fn run(device: &str, socket: &Path) -> io::Result<()> {
    // A signal to the agent's process group or terminal must not reach it.
    rustix::process::setsid().ok();
    rustix::thread::set_name(c"kontiki-wg")?;
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let tun = DeviceBuilder::new().name(device).offload(true).inherit_enable_state().build_sync().map_err(|error| {
        io::Error::other(format!(
            "cannot open the TUN device {device}: {error}; run `modprobe tun` or `modprobe wireguard`"
        ))
    })?;
    tun.persist()?;
    // A socket's address is too short for some paths.
    let socket = std::path::absolute(socket)?;
    std::env::set_current_dir(socket.parent().unwrap_or(Path::new("/")))?;
    std::fs::remove_file(&socket).ok();
    let listener = UnixListener::bind(socket.file_name().unwrap_or_default())?;
    std::env::set_current_dir("/")?;
    let inode = socket.metadata()?.ino();
    let (failures, failure) = mpsc::sync_channel(1);
    let process = Arc::new(Process { tun: Arc::new(tun), engine: OnceLock::new(), failures });
    let server = process.clone();
    process.spawn(move || server.serve(&listener))?;
    // A disk that fails is no reason to stop.
    while socket.metadata().map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |it| it.ino() == inode) {
        match failure.recv_timeout(TICK) {
            Ok(error) => return Err(error),
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        if let Some(engine) = process.engine.get() {
            engine.run_timers();
        }
    }
    Ok(())
}

impl Process {
    fn spawn(&self, work: impl FnOnce() -> io::Result<Infallible> + Send + 'static) -> io::Result<()> {
        let failures = self.failures.clone();
        let run = move || {
            let panicked = |_| Err(io::Error::other("a thread has panicked"));
            let Err(error) = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(panicked);
            failures.try_send(error).ok();
        };
        std::thread::Builder::new().spawn(run).map(drop)
    }

    fn serve(&self, listener: &UnixListener) -> io::Result<Infallible> {
        loop {
            // A client that goes away is no failure of the device.
            self.serve_client(&listener.accept()?.0).ok();
        }
    }

    fn serve_client(&self, mut client: &UnixStream) -> io::Result<()> {
        client.set_read_timeout(Some(CLIENT_TIMEOUT))?;
        client.set_write_timeout(Some(CLIENT_TIMEOUT))?;
        for line in BufReader::new(client.take(REQUEST_BYTES_MAX)).lines() {
            let response = match serde_json::from_str(&line?) {
                Ok(Request::Get) => Response::Ok(Some(self.engine.get().map_or_default(|engine| engine.state()))),
                Ok(Request::Set(change)) => match self.set(change) {
                    Ok(()) => Response::Ok(None),
                    Err(error) if error.kind() == io::ErrorKind::AddrInUse => Response::PortInUse,
                    Err(error) => Response::Err(error.to_string()),
                },
                // The parser's own text could quote the key.
                Err(error) => Response::Err(format!("the request is not understood, at column {}", error.column())),
            };
            let mut line = serde_json::to_vec(&response)?;
            line.push(b'\n');
            client.write_all(&line)?;
        }
        Ok(())
    }

    fn set(&self, change: Change) -> io::Result<()> {
        if let Some(engine) = self.engine.get() {
            return engine.apply(change);
        }
        let engine = Arc::new(Engine::open(self.tun.clone(), &change.private_key, change.port)?);
        let (outbound, inbound) = (engine.clone(), engine.clone());
        self.spawn(move || outbound.encrypt())?;
        self.spawn(move || inbound.decrypt())?;
        self.engine.get_or_init(|| engine).apply(change)
    }
}

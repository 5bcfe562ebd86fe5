//! The agent's side of the DNS process: adopts or starts it, sends it the zone, and replaces it when it dies, hangs or is outdated.
//!
//! Both hold the same sockets. So queries wait while one process follows another, and none is refused or lost.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::control::{self, SOCKET, Settings, Sockets, Update};
use super::{BIND_RETRY, Inputs, Server, Zone, metrics};
use crate::helper_process::{self, Handle};
use crate::network::PodNetwork;

/// A process that gives no sign for this long hangs.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The same for its first sign, before which its program may have to be read from the disk.
const START_MAX: Duration = Duration::from_secs(30);
/// From one start to the next. Only a process that fails at once has to wait.
const START_INTERVAL: Duration = Duration::from_millis(500);
/// How long a new process waits for `coredns-custom`, which no master may be there to show.
const CUSTOM_MAX: Duration = Duration::from_secs(3);
/// In the run directory.
const LOG: &str = "dns.log";
/// A longer log is emptied when a process starts.
const LOG_BYTES_MAX: u64 = 1 << 20;

/// Keeps a DNS process running, which goes on when this is dropped.
pub struct Supervisor {
    program: PathBuf,
    /// Of the program's file.
    identity: String,
    run_dir: PathBuf,
    /// At the node's primary address first.
    sockets: Vec<Sockets>,
    /// The process that an earlier agent left.
    adopted: Option<Process>,
}

struct Process {
    handle: Handle,
    control: UnixStream,
    /// `None` if it is of a release whose settings cannot be read.
    settings: Option<Settings>,
}

impl Supervisor {
    /// Takes the sockets of a running process, or opens them at the node's address. `program` is a `kontiki` executable.
    pub async fn open(program: &Path, run_dir: &Path, node: IpAddr) -> io::Result<Self> {
        let file = program.metadata()?;
        let identity = format!("{}:{}:{}.{}", file.dev(), file.ino(), file.mtime(), file.mtime_nsec());
        let (adopted, sockets) = adopt(run_dir).await.unzip();
        let mut sockets = sockets.unwrap_or_default();
        if sockets.first().is_none_or(|first| first.address.ip() != node) {
            sockets = vec![Server::bind(node).await?.into_sockets()?];
        }
        Ok(Self { program: program.to_owned(), identity, run_dir: std::path::absolute(run_dir)?, sockets, adopted })
    }

    /// The port of the sockets.
    pub fn port(&self) -> u16 {
        self.sockets.first().map_or(0, |first| first.address.port())
    }

    /// Runs until it is dropped.
    pub fn run(self, inputs: Inputs, zone: Zone) -> BoxFuture<'static, ()> {
        Box::pin(self.supervise(inputs, zone))
    }

    async fn supervise(mut self, inputs: Inputs, zone: Zone) {
        // An outdated process serves until its successor does.
        let (mut former, mut logged) = (None, None);
        loop {
            let began = Instant::now();
            let process = match self.adopted.take() {
                Some(adopted) => Ok(adopted),
                None => self.start(self.settings(&inputs, &zone)).await,
            };
            let result = match process {
                Ok(process) => self.keep(process, &mut former, &inputs, &zone).await,
                Err(error) => Err(error),
            };
            let failure = result.err().map(|error| error.to_string());
            if let Some(error) = failure.as_ref().filter(|_| failure != logged || began.elapsed() > SILENCE_MAX) {
                let log = self.run_dir.join(LOG);
                tracing::warn!(error, log = %log.display(), "the DNS process has failed; starting another");
            }
            if failure.is_some() {
                tokio::time::sleep_until(began + START_INTERVAL).await;
            }
            logged = failure;
        }
    }

    /// Returns when the process has become the `former` one, or has failed and been killed.
    async fn keep(
        &mut self,
        process: Process,
        former: &mut Option<Handle>,
        inputs: &Inputs,
        zone: &Zone,
    ) -> io::Result<()> {
        let Process { handle, mut control, settings } = process;
        let (signs, updates) = control.split();
        let is_current = settings == Some(self.settings(inputs, zone));
        let Err(error) = tokio::select! {
            failure = watch(signs, former) => failure,
            failure = feed(updates, &inputs.network, zone), if is_current => failure,
            () = self.wait_until_outdated(is_current, &inputs.network, zone) => {
                *former = Some(handle);
                return Ok(());
            }
        };
        handle.kill().await;
        Err(error)
    }

    fn settings(&self, inputs: &Inputs, zone: &Zone) -> Settings {
        Settings {
            program: self.identity.clone(),
            run_dir: self.run_dir.clone(),
            domain: zone.domain(),
            resolver_file: std::path::absolute(&inputs.resolver_file).unwrap_or_default(),
            addresses: self.sockets.iter().map(|sockets| sockets.address).collect(),
        }
    }

    async fn start(&self, settings: Settings) -> io::Result<Process> {
        let (own, theirs) = std::os::unix::net::UnixStream::pair()?;
        // DNS has to start on a full disk too.
        let log = File::options().create(true).append(true).open(self.run_dir.join(LOG));
        if let Some(log) = log.iter().find(|log| log.metadata().is_ok_and(|file| file.len() > LOG_BYTES_MAX)) {
            log.set_len(0).ok();
        }
        let child = helper_process::command(&self.program, "node-dns")
            .stdin(OwnedFd::from(theirs))
            .stderr(log.map_or_else(|_| Stdio::null(), Stdio::from))
            .spawn()?;
        let handle = Handle::open(child.id().map(u32::cast_signed))?;
        own.set_nonblocking(true)?;
        let mut control = UnixStream::from_std(own)?;
        control::greet(&mut control, &settings, &self.sockets).await?;
        Ok(Process { handle, control, settings: Some(settings) })
    }

    /// Returns when another process should take over. That never happens before this agent has all names.
    async fn wait_until_outdated(&mut self, is_current: bool, network: &PodNetwork, zone: &Zone) {
        zone.completed().await;
        timeout(CUSTOM_MAX, zone.custom().listed()).await.ok();
        let (mut addresses, mut is_logged) = (network.watch_node_addresses(), false);
        loop {
            let is_missing = |address: &IpAddr| self.sockets.iter().all(|sockets| sockets.address.ip() != *address);
            let missing = addresses.borrow_and_update().get(1).copied().filter(is_missing);
            if let Some(address) = missing {
                match Server::bind_at((address, self.port())).await.and_then(Server::into_sockets) {
                    Ok(sockets) => {
                        self.sockets.truncate(1);
                        return self.sockets.push(sockets);
                    }
                    Err(error) if !std::mem::replace(&mut is_logged, true) => {
                        tracing::warn!(%error, %address, "cannot serve DNS at the node's second address yet");
                    }
                    Err(_) => {}
                }
            }
            if !is_current {
                return;
            }
            tokio::select! {
                _ = addresses.changed() => {}
                () = sleep(BIND_RETRY), if missing.is_some() => {}
            }
        }
    }
}

/// Fails when the process ends or hangs. Its first sign says that it serves, so the `former` one can go.
async fn watch(signs: ReadHalf<'_>, former: &mut Option<Handle>) -> io::Result<Infallible> {
    let (mut signs, mut limit) = (BufReader::new(signs).lines(), START_MAX);
    loop {
        let sign = timeout(limit, signs.next_line()).await??.ok_or_else(|| io::Error::other("it has exited"))?;
        if let Ok(counted) = serde_json::from_str(&sign) {
            metrics::update(|figures| *figures = counted);
        }
        if let Some(former) = former.take() {
            former.signal(Signal::TERM);
        }
        limit = SILENCE_MAX;
    }
}

/// Sends the whole zone, and then its changes.
async fn feed(mut updates: WriteHalf<'_>, network: &PodNetwork, zone: &Zone) -> io::Result<Infallible> {
    let (mut pod_cidrs, mut said_whole) = (network.pod_cidrs.subscribe(), None);
    zone.track_changes();
    let (mut entries, mut nodes) = (zone.custom().0.entries.subscribe(), zone.custom().0.nodes.subscribe());
    entries.mark_changed();
    nodes.mark_changed();
    let mut has_new_ranges = true;
    loop {
        let mut lines = Vec::new();
        if has_new_ranges {
            let ranges = network.pod_ranges().iter().map(|range| (range.network(), range.prefix())).collect();
            control::append(&mut lines, &Update::Pods(ranges))?;
        }
        for update in [news(&mut entries).map(Update::Custom), news(&mut nodes).map(Update::Nodes)].iter().flatten() {
            control::append(&mut lines, update)?;
        }
        let (changes, is_whole) = zone.take_changes();
        for (key, entry) in changes {
            control::append(&mut lines, &Update::Service(key, entry))?;
        }
        if said_whole.replace(is_whole) != Some(is_whole) {
            control::append(&mut lines, &Update::Listed { is_whole })?;
        }
        updates.write_all(&lines).await?;
        has_new_ranges = tokio::select! {
            () = zone.changed() => false,
            () = changed(entries.clone()) => false,
            () = changed(nodes.clone()) => false,
            _ = pod_cidrs.changed() => true,
        };
    }
}

/// The value, if it is known and has not been taken yet. Until it is known, a process keeps what the last agent told it.
fn news<T: Clone>(receiver: &mut watch::Receiver<Option<T>>) -> Option<T> {
    let value = receiver.borrow_and_update();
    if value.has_changed() { value.clone() } else { None }
}

async fn changed<T>(mut receiver: watch::Receiver<T>) {
    receiver.changed().await.ok();
}

/// The running process and its sockets. One that hangs is killed, which frees its port.
async fn adopt(run_dir: &Path) -> Option<(Process, Vec<Sockets>)> {
    let (handle, control) = helper_process::connect(run_dir, SOCKET).await.ok()?;
    let mut control = BufReader::new(control);
    if let Ok(Ok((settings, sockets))) = timeout(SILENCE_MAX, control::read_greeting(&mut control)).await {
        return Some((Process { handle, control: control.into_inner(), settings }, sockets));
    }
    tracing::warn!("the DNS process does not respond; starting another");
    handle.kill().await;
    None
}

/// Stops the DNS process of the agent with this run directory, and removes its files.
pub async fn clean_up(run_dir: &Path) -> io::Result<()> {
    helper_process::stop(run_dir, SOCKET, LOG).await
}

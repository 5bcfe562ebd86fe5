//! The DNS process, `kontiki node-dns`: answers from what an agent last told it, whether or not that agent still runs.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::RwLock;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::control::{self, SIGN_INTERVAL, SOCKET, Settings, Sockets, Update};
use super::{PORT, Resolver, Server, Upstream, Zone, metrics};
use crate::helper_process::short_path;
use crate::network::cidr::Cidr;

struct Process {
    settings: Settings,
    sockets: Vec<Sockets>,
    zone: Zone,
    pods: RwLock<Vec<Cidr>>,
    /// Cancelled when the first agent has sent its Services.
    listed: CancellationToken,
    /// Cancelled once queries are answered.
    serving: CancellationToken,
}

/// Serves until SIGTERM, or until its socket in the run directory is removed or replaced. The agent greets it on the standard input.
pub fn run() -> io::Result<()> {
    // A signal to the agent's process group or terminal must not reach it.
    rustix::process::setsid().ok();
    rustix::thread::set_name(c"kontiki-dns")?;
    let input = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    if input.local_addr().is_err() {
        return Err(io::Error::other("this command is for the agent alone: run `kontiki agent`"));
    }
    input.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { serve(UnixStream::from_std(input)?).await })
}

async fn serve(first: UnixStream) -> io::Result<()> {
    let mut first = BufReader::new(first);
    let (settings, sockets) = control::read_greeting(&mut first).await?;
    let settings = settings.ok_or_else(|| io::Error::other("the agent's settings cannot be read"))?;
    let (listed, serving) = (CancellationToken::new(), CancellationToken::new());
    let zone = Zone::new(&settings.domain);
    let process = Arc::new(Process { settings, sockets, zone, pods: RwLock::default(), listed, serving });
    let mut terminate = signal(SignalKind::terminate())?;
    let mut agent = JoinSet::new();
    agent.spawn(process.clone().follow(first).boxed());
    // Until then, the process that this one replaces answers, or queries wait in the sockets.
    tokio::select! {
        biased;
        () = process.listed.cancelled() => {}
        _ = agent.join_next() => return Err(io::Error::other("the agent stopped before it had sent its Services")),
    }
    let (listener, inode) = listen(&process.settings.run_dir)?;
    let stop = CancellationToken::new();
    let servers = process.start_servers(&stop)?;
    let path = process.settings.run_dir.join(SOCKET);
    while is_still_there(&path, inode) {
        tokio::select! {
            Ok((stream, _)) = listener.accept() => {
                if stream.peer_cred().is_ok_and(|peer| peer.uid() == rustix::process::geteuid().as_raw()) {
                    agent.shutdown().await;
                    agent.spawn(process.clone().greet_and_follow(stream).boxed());
                }
            }
            _ = terminate.recv() => break,
            () = tokio::time::sleep(SIGN_INTERVAL) => {}
        }
    }
    stop.cancel();
    servers.join_all().await;
    Ok(())
}

/// Takes the socket's name over from any other process. Returns the inode that the name leads to.
fn listen(run_dir: &Path) -> io::Result<(UnixListener, u64)> {
    let directory = File::open(run_dir)?;
    let new = short_path(&directory, &format!("{SOCKET}.new"));
    linux::files::remove_all(&new)?;
    let listener = UnixListener::bind(&new)?;
    let inode = new.metadata()?.ino();
    std::fs::rename(new, short_path(&directory, SOCKET))?;
    Ok((listener, inode))
}

/// A disk that fails is no reason to stop.
fn is_still_there(path: &Path, inode: u64) -> bool {
    path.metadata().map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |found| found.ino() == inode)
}

impl Process {
    fn start_servers(self: &Arc<Self>, stop: &CancellationToken) -> io::Result<JoinSet<()>> {
        let mut servers = JoinSet::new();
        let resolver = Resolver::new(self.zone.clone(), Upstream::new(self.settings.resolver_file.clone(), PORT));
        for sockets in &self.sockets {
            let process = self.clone();
            let is_pod = move |address: IpAddr| process.pods.read().iter().any(|range| range.contains(address));
            servers.spawn(Server::over(sockets)?.answer(is_pod, resolver.clone(), stop.clone()).boxed());
        }
        self.serving.cancel();
        Ok(servers)
    }

    async fn greet_and_follow(self: Arc<Self>, mut stream: UnixStream) {
        if control::greet(&mut stream, &self.settings, &self.sockets).await.is_ok() {
            self.follow(BufReader::new(stream)).await;
        }
    }

    /// Takes in one agent's updates until it is gone.
    async fn follow(self: Arc<Self>, mut agent: BufReader<UnixStream>) {
        // The Services that this agent has named, until it has named all.
        let mut named = Some(BTreeSet::new());
        let (mut line, mut signs) = (Vec::new(), tokio::time::interval(SIGN_INTERVAL));
        signs.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                _ = agent.read_until(b'\n', &mut line) => {}
                _ = async { self.serving.cancelled().await; signs.tick().await } => {
                    let mut sign = Vec::new();
                    control::append(&mut sign, &metrics::update(|figures| *figures)).ok();
                    // An agent that hangs does not read.
                    agent.get_ref().try_write(&sign).ok();
                    continue;
                }
            }
            let Ok(update) = serde_json::from_slice(&std::mem::take(&mut line)) else { return };
            match update {
                Update::Pods(ranges) => {
                    *self.pods.write() =
                        ranges.into_iter().filter_map(|(address, prefix)| Cidr::around(address, prefix)).collect();
                }
                Update::Service(key, entry) => {
                    self.zone.put(&key, entry);
                    if let Some(named) = &mut named {
                        named.insert(key);
                    }
                }
                Update::Custom(entries) => drop(self.zone.custom().set_entries(entries)),
                Update::Nodes(nodes) => self.zone.custom().set_nodes(nodes),
                Update::Listed { is_whole } => {
                    if let Some(named) = named.take_if(|_| is_whole) {
                        self.zone.retain(&named);
                        self.zone.complete();
                    }
                    self.listed.cancel();
                }
            }
        }
    }
}

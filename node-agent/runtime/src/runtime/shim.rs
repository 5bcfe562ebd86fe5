//! Starts a shim and communicates with it.
//!
//! One task owns the connection. Requests wait in a bounded queue, responses are matched by serial number, and the
//! shim's notifications go to the pod's [`Listener`]. When the connection closes, pending requests fail and the
//! listener is notified once.

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::Path,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use linux::descriptors;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest, unix::AsyncFd},
    sync::{mpsc, oneshot},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    programs::ShimProgram,
    protocol::{
        ExitRecord, FILES_MAX, OCI_TIMEOUT, PACKET_MAX, Reply, Request, SOCKET, Setup, SetupResult, ToAgent, ToShim,
    },
};

const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests wait here while one is being sent; a pod has few containers and one worker.
const QUEUE: usize = 16;
const READY_MAX: u64 = 64 * 1024;

const _: () = assert!(FILES_MAX <= descriptors::FILES_MAX);

/// Hears what a shim says by itself.
pub(super) trait Listener: Send + Sync + 'static {
    /// A container ended.
    fn exited(&self, id: &str, exit: ExitRecord);
    /// A program that was run in a container ended.
    fn exec_exited(&self, number: u64, code: i32);
    /// The connection is gone, and will not come back.
    fn lost(&self);
}

/// The shim did not answer, because it is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gone;

/// An answer, and the descriptor that came with it.
pub(super) type Answer = (Reply, Option<OwnedFd>);

struct Call {
    request: Request,
    files: Vec<OwnedFd>,
    answer: oneshot::Sender<Answer>,
}

/// A connection to a shim.
#[derive(Debug, Clone)]
pub(super) struct Shim {
    calls: mpsc::Sender<Call>,
}

/// Starts a shim and waits until it takes connections. The process is reaped by `tasks`.
pub(super) async fn spawn(program: &ShimProgram, setup: &Setup, tasks: &TaskTracker) -> io::Result<()> {
    let errors = File::create(setup.pod_dir.join("shim.log"))?;
    let mut child = tokio::process::Command::new(program.path())
        .arg0("kontiki-shim")
        .env_clear()
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(errors)
        .spawn()?;
    if let Some(pid) = child.id() {
        super::protect_from_oom_killer(pid);
    }
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let (Some(mut stdin), Some(stdout)) = (stdin, stdout) else {
        return Err(io::Error::other("the shim has no pipes"));
    };
    let text = serde_json::to_vec(setup)?;
    let handshake = async {
        stdin.write_all(&text).await?;
        drop(stdin);
        let mut answer = Vec::new();
        stdout.take(READY_MAX).read_to_end(&mut answer).await?;
        match serde_json::from_slice(&answer)? {
            SetupResult::Ready => Ok(()),
            SetupResult::Failed(message) => Err(io::Error::other(message)),
        }
    };
    // The shim starts gVisor before it is ready.
    let limit = if setup.oci.is_some() { START_TIMEOUT + OCI_TIMEOUT } else { START_TIMEOUT };
    let result = tokio::time::timeout(limit, handshake)
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the shim did not become ready")));
    if result.is_err() {
        child.start_kill()?;
    }
    tasks.spawn(async move { child.wait().await.map(drop) }.boxed());
    result
}

impl Shim {
    /// Connects to the shim of the pod in `pod_dir`.
    pub(super) fn connect(
        pod_dir: &Path,
        listener: Arc<dyn Listener>,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        let socket = sys::poll::register(open(pod_dir)?)?;
        let (calls, queue) = mpsc::channel(QUEUE);
        let connection = Connection { socket, queue, waiting: HashMap::new(), serial: 0, listener };
        tasks.spawn(connection.run(stop).boxed());
        Ok(Self { calls })
    }

    /// Asks, and waits for the answer.
    pub(super) async fn call(&self, request: Request, files: Vec<OwnedFd>) -> Result<Answer, Gone> {
        let (answer, reply) = oneshot::channel();
        self.calls.send(Call { request, files, answer }).await.map_err(|_| Gone)?;
        self.answer(reply).await
    }

    /// A call that enters the queue just as the connection ends stays there, so its answer is neither sent nor dropped.
    async fn answer(&self, mut reply: oneshot::Receiver<Answer>) -> Result<Answer, Gone> {
        tokio::select! {
            answer = &mut reply => answer.map_err(|_| Gone),
            () = self.calls.closed() => reply.try_recv().map_err(|_| Gone),
        }
    }
}

/// The version since which shims understand a request: one that was started by an older agent may still run.
fn version(request: &Request) -> u32 {
    match request {
        Request::Start { .. }
        | Request::Signal { .. }
        | Request::ReopenLog { .. }
        | Request::Forget { .. }
        | Request::State
        | Request::Shutdown => 1,
        Request::Exec { .. } | Request::SignalExec { .. } | Request::Attach { .. } | Request::CloseStdin { .. } => 2,
        Request::ArmFence { .. } | Request::ExtendFence { .. } | Request::DisarmFence => 4,
    }
}

/// Goes through a descriptor of the directory, since socket addresses are short.
fn open(pod_dir: &Path) -> io::Result<OwnedFd> {
    let folder = File::open(pod_dir)?;
    let address = SocketAddrUnix::new(format!("/proc/self/fd/{}/{SOCKET}", folder.as_raw_fd()))?;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    rustix::net::connect(&socket, &address)?;
    Ok(socket)
}

struct Connection {
    socket: AsyncFd<OwnedFd>,
    queue: mpsc::Receiver<Call>,
    waiting: HashMap<u64, oneshot::Sender<Answer>>,
    serial: u64,
    listener: Arc<dyn Listener>,
}

impl Connection {
    async fn run(mut self, stop: CancellationToken) {
        let mut buffer = vec![0; PACKET_MAX];
        loop {
            let result = tokio::select! {
                () = stop.cancelled() => return,
                received = receive(&self.socket, &mut buffer) => match received {
                    Ok((0, _)) => Err(io::ErrorKind::UnexpectedEof.into()),
                    Ok((length, file)) => self.take(&buffer[..length], file),
                    Err(error) => Err(error),
                },
                call = self.queue.recv() => match call {
                    Some(call) => self.send(call).await,
                    // Nobody holds the pod any more.
                    None => return,
                },
            };
            if let Err(error) = result {
                tracing::debug!(%error, "connection to a shim ended");
                self.listener.lost();
                return;
            }
        }
    }

    fn take(&mut self, packet: &[u8], file: Option<OwnedFd>) -> io::Result<()> {
        match serde_json::from_slice(packet)? {
            ToAgent::Exited { id, exit } => self.listener.exited(&id, exit),
            ToAgent::ExecExited { number, code } => self.listener.exec_exited(number, code),
            ToAgent::Reply { serial, reply } => {
                if let Some(answer) = self.waiting.remove(&serial) {
                    // The one who asked may have gone.
                    answer.send((reply, file)).ok();
                }
            }
        }
        Ok(())
    }

    async fn send(&mut self, call: Call) -> io::Result<()> {
        self.serial += 1;
        let message = ToShim { version: version(&call.request), serial: self.serial, request: call.request };
        let bytes = serde_json::to_vec(&message)?;
        self.waiting.insert(self.serial, call.answer);
        let files: Vec<_> = call.files.iter().map(AsFd::as_fd).collect();
        self.socket.async_io(Interest::WRITABLE, |socket| descriptors::send(socket, &bytes, &files)).await
    }
}

async fn receive(socket: &AsyncFd<OwnedFd>, buffer: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let (length, files) = socket.async_io(Interest::READABLE, |socket| descriptors::receive(socket, buffer)).await?;
    Ok((length, files.into_iter().next()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_that_is_queued_as_the_connection_ends_fails() {
        let (calls, queue) = mpsc::channel(1);
        let (shim, (answer, reply)) = (Shim { calls }, oneshot::channel());
        let place = shim.calls.reserve().await.unwrap();
        drop(queue);
        place.send(Call { request: Request::State, files: Vec::new(), answer });
        let outcome = tokio::time::timeout(std::time::Duration::from_secs(30), shim.answer(reply)).await;
        assert!(matches!(outcome, Ok(Err(Gone))));
    }
}

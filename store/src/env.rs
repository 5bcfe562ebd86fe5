//! The environment of a member: disk, network, randomness and threads. Time comes from tokio.
//!
//! A member never reaches around these, so a simulation that gives others in their place decides everything that happens to
//! it, and the same seed gives the same run. The real ones are what `Store::start` uses.

mod deferred_drop;
mod disk;
pub(crate) mod engine;
mod hold;
mod injected_bug;
mod network;
mod real_disk;
mod sockets;
pub(crate) mod throttle;

use std::{fmt, io, sync::Arc, thread::JoinHandle};

use futures_util::FutureExt;

pub(crate) use deferred_drop::DeferredDrop;
pub use disk::{Disk, DiskFile};
pub(crate) use disk::{DiskReader, GrowingFile, write_durably};
pub use engine::{Changes, Engine, EngineError};
pub use hold::Hold;
pub use injected_bug::InjectedBug;
pub(crate) use network::Answer;
pub use network::{Audience, BoxError, ClientFilter, Network, PeerChannel, Routes, Serving, Subject, Traffic};
pub use real_disk::RealDisk;
pub(crate) use sockets::RealSockets;
pub use sockets::{Port, Socket, Sockets};

/// Draws 64 bits.
pub type Random = dyn Fn() -> u64 + Send + Sync;

/// Where work runs that would hold up other tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threads {
    /// On threads of the system.
    System,
    /// At once, in the task that asks: one thread, one order of events.
    None,
}

/// Everything outside a member that it depends on, except time.
#[derive(Clone)]
pub struct Env {
    /// Where files are.
    pub disk: Arc<dyn Disk>,
    /// How other members are reached.
    pub network: Arc<dyn Network>,
    /// For identifiers and delays.
    pub random: Arc<Random>,
    /// Where blocking work runs.
    pub threads: Threads,
    /// Stops the member for a while, where that is simulated; a real process is stopped by its machine.
    pub hold: Option<Hold>,
    /// The bug that a simulation injects. It has no effect without the feature `injected-bugs`.
    pub injected_bug: Option<InjectedBug>,
}

impl fmt::Debug for Env {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Env").field("disk", &self.disk).field("threads", &self.threads).finish_non_exhaustive()
    }
}

impl Env {
    /// The machine this process runs on.
    pub(crate) fn real(network: Arc<dyn Network>) -> Self {
        Self {
            disk: Arc::new(RealDisk),
            network,
            random: Arc::new(rand::random::<u64>),
            threads: Threads::System,
            hold: None,
            injected_bug: None,
        }
    }

    /// The machine's disk and nobody to talk to.
    pub(crate) fn unreachable() -> Self {
        Self::real(Arc::new(network::Nobody))
    }

    /// The future, as a part of the member.
    pub(crate) fn part<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        match self.hold.clone() {
            Some(hold) => hold.keep(future).left_future(),
            None => future.right_future(),
        }
    }

    /// Whether this bug is injected into the member.
    pub(crate) fn has(&self, bug: InjectedBug) -> bool {
        cfg!(feature = "injected-bugs") && self.injected_bug == Some(bug)
    }

    /// A number that is not zero.
    pub(crate) fn identifier(&self) -> u64 {
        (self.random)().max(1)
    }
}

impl Threads {
    /// Runs what blocks.
    pub(crate) async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        // Boxed, so that tokio's task code is compiled for each type of result, and not for each caller.
        let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
        match self {
            Self::System => tokio::task::spawn_blocking(work).await.map_err(io::Error::other),
            Self::None => Ok(work()),
        }
    }

    /// Drops what may never let go: sled waits without end for its own threads once one of them has failed. The thread that is
    /// returned ends when it has.
    pub(crate) fn close(self, failed: impl Send + 'static) -> Option<JoinHandle<()>> {
        match self {
            Self::System => std::thread::Builder::new().name("closing".into()).spawn(move || drop(failed)).ok(),
            Self::None => None,
        }
    }
}

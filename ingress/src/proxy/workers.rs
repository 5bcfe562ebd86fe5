//! The threads that serve connections. Each has a runtime of its own, and a connection never leaves its thread.
//!
//! A request uses only its own thread's connections to endpoints, so it wakes no other thread and its memory stays in one
//! core's cache.

use std::{
    cell::Cell,
    io,
    sync::{Arc, mpsc},
};

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

thread_local! {
    static NUMBER: Cell<usize> = const { Cell::new(0) };
}

/// The number of the worker that calls it, from 1; or 0 on any other thread.
pub(super) fn current() -> usize {
    NUMBER.get()
}

/// Dropping it ends the threads.
pub(super) struct Workers {
    /// Each connection holds one count of its worker.
    all: Vec<Arc<Handle>>,
    _running: DropGuard,
}

impl Workers {
    pub(super) fn start(threads: usize) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let mut workers = Self { all: Vec::new(), _running: stop.clone().drop_guard() };
        for number in 1..=threads {
            workers.all.push(Arc::new(start_thread(number, stop.clone())?));
        }
        Ok(workers)
    }

    /// The runtime with the fewest connections, or the caller's if there are no workers. A connection counts while it
    /// holds the result.
    pub(super) fn choose(&self) -> Arc<Handle> {
        let least_busy = self.all.iter().min_by_key(|runtime| Arc::strong_count(*runtime));
        least_busy.map_or_else(|| Arc::new(Handle::current()), Arc::clone)
    }
}

/// The thread builds its runtime itself, since the caller could not drop one inside its own.
fn start_thread(number: usize, stop: CancellationToken) -> io::Result<Handle> {
    let (sender, started) = mpsc::sync_channel::<io::Result<Handle>>(1);
    std::thread::Builder::new().name(format!("proxy-{number}")).spawn(move || {
        NUMBER.set(number);
        match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                sender.send(Ok(runtime.handle().clone())).ok();
                runtime.block_on(stop.cancelled());
            }
            Err(error) => {
                sender.send(Err(error)).ok();
            }
        }
    })?;
    started.recv().map_err(io::Error::other)?
}

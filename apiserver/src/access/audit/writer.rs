//! The thread that writes the audit log, and its queue. A slow disk never blocks a request thread.

use std::{
    io,
    sync::{Arc, mpsc},
    time::Duration,
};

use apimachinery::env::Env;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::timeout,
};

use super::{AuditOptions, log_file::LogFile};

/// The bound of the queue.
pub(super) const QUEUE_BYTES: u32 = 64 << 20;
/// How long a request waits for its event to be written.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

struct Entry {
    line: Vec<u8>,
    written: Option<oneshot::Sender<bool>>,
    _room: OwnedSemaphorePermit,
}

/// The thread ends when this is dropped.
pub(super) struct Writer {
    queue: mpsc::Sender<Entry>,
    room: Arc<Semaphore>,
    events: Counter,
    errors: Counter,
}

impl Writer {
    pub(super) fn start(
        options: &AuditOptions,
        clock: Env,
        errors: Counter,
        registry: &mut Registry,
    ) -> io::Result<Self> {
        let mut file = LogFile::open(options, clock.now())?;
        let (queue, entries) = mpsc::channel::<Entry>();
        let events: Counter = Counter::default();
        registry.register("apiserver_audit_event", "Audit events that were generated", events.clone());
        let lost = errors.clone();
        std::thread::Builder::new().name("audit-log".into()).spawn(move || {
            let mut was_written = true;
            for entry in entries {
                let result = file.append(&entry.line, clock.now());
                match &result {
                    Err(error) if was_written => tracing::error!(%error, "cannot write the audit log: events are lost"),
                    Ok(()) if !was_written => tracing::info!(lost = lost.get(), "the audit log is written again"),
                    _ => {}
                }
                was_written = result.is_ok();
                lost.inc_by(u64::from(!was_written));
                if let Some(written) = entry.written {
                    written.send(was_written).unwrap_or_default();
                }
            }
        })?;
        Ok(Self { queue, room: Arc::new(Semaphore::new(QUEUE_BYTES as usize)), events, errors })
    }

    /// Queues a line, or drops it if the queue is full.
    pub(super) fn push(&self, line: Vec<u8>) {
        let room = self.room.clone().try_acquire_many_owned(size(&line)).ok();
        self.enqueue(line, room, None);
    }

    /// Whether the line was written in time.
    pub(super) async fn write(&self, line: Vec<u8>) -> bool {
        let room = timeout(TIMEOUT, self.room.clone().acquire_many_owned(size(&line))).await;
        let (written, result) = oneshot::channel();
        self.enqueue(line, room.ok().and_then(Result::ok), Some(written));
        matches!(timeout(TIMEOUT, result).await, Ok(Ok(true)))
    }

    /// Waits until the queue is empty, for a bounded time.
    pub(super) async fn flush(&self) {
        if timeout(TIMEOUT, self.room.acquire_many(QUEUE_BYTES)).await.is_err() {
            tracing::warn!("the last audit events were not written in time");
        }
    }

    fn enqueue(&self, line: Vec<u8>, room: Option<OwnedSemaphorePermit>, written: Option<oneshot::Sender<bool>>) {
        self.events.inc();
        if room.is_none_or(|room| self.queue.send(Entry { line, written, _room: room }).is_err()) {
            let lost = self.errors.inc() + 1;
            if lost.is_power_of_two() {
                tracing::error!(lost, "the audit log's disk does not keep up: events are lost");
            }
        }
    }
}

pub(super) fn size(line: &[u8]) -> u32 {
    u32::try_from(line.len()).unwrap_or(QUEUE_BYTES).min(QUEUE_BYTES)
}

//! Sends audit events to a webhook: one task posts them in order, a batch at a time.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    AuditMode,
    writer::{QUEUE_BYTES, TIMEOUT, size},
};
use crate::{
    config::file::ConfigError,
    remote::service_dialer::remote::{CALL_TIMEOUT, Remote},
};

/// A batch is complete at this size.
const BATCH_BYTES: usize = 4 << 20;
/// As in Kubernetes.
const ATTEMPTS: u32 = 5;
const BACKOFF_FACTOR: f64 = 1.5;
const EVENTS_MAX: usize = 1_000_000;
const DELAY_MAX: Duration = Duration::from_secs(3600);

/// A webhook that gets the audit events too.
#[derive(Clone, Debug)]
pub struct AuditWebhookOptions {
    /// A kubeconfig; it is reloaded when it or a file that it names changes.
    pub config_file: PathBuf,
    /// Whether requests wait for their events. Those of `system:masters`, nodes and components never do.
    pub mode: AuditMode,
    /// The pause after a batch's first failure.
    pub initial_backoff: Duration,
    /// How many events wait; further ones are lost.
    pub buffer_size: usize,
    /// How many events a batch has at most.
    pub batch_max_size: usize,
    /// How long an event waits for its batch to fill, in [`AuditMode::Batch`].
    pub batch_max_wait: Duration,
}

impl AuditWebhookOptions {
    /// With kube-apiserver's defaults.
    pub fn new(config_file: PathBuf) -> Self {
        Self {
            config_file,
            mode: AuditMode::Batch,
            initial_backoff: Duration::from_secs(10),
            buffer_size: 10_000,
            batch_max_size: 400,
            batch_max_wait: Duration::from_secs(30),
        }
    }

    pub(super) fn check_bounds(&self) -> Result<(), ConfigError> {
        for (flag, count) in [("batch-buffer-size", self.buffer_size), ("batch-max-size", self.batch_max_size)] {
            if !(1..=EVENTS_MAX).contains(&count) {
                return Err(ConfigError(format!("--audit-webhook-{flag} must be between 1 and {EVENTS_MAX}")));
            }
        }
        for (flag, delay) in [("initial-backoff", self.initial_backoff), ("batch-max-wait", self.batch_max_wait)] {
            if delay > DELAY_MAX {
                return Err(ConfigError(format!("--audit-webhook-{flag} must be at most 1h")));
            }
        }
        Ok(())
    }
}

struct Entry {
    /// Empty for a flush.
    line: Vec<u8>,
    sent: Option<oneshot::Sender<bool>>,
    _room: Option<OwnedSemaphorePermit>,
}

/// The task ends when this is dropped.
pub(super) struct Webhook {
    queue: mpsc::Sender<Entry>,
    room: Arc<Semaphore>,
    mode: AuditMode,
    is_failing: Arc<AtomicBool>,
    lost: Counter,
}

/// An event that its request waits for.
pub(super) struct Receipt {
    sent: oneshot::Receiver<bool>,
    is_strict: bool,
}

impl Receipt {
    /// Waits for a bounded time, and says whether the request may go on.
    pub(super) async fn permits(self) -> bool {
        matches!(timeout(TIMEOUT, self.sent).await, Ok(Ok(true))) || !self.is_strict
    }
}

impl Webhook {
    /// The options have been checked.
    pub(super) fn start(remote: Arc<Remote>, options: &AuditWebhookOptions, lost: Counter) -> Self {
        let ((queue, entries), is_failing) = (mpsc::channel(options.buffer_size), Arc::new(AtomicBool::new(false)));
        let sender = Sender { remote, options: options.clone(), is_failing: is_failing.clone(), lost: lost.clone() };
        tokio::spawn(sender.run(entries).boxed());
        Self { queue, room: Arc::new(Semaphore::new(QUEUE_BYTES as usize)), mode: options.mode, is_failing, lost }
    }

    /// Queues a line, or drops it if the queue is full. There is a receipt if the request `may_wait` and the mode says that it does.
    pub(super) fn push(&self, line: &[u8], may_wait: bool) -> Option<Receipt> {
        let (tell, sent) = oneshot::channel();
        let waits = may_wait && self.mode != AuditMode::Batch;
        // Nobody waits for a webhook that is known to fail.
        let tell = (waits && !self.is_failing.load(Relaxed)).then_some(tell);
        let room = self.room.clone().try_acquire_many_owned(size(line)).ok();
        if room.is_none() || self.queue.try_send(Entry { line: line.to_vec(), sent: tell, _room: room }).is_err() {
            let lost = self.lost.inc() + 1;
            if lost.is_power_of_two() {
                tracing::error!(lost, "the audit webhook does not keep up: events are lost");
            }
        }
        waits.then_some(Receipt { sent, is_strict: self.mode == AuditMode::BlockingStrict })
    }

    /// Sends what is queued now, and waits for that for a bounded time.
    pub(super) async fn flush(&self) {
        let (tell, sent) = oneshot::channel();
        let entry = Entry { line: Vec::new(), sent: Some(tell), _room: None };
        let flushed = async { self.queue.send(entry).await.is_ok() && sent.await.is_ok() };
        if !timeout(TIMEOUT, flushed).await.unwrap_or(false) {
            tracing::warn!("the last audit events did not reach the webhook in time");
        }
    }
}

struct Sender {
    remote: Arc<Remote>,
    options: AuditWebhookOptions,
    is_failing: Arc<AtomicBool>,
    lost: Counter,
}

impl Sender {
    async fn run(self, mut entries: mpsc::Receiver<Entry>) {
        while let Some(first) = entries.recv().await {
            let mut batch = self.gather(first, &mut entries).await;
            let is_sent = self.send(&mut batch).await;
            tell(&mut batch, is_sent);
        }
    }

    async fn gather(&self, first: Entry, entries: &mut mpsc::Receiver<Entry>) -> Vec<Entry> {
        let deadline = Instant::now() + self.options.batch_max_wait;
        let mut is_urgent = self.options.mode != AuditMode::Batch;
        let (mut batch, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        while let Some(entry) = next {
            is_urgent |= entry.sent.is_some();
            bytes += entry.line.len();
            batch.push(entry);
            if batch.len() >= self.options.batch_max_size || bytes >= BATCH_BYTES {
                break;
            }
            next = match is_urgent {
                true => entries.try_recv().ok(),
                false => timeout_at(deadline, entries.recv()).await.ok().flatten(),
            };
        }
        batch
    }

    async fn send(&self, batch: &mut [Entry]) -> bool {
        let Some((list, count)) = event_list(batch) else { return true };
        let mut pause = self.options.initial_backoff;
        for attempt in 1..=ATTEMPTS {
            let error = match timeout(CALL_TIMEOUT, self.remote.post(list.clone())).await {
                Ok(Ok(_)) => {
                    if self.is_failing.swap(false, Relaxed) {
                        tracing::info!(lost = self.lost.get(), "the audit webhook takes events again");
                    }
                    return true;
                }
                Ok(Err(failure)) => failure.message,
                Err(_) => "it did not respond in time".to_owned(),
            };
            if !self.is_failing.swap(true, Relaxed) {
                tracing::error!(error, "the audit webhook failed: events are lost unless it returns soon");
            }
            // In batch mode only a flush waits, and a further attempt may still serve it.
            if self.options.mode != AuditMode::Batch {
                tell(batch, false);
            }
            if attempt < ATTEMPTS {
                sleep(pause).await;
                pause = pause.mul_f64(BACKOFF_FACTOR);
            }
        }
        self.lost.inc_by(count);
        false
    }
}

fn tell(batch: &mut [Entry], is_sent: bool) {
    for sent in batch.iter_mut().filter_map(|entry| entry.sent.take()) {
        sent.send(is_sent).unwrap_or_default();
    }
}

/// With the number of its events; `None` if there is none.
fn event_list(batch: &[Entry]) -> Option<(Bytes, u64)> {
    let mut list = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#.to_vec();
    let mut count = 0;
    for entry in batch.iter().filter(|entry| !entry.line.is_empty()) {
        if count > 0 {
            list.push(b',');
        }
        list.extend_from_slice(entry.line.trim_ascii_end());
        count += 1;
    }
    list.extend_from_slice(b"]}");
    (count > 0).then(|| (list.into(), count))
}

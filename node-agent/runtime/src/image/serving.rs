//! What a node does for the others: says which images it has, and sends their parts.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use kontiki_api::{
    image_reference::Reference,
    image_sharing::{Answer, Claim, Kind, Question, Want},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    Error, Images, archive, blocking,
    claims::Claims,
    digest::Digest,
    is_built_in,
    peers::Content,
    recipe,
    store::{Store, chains},
};

/// How long a request waits for a part, a turn or an import before it is told to come again.
const HOLD: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);
const LAYERS_AT_ONCE: usize = 4;
const BLOBS_AT_ONCE: usize = 32;
const PIECE_BYTES: usize = 128 << 10;
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes a second. With less, a transfer is slow.
pub(super) const RATE_MIN: u64 = 2 << 20;
/// No pull is slow before it has had this long.
const SLOW_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Serving {
    claims: Arc<Claims>,
    pulls: Mutex<Vec<Arc<Progress>>>,
    layers: Arc<Semaphore>,
    blobs: Arc<Semaphore>,
}

/// A pull that other nodes may wait for.
#[derive(Debug)]
struct Progress {
    repository: String,
    image: Digest,
    /// What is known to belong to the image so far.
    parts: Mutex<Vec<(Kind, Digest)>>,
    began: Instant,
    received: AtomicU64,
}

/// While it lives, other nodes are told to wait for the parts of an image.
pub(super) struct Underway<'a> {
    serving: &'a Serving,
    progress: Arc<Progress>,
}

impl Default for Serving {
    fn default() -> Self {
        let (layers, blobs) = (Arc::new(Semaphore::new(LAYERS_AT_ONCE)), Arc::new(Semaphore::new(BLOBS_AT_ONCE)));
        Self { claims: Arc::default(), pulls: Mutex::default(), layers, blobs }
    }
}

impl Serving {
    pub(super) fn begin(&self, repository: String, image: &Digest) -> Underway<'_> {
        let (parts, began, received) = (Mutex::default(), Instant::now(), AtomicU64::new(0));
        let progress = Arc::new(Progress { repository, image: image.clone(), parts, began, received });
        self.pulls.lock().push(Arc::clone(&progress));
        Underway { serving: self, progress }
    }

    /// `None` if the image is not being pulled.
    fn progress(&self, repository: &str, image: &Digest) -> Option<Arc<Progress>> {
        self.pulls.lock().iter().find(|pull| pull.repository == repository && pull.image == *image).cloned()
    }
}

impl Progress {
    fn is_slow(&self) -> bool {
        let time = self.began.elapsed();
        time > SLOW_AFTER && self.received.load(Ordering::Relaxed) / RATE_MIN < time.as_secs()
    }

    fn has(&self, kind: Kind, part: &Digest) -> bool {
        self.parts.lock().contains(&(kind, part.clone()))
    }
}

impl Underway<'_> {
    /// These parts belong to the image, so other nodes may have them before the pull ends.
    pub(super) fn share(&self, kind: Kind, parts: Vec<Digest>) {
        self.progress.parts.lock().extend(parts.into_iter().map(|part| (kind, part)));
    }

    pub(super) fn received(&self, bytes: usize) {
        self.progress.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Drop for Underway<'_> {
    fn drop(&mut self) {
        self.serving.pulls.lock().retain(|pull| !Arc::ptr_eq(pull, &self.progress));
    }
}

impl Images {
    /// Whether this node shares images with others.
    pub fn is_shared(&self) -> bool {
        self.inner.config.peers.is_some()
    }

    /// The nodes that pull the image for all, after this claim.
    pub fn claim(&self, claim: Claim) -> Vec<String> {
        self.inner.serving.claims.decide(claim)
    }

    /// What this node has. Only for masters: it may have fingerprints of pull secrets.
    pub async fn answer(&self, question: Question) -> Answer {
        let answer = match question {
            Question::Name(name) => {
                let offer = timeout(HOLD, self.offer(&name)).await;
                offer.unwrap_or_else(|_| Ok(Answer { is_importing: true, ..Answer::default() }))
            }
            Question::Parts { repository, parts } => {
                let store = Arc::clone(&self.inner.store);
                blocking(move || Ok(Answer { parts: present(&store, &repository, &parts), ..Answer::default() })).await
            }
        };
        answer.inspect_err(|error| tracing::debug!(%error, "cannot offer an image to other nodes")).unwrap_or_default()
    }

    async fn offer(&self, name: &str) -> Result<Answer, Error> {
        let reference = Reference::parse(name)?.to_string();
        if is_built_in(&reference) || self.get(&reference).await?.is_none() {
            return Ok(Answer::default());
        }
        let store = &self.inner.store;
        // An earlier release kept no recipes, but the archive is still there.
        if let Some(path) = store.archive_of_unsendable(&reference) {
            let only = reference.clone();
            self.importing(move |inner| archive::import(&inner.store, &path, Some(&only))).await?;
        }
        let index = store.index();
        let mut answer = index.answer(&reference);
        if !index.find(&reference).is_some_and(|entry| store.can_send_all(entry)) {
            answer.offer = None;
        }
        Ok(answer)
    }

    /// A part of an image, for another node.
    pub async fn content(&self, want: &Want) -> Content {
        let (Ok(digest), Ok(image)) = (want.digest.parse::<Digest>(), want.image.parse::<Digest>()) else {
            return Content::Absent;
        };
        let (store, serving, deadline) = (&self.inner.store, &self.inner.serving, Instant::now() + HOLD);
        let is_layer = want.kind == Kind::Layer;
        let is_stored = || if is_layer { store.can_send(&digest) } else { store.has_blob(&digest) };
        loop {
            // Before the store: a pull has stored its parts when it ends.
            let pull = serving.progress(&want.repository, &image);
            let has = is_stored()
                && (pull.as_ref().is_some_and(|pull| pull.has(want.kind, &digest)) || is_shared(store, want, &digest));
            match (pull.map(|pull| pull.is_slow()), has) {
                (_, true) => break,
                (None, false) => return Content::Absent,
                (Some(is_slow), false) if Instant::now() >= deadline => return Content::Later { is_slow },
                (Some(_), false) => sleep(POLL).await,
            }
        }
        let turns = if is_layer { &serving.layers } else { &serving.blobs };
        let Ok(Ok(turn)) = timeout_at(deadline, Arc::clone(turns).acquire_owned()).await else {
            return Content::Later { is_slow: false };
        };
        let pins = store.pin_part(&digest);
        let opened = match want.kind {
            Kind::Blob => store.open_blob(&digest).map(|file| pieces(file, (turn, pins))),
            Kind::Layer => {
                let packed = |tar| zstd::stream::read::Encoder::new(tar, recipe::LEVEL);
                store.open_layer(&digest).and_then(packed).map(|packed| pieces(packed, (turn, pins)))
            }
        };
        opened.map_or(Content::Absent, Content::Pieces)
    }
}

/// The kind matters: an image may list any digest as a layer, such as that of another image's manifest.
fn is_shared(store: &Store, want: &Want, part: &Digest) -> bool {
    let index = store.index();
    index.shared_with(&want.repository).into_iter().any(|entry| match want.kind {
        Kind::Blob => index.blobs(entry).contains(part),
        Kind::Layer => chains(&entry.layers).contains(part),
    })
}

fn present(store: &Store, repository: &str, parts: &[String]) -> Vec<usize> {
    let (index, mut sendable) = (store.index(), BTreeSet::<Digest>::new());
    for entry in index.shared_with(repository) {
        let layers: Vec<_> = chains(&entry.layers).into_iter().filter(|chain| store.can_send(chain)).collect();
        if layers.len() == entry.layers.len() {
            sendable.extend(index.blobs(entry));
        }
        sendable.extend(layers);
    }
    let has = |part: Digest| sendable.contains(&part);
    (0..parts.len()).filter(|position| parts[*position].parse().is_ok_and(has)).collect()
}

/// What `reader` gives. `held` is dropped when all is sent, or the receiver has gone or has read nothing for a while.
fn pieces(mut reader: impl Read + Send + 'static, held: impl Send + 'static) -> BoxStream<'static, io::Result<Bytes>> {
    let (sender, mut receiver) = mpsc::channel::<io::Result<Bytes>>(2);
    let sending = tokio::spawn(FutureExt::boxed(async move {
        let _held = held;
        loop {
            let read = move || {
                let mut piece = vec![0; PIECE_BYTES];
                let length = reader.read(&mut piece)?;
                piece.truncate(length);
                Ok::<_, io::Error>((reader, piece))
            };
            let (returned, piece) = spawn_blocking(read).await??;
            if piece.is_empty() {
                return Ok::<(), io::Error>(());
            }
            reader = returned;
            let sent = sender.send_timeout(Ok(piece.into()), STALL_TIMEOUT).await;
            sent.map_err(|_| io::Error::other("the receiver has stalled"))?;
        }
    }));
    // An error, so that the receiver does not take a part for the whole.
    let end = stream::once(sending).filter_map(|sent| {
        let error = sent.map_err(io::Error::from).flatten().err();
        std::future::ready(error.inspect(|error| tracing::warn!(%error, "cannot send a part of an image")).map(Err))
    });
    stream::poll_fn(move |context| receiver.poll_recv(context)).chain(end).boxed()
}

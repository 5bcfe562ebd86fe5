//! Fetches the parts of one image from other nodes: from those that have them, or from the *leader*, which pulls the image
//! from the registry for all. A leader waits for no other pull, so nodes never wait for each other in a circle.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
    time::Duration,
};

use futures_util::StreamExt;
use kontiki_api::image_sharing::{Answer, Claim, Kind, Peer, Question, Survey, Want};
use tokio::{
    io::AsyncWriteExt,
    sync::Mutex,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    digest::{Digest, DigestReader},
    peers::{Content, Peers},
    registry::Pull,
    room::Room,
    serving::{RATE_MIN, Underway},
    store::Temporary,
};

/// For a failed direct connection, a relay, and the time that a holder keeps a request waiting.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a transfer may stall, and how far it may fall behind its rate.
const GRACE: Duration = Duration::from_secs(10);
/// Bytes a second that a transfer must reach while there is no registry to turn to.
const LAST_RESORT_RATE: u64 = 16 << 10;
/// How long a leader waits for holders that are busy.
const LEADER_PATIENCE: Duration = Duration::from_secs(10);
/// How long others wait for a part, with and without a registry. The image's size at [`PATIENCE_RATE`] is added.
const PATIENCE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(120));
const PATIENCE_RATE: u64 = 256 << 10;
/// A node that waits looks for further holders this often.
const SURVEY_AGAIN: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
/// Busy nodes that are asked in turn.
const BUSY_MAX: usize = 4;
/// With so many, the rest comes from the registry. A slow node counts for half of them, and any other failure for one.
const STRIKES_MAX: usize = 6;
/// The most bytes of a layer, compressed or not.
pub(super) const LAYER_MAX: u64 = 32 << 30;

/// A manifest, configuration or layer.
pub(super) struct Part {
    pub(super) kind: Kind,
    /// What a holder knows it by.
    pub(super) name: Digest,
    /// The digest of its content, uncompressed.
    pub(super) digest: Digest,
    /// The most bytes that are received.
    pub(super) limit: u64,
}

pub(super) struct Neighbours<'a> {
    peers: &'a dyn Peers,
    pull: &'a Pull<'a>,
    pub(super) underway: Underway<'a>,
    /// The digest that names the image.
    image: Digest,
    has_registry: bool,
    /// Held while a part is fetched, so parts come one by one and in order.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sources: Vec<Source>,
    /// The chains of the missing layers, once they are known.
    layers: Vec<Digest>,
    /// Bytes of the image in the registry, once they are known.
    size: u64,
    failed: Vec<String>,
    silent: Vec<String>,
    strikes: usize,
    /// Another survey could find more.
    is_outdated: bool,
    /// No other node is of use.
    is_alone: bool,
    is_leading: bool,
}

struct Source {
    peer: Peer,
    /// The layers that it has; `None` if it has the whole image, or is going to.
    layers: Option<Vec<Digest>>,
}

/// What came of asking the sources once.
enum Round {
    Got(Temporary),
    Later { is_slow: bool },
    Nobody,
}

/// Why a node did not deliver.
enum Miss {
    Later { is_slow: bool },
    Slow,
    Wrong(String),
    Failed(String),
}

impl<'a> Neighbours<'a> {
    /// `holders` are known to have the image; they are given if, and only if, the registry is of no use.
    pub(super) fn new(peers: &'a dyn Peers, pull: &'a Pull<'a>, image: &Digest, holders: Vec<Peer>) -> Self {
        let has_registry = holders.is_empty();
        let sources = holders.into_iter().map(|peer| Source { peer, layers: None }).collect();
        let state = Mutex::new(State { sources, is_outdated: true, ..State::default() });
        let underway = pull.serving.begin(pull.reference.repository(), image);
        Self { peers, pull, underway, image: image.clone(), has_registry, state }
    }

    /// These layers will be asked for. Nodes that lack the image may have some of them.
    pub(super) async fn announce(&self, layers: Vec<Digest>, size: u64) {
        let mut state = self.state.lock().await;
        state.layers = layers;
        state.size = size.min(LAYER_MAX);
        state.is_outdated = true;
    }

    /// A file with the verified part, or `None` if it has to come from the registry.
    pub(super) async fn fetch(&self, part: &Part) -> Option<Temporary> {
        let mut state = self.state.lock().await;
        let (began, mut surveyed, mut has_complained) = (Instant::now(), Instant::now(), false);
        while !state.is_alone && state.strikes < STRIKES_MAX {
            let round = self.round(&mut state, part).await;
            let is_slow = match round {
                Round::Got(file) => return Some(file),
                Round::Nobody if state.is_outdated => false,
                Round::Nobody => return None,
                Round::Later { .. } if began.elapsed() > self.patience(&state) => {
                    self.pull.report.note("the other nodes have kept this one waiting for too long".to_owned());
                    break;
                }
                Round::Later { is_slow } if (is_slow && !has_complained) || surveyed.elapsed() > SURVEY_AGAIN => {
                    is_slow
                }
                Round::Later { .. } => {
                    sleep(PAUSE).await;
                    continue;
                }
            };
            has_complained |= is_slow;
            self.survey(&mut state, is_slow).await;
            surveyed = Instant::now();
        }
        state.is_alone = true;
        None
    }

    fn patience(&self, state: &State) -> Duration {
        let for_size = Duration::from_secs(state.size / PATIENCE_RATE);
        match (self.has_registry, state.is_leading) {
            (true, true) => LEADER_PATIENCE,
            (true, false) => PATIENCE.0 + for_size,
            (false, _) => PATIENCE.1 + for_size,
        }
    }

    async fn survey(&self, state: &mut State, is_slow: bool) {
        let (repository, digest) = (self.pull.reference.repository(), self.image.to_string());
        let parts = std::iter::once(&self.image).chain(&state.layers).map(Digest::to_string).collect();
        let failed = state.failed.clone();
        let claim = Claim { repository: repository.clone(), digest, node: String::new(), failed, is_slow };
        let survey = Survey {
            question: Question::Parts { repository: repository.clone(), parts },
            repository,
            skip: state.failed.iter().chain(&state.silent).cloned().collect(),
            claim: (self.has_registry && !state.is_leading).then_some(claim),
            fingerprints: Vec::new(),
        };
        state.is_outdated = false;
        let findings = match self.peers.survey(&survey).await {
            Ok(findings) => findings,
            Err(error) => {
                tracing::debug!(image = %self.pull.reference, error, "cannot ask the other nodes");
                state.is_leading = true;
                state.is_alone = state.sources.is_empty();
                return;
            }
        };
        state.is_leading |= findings.leaders.is_empty();
        state.is_alone = findings.answers.is_empty() && findings.leaders.is_empty();
        state.silent.extend(findings.silent);
        let holders = findings.answers.into_iter().filter_map(|(peer, answer)| source(peer, &answer, &state.layers));
        let leaders = findings.leaders.into_iter().map(|peer| Source { peer, layers: None });
        let mut sources: Vec<_> = holders.chain(leaders).collect();
        // An address that led nowhere is not tried again.
        for source in &mut sources {
            if let Some(known) = state.sources.iter().find(|known| known.peer.name == source.peer.name) {
                source.peer.clone_from(&known.peer);
            }
        }
        state.sources = sources;
    }

    async fn round(&self, state: &mut State, part: &Part) -> Round {
        let (mut busy, mut is_any_slow) = (0, false);
        for position in 0..state.sources.len() {
            let Source { peer, layers } = &mut state.sources[position];
            let lacks = layers.as_ref().is_some_and(|layers| !layers.contains(&part.name));
            if lacks || state.failed.contains(&peer.name) || busy == BUSY_MAX || state.strikes >= STRIKES_MAX {
                continue;
            }
            let result = self.download(peer, part).await;
            let (node, digest, report) = (peer.name.clone(), &part.digest, self.pull.report);
            let what = if part.kind == Kind::Layer { "layer" } else { "manifest or configuration" };
            match result {
                Ok(file) => {
                    report.source(format!("node {node}"));
                    state.sources[..=position].rotate_right(1);
                    return Round::Got(file);
                }
                Err(Miss::Later { is_slow }) => {
                    busy += 1;
                    is_any_slow |= is_slow;
                    continue;
                }
                Err(Miss::Slow) => {
                    state.strikes += STRIKES_MAX / 2 - 1;
                    report.note(format!("node {node} is too slow in sending {what} {digest}"));
                }
                Err(Miss::Wrong(why)) => report.warn(format!(
                    "node {node} sent a wrong {what} for {digest}, which was refused: {why}; check that node's disk, and \
                     who has access to it"
                )),
                Err(Miss::Failed(why)) => report.note(format!("cannot get {what} {digest} from node {node}: {why}")),
            }
            state.failed.push(node);
            state.strikes += 1;
            state.is_outdated = true;
        }
        if busy > 0 { Round::Later { is_slow: is_any_slow } } else { Round::Nobody }
    }

    async fn download(&self, peer: &mut Peer, part: &Part) -> Result<Temporary, Miss> {
        let repository = self.pull.reference.repository();
        let want = Want { kind: part.kind, digest: part.name.to_string(), image: self.image.to_string(), repository };
        let content = timeout(RESPONSE_TIMEOUT, self.peers.fetch(peer, &want)).await;
        let mut pieces = match content.unwrap_or_else(|_| Err("it does not respond".to_owned())) {
            Ok(Content::Pieces(pieces)) => pieces,
            Ok(Content::Later { is_slow }) => return Err(Miss::Later { is_slow }),
            Ok(Content::Absent) => return Err(Miss::Failed("it does not have it".to_owned())),
            Err(why) => return Err(Miss::Failed(why)),
        };
        let failed = |error: io::Error| Miss::Failed(error.to_string());
        let temporary = self.pull.store.temporary();
        let mut file = tokio::fs::File::from_std(File::create(temporary.path()).map_err(failed)?);
        let room = Room::at(temporary.path());
        let rate = if self.has_registry { RATE_MIN } else { LAST_RESORT_RATE };
        let (began, mut length) = (Instant::now(), 0_u64);
        loop {
            let deadline = Instant::now().min(began + Duration::from_millis(length * 1000 / rate)) + GRACE;
            let Some(piece) = timeout_at(deadline, pieces.next()).await.map_err(|_| Miss::Slow)? else { break };
            let piece = piece.map_err(failed)?;
            length += piece.len() as u64;
            if length > part.limit {
                return Err(Miss::Failed(format!("it is longer than {} bytes", part.limit)));
            }
            // A timeout is noticed only while nothing is ready.
            if Instant::now() > deadline {
                return Err(Miss::Slow);
            }
            self.underway.received(piece.len());
            room.take(piece.len() as u64).map_err(failed)?;
            file.write_all(&piece).await.map_err(failed)?;
        }
        file.flush().await.map_err(failed)?;
        let (kind, digest) = (part.kind, part.digest.clone());
        let verified = tokio::task::spawn_blocking(move || verify(temporary.path(), kind, &digest).map(|()| temporary));
        verified.await.map_err(|error| failed(error.into()))?
    }
}

/// `layers` are those of the question, which begins with the image.
fn source(peer: Peer, answer: &Answer, layers: &[Digest]) -> Option<Source> {
    if answer.parts.contains(&0) {
        return Some(Source { peer, layers: None });
    }
    let has: Vec<_> = answer.parts.iter().filter_map(|position| layers.get(position - 1)).cloned().collect();
    (!has.is_empty()).then_some(Source { peer, layers: Some(has) })
}

/// Nothing that another node has sent is parsed or unpacked before this.
fn verify(path: &Path, kind: Kind, digest: &Digest) -> Result<(), Miss> {
    let file = File::open(path).map_err(|error| Miss::Failed(error.to_string()))?;
    let verified = match kind {
        Kind::Blob => DigestReader::new(file).verify(digest),
        Kind::Layer => zstd::stream::read::Decoder::new(file)
            .and_then(|plain| DigestReader::new(plain.take(LAYER_MAX)).verify(digest)),
    };
    verified.map_err(|error| Miss::Wrong(error.to_string()))
}

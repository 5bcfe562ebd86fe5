//! Connections to the other members.
//!
//! Each member is reached over two connections, so that a heartbeat never waits behind a megabyte of entries. A connection is
//! made when first used and again when it is lost.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use proto::raftpb::raft_client::RaftClient;
use tokio::{runtime::Handle, sync::Notify, time::Instant};

use crate::{
    env::{BoxError, Network, PeerChannel, Traffic},
    raft::{
        failed_transfer::Transfers, latency::Latency, peer_rtt::RttSamples, quorum::Quorum, type_config::MemberInfo,
    },
};

/// One message: the largest is a batch of entries.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// For so long after a member has asked on behalf of a client, that one may be waiting.
const CLIENTS_WAIT: Duration = Duration::from_millis(20);

/// Names the peer in what is logged during a call or a stream, in either direction. A stream has one span for all its messages.
pub(crate) fn span(peer: u64) -> tracing::Span {
    // The span has no parent, since a stream outlives the request that opened it.
    tracing::error_span!(parent: None, "raft_peer", peer = %format_args!("{peer:016x}"))
}

struct Connection {
    url: String,
    channel: PeerChannel,
}

#[derive(Default)]
struct State {
    /// Where the members are, as the membership has it.
    addresses: BTreeMap<u64, MemberInfo>,
    /// Where they say that they are: without a leader, the membership cannot follow a member that has moved.
    told: BTreeMap<u64, String>,
    connections: BTreeMap<(u64, Traffic), Connection>,
    /// When each last passed a write on, or asked for a read index.
    asked: BTreeMap<u64, Instant>,
}

/// The connections of one member; clones share them.
#[derive(Clone)]
pub(crate) struct Peers {
    network: Arc<dyn Network>,
    /// Who was named to this member when it joined.
    introduced: Arc<BTreeMap<u64, String>>,
    state: Arc<Mutex<State>>,
    /// A member has asked that had no clients.
    newly_asked: Arc<Notify>,
    /// Connections run on it, whoever uses them first.
    runtime: Handle,
    pub(crate) rtt_samples: RttSamples,
    pub(crate) quorum: Quorum,
    pub(crate) transfers: Transfers,
    pub(crate) latency: Latency,
}

impl Peers {
    pub(crate) fn new(network: Arc<dyn Network>, introduced: BTreeMap<u64, String>) -> Self {
        Self {
            network,
            introduced: Arc::new(introduced),
            state: Arc::default(),
            newly_asked: Arc::default(),
            runtime: Handle::current(),
            rtt_samples: RttSamples::default(),
            quorum: Quorum::default(),
            transfers: Transfers::default(),
            latency: Latency::default(),
        }
    }

    /// Who was named to this member when it joined.
    pub(crate) fn introduced(&self) -> impl Iterator<Item = u64> + '_ {
        self.introduced.keys().copied()
    }

    /// Where a member is, unless that is known already.
    pub(crate) fn learn(&self, id: u64, info: &MemberInfo) {
        self.state.lock().addresses.entry(id).or_insert_with(|| info.clone());
    }

    /// Where the members are, as the membership has it. Connections to others are forgotten.
    pub(crate) fn set_addresses(&self, addresses: BTreeMap<u64, MemberInfo>) {
        let mut state = self.state.lock();
        state.connections.retain(|(id, _), _| addresses.contains_key(id));
        state.asked.retain(|id, _| addresses.contains_key(id));
        let before = std::mem::replace(&mut state.addresses, addresses);
        let State { addresses, told, .. } = &mut *state;
        // What has changed since is newer, and who is elsewhere says so again soon.
        told.retain(|id, _| addresses.contains_key(id) && addresses.get(id) == before.get(id));
    }

    /// Where a member itself says that it is. Only a member of the group is believed, and only about itself; whoever answers
    /// there has to show its certificate.
    pub(crate) fn hear(&self, id: u64, url: &str) {
        let mut state = self.state.lock();
        if !url.is_empty() && state.addresses.contains_key(&id) {
            state.told.insert(id, url.to_owned());
        }
    }

    /// The member asks something on behalf of its clients.
    pub(crate) fn asks(&self, id: u64) {
        let now = Instant::now();
        let before = self.state.lock().asked.insert(id, now);
        if before.is_none_or(|before| now.saturating_duration_since(before) >= CLIENTS_WAIT) {
            self.newly_asked.notify_waiters();
        }
    }

    /// Whether clients of the member may be waiting for it to apply what is committed.
    pub(crate) fn has_clients(&self, id: u64) -> bool {
        self.state.lock().asked.get(&id).is_some_and(|at| at.elapsed() < CLIENTS_WAIT)
    }

    /// Returns when the member [has clients](Self::has_clients).
    pub(crate) async fn clients_come(&self, id: u64) {
        loop {
            let asked = self.newly_asked.notified();
            if self.has_clients(id) {
                return;
            }
            asked.await;
        }
    }

    /// A client of the member, connected when it is first used.
    pub(crate) fn client(&self, id: u64, traffic: Traffic) -> Result<RaftClient<PeerChannel>, PeerError> {
        Ok(RaftClient::new(self.channel(id, traffic)?)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// The channel of that client.
    pub(crate) fn channel(&self, id: u64, traffic: Traffic) -> Result<PeerChannel, PeerError> {
        let mut state = self.state.lock();
        let known = state.addresses.get(&id).and_then(|info| info.peer_urls.first());
        let url =
            state.told.get(&id).or(known).or_else(|| self.introduced.get(&id)).ok_or(PeerError::NoAddress(id))?.clone();
        Ok(match state.connections.get(&(id, traffic)).filter(|connection| connection.url == url) {
            Some(connection) => connection.channel.clone(),
            None => {
                let _guard = self.runtime.enter();
                let channel = self.network.channel(id, &url, traffic).map_err(PeerError::Unusable)?;
                state.connections.insert((id, traffic), Connection { url, channel: channel.clone() });
                channel
            }
        })
    }
}

/// Why a member cannot be dialled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("member {0:016x} has no known peer URL")]
    NoAddress(u64),
    #[error(transparent)]
    Unusable(BoxError),
}

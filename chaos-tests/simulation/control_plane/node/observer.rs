//! A model of how an agent observes the other nodes and reports on them in its Lease (node-agent/src/node/lease.rs).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kontiki_api::node_loss::{HEARD_ANNOTATION, MISSED_AFTER, MISSED_ANNOTATION};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{Agent, FIRST_NODE, Nodes, PAUSE, name};
use crate::network::Place;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The product's pause between two renewals, and its timeout for one.
const RENEWAL: Duration = Duration::from_secs(3);

/// How agents report. All but the first are planted bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reporting {
    Correct,
    /// One lost probe makes a node missed.
    AtOnce,
    /// A machine replies to probes only while its agent runs.
    OnAgents,
    /// Only the first node's agent reports.
    ByOneAgent,
    /// No agent reports.
    Never,
}

/// One agent's view of all other nodes.
pub(super) struct Observer {
    nodes: Nodes,
    place: Place,
    reporting: Reporting,
    missed: watch::Sender<BTreeSet<Place>>,
    presence: Mutex<Option<Presence>>,
}

/// A series of renewals without a gap that would let the Lease lapse.
#[derive(Clone, Copy)]
struct Presence {
    first: Instant,
    last: Instant,
}

impl Observer {
    pub(super) fn new(nodes: Nodes, place: Place, reporting: Reporting) -> Self {
        Self { nodes, place, reporting, missed: watch::Sender::default(), presence: Mutex::default() }
    }

    /// Probes the other nodes until it is dropped.
    pub(super) async fn probe(&self) {
        let patience = if self.reporting == Reporting::AtOnce { PROBE_INTERVAL } else { MISSED_AFTER };
        let mut last_replies = BTreeMap::new();
        loop {
            let mut missed = BTreeSet::new();
            for peer in self.peers() {
                let last_reply = last_replies.entry(peer).or_insert_with(Instant::now);
                if self.replies(peer) {
                    *last_reply = Instant::now();
                } else if last_reply.elapsed() >= patience {
                    missed.insert(peer);
                }
            }

            self.missed.send_if_modified(|known| std::mem::replace(known, missed) != *known);
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Renews the agent's Lease regularly, and at once when the set of missed nodes changes.
    pub(super) async fn keep_reporting(&self, agent: &Agent) {
        let mut missed = self.missed.subscribe();
        loop {
            missed.mark_unchanged();
            if timeout(RENEWAL, agent.renew()).await != Ok(true) {
                sleep(PAUSE).await;
                continue;
            }

            let last = Instant::now();
            let first = self.presence().map_or(last, |presence| presence.first);
            *self.presence.lock() = Some(Presence { first, last });
            tokio::select! {
                () = sleep(RENEWAL) => {}
                _ = missed.changed() => {}
            }
        }
    }

    /// Adds the report to a Lease. An agent that was cut off has missed everybody, so it must first be present for as long.
    pub(super) fn annotate(&self, lease: &mut Value) {
        if self.reporting == Reporting::Never || (self.reporting == Reporting::ByOneAgent && self.place != FIRST_NODE) {
            return;
        }

        let is_credible = self.presence().is_some_and(|presence| presence.first.elapsed() >= MISSED_AFTER);
        let is_missed = |peer: &Place| is_credible && self.missed.borrow().contains(peer);
        let (missed, heard): (Vec<Place>, Vec<Place>) = self.peers().partition(is_missed);
        for (annotation, places) in [(HEARD_ANNOTATION, heard), (MISSED_ANNOTATION, missed)] {
            let names: Vec<String> = places.into_iter().map(name).collect();
            lease["metadata"]["annotations"][annotation] = names.join(",").into();
        }
    }

    /// The current series of renewals, unless the Lease has lapsed.
    fn presence(&self) -> Option<Presence> {
        self.presence.lock().filter(|presence| presence.last.elapsed() < MISSED_AFTER)
    }

    fn peers(&self) -> impl Iterator<Item = Place> {
        self.nodes.places().into_iter().filter(|peer| *peer != self.place)
    }

    fn replies(&self, peer: Place) -> bool {
        let is_up = match self.reporting {
            Reporting::OnAgents => !self.nodes.alive.lock()[&peer].is_cancelled(),
            _ => self.nodes.powered.lock().contains(&peer),
        };
        let net = &self.nodes.cluster.net;
        is_up && !net.is_cut(self.place, peer) && !net.is_cut(peer, self.place)
    }
}

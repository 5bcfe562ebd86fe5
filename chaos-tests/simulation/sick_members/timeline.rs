//! Puts a cluster under load, and records who leads, who is blamed, and how long requests take.

use std::{collections::BTreeMap, fmt, time::Duration};

use futures_util::future::join_all;
use proto::etcdserverpb::{PutRequest, RangeRequest};
use store::{Impairment, Proposal, Store, Symptom};
use tokio::time::{Instant, sleep};

use crate::{
    cluster::Cluster,
    network::Place,
    timing::{member, ms, term},
};

/// Clients may suffer for so long after a fault.
pub(super) const GRACE: Duration = Duration::from_secs(5);
const REQUEST_MAX: Duration = Duration::from_secs(3);
/// A failure shows so many changes.
const SHOWN_MAX: usize = 30;

/// What the running members say at one moment.
#[derive(PartialEq)]
pub(super) struct Opinions {
    pub(super) leader: Option<Place>,
    term: u64,
    /// By the member that reports them.
    pub(super) impairments: BTreeMap<Place, Vec<Impairment>>,
    pub(super) withdrawn: BTreeMap<Place, Symptom>,
}

impl Opinions {
    fn of(cluster: &Cluster) -> Self {
        let running = || cluster.places().into_iter().filter_map(|place| Some((place, cluster.member(place)?)));
        Self {
            leader: cluster.leader(),
            term: term(cluster),
            impairments: running().map(|(place, store)| (place, store.impairments())).collect(),
            withdrawn: running().filter_map(|(place, store)| Some((place, store.withdrawal()?))).collect(),
        }
    }

    pub(super) fn blamed(&self) -> impl Iterator<Item = &Impairment> {
        self.impairments.values().flatten()
    }

    pub(super) fn is_clear(&self) -> bool {
        self.blamed().next().is_none() && self.withdrawn.is_empty()
    }
}

impl fmt::Display for Opinions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}, leader {:?}, withdrawn {:?}", self.term, self.leader, self.withdrawn)?;
        for (reporter, impairments) in &self.impairments {
            for Impairment { member, peer, symptom, .. } in impairments {
                let peer = peer.map(|peer| format!("-{peer}")).unwrap_or_default();
                write!(f, "; {reporter} finds {member}{peer} {symptom:?}")?;
            }
        }
        Ok(())
    }
}

struct Request {
    kind: &'static str,
    at: Place,
    began: Duration,
    took: Duration,
    outcome: Result<(), store::Error>,
}

/// What happened during one phase of a scenario. Times count from its beginning.
pub(super) struct Timeline {
    /// The first opinions, and each change of them.
    changes: Vec<(Duration, Opinions)>,
    requests: Vec<Request>,
}

pub(super) async fn put(store: &Store, value: Vec<u8>) -> Result<(), store::Error> {
    let put = PutRequest { key: "k".into(), value: value.into(), ..PutRequest::default() };
    store.put(put, Proposal::default()).await.map(drop)
}

impl Timeline {
    /// Observes for a time, while a client at each of `clients` writes so many bytes and reads, four times a second.
    pub(super) async fn record(cluster: &Cluster, clients: &[Place], bytes: usize, time: Duration) -> Self {
        let start = Instant::now();
        let client = async |at: Place| {
            let (store, mut requests) = (member(cluster, at), Vec::new());
            while start.elapsed() < time {
                let (began, outcome) = (start.elapsed(), put(&store, vec![0; bytes]).await);
                requests.push(Request { kind: "write", at, began, took: start.elapsed() - began, outcome });
                let read = RangeRequest { key: "k".into(), ..RangeRequest::default() };
                let (began, outcome) = (start.elapsed(), store.range(read).await.map(drop));
                requests.push(Request { kind: "read", at, began, took: start.elapsed() - began, outcome });
                sleep(ms(250)).await;
            }
            requests
        };
        let observer = async {
            let mut changes = Vec::new();
            while start.elapsed() <= time {
                changes.push((start.elapsed(), Opinions::of(cluster)));
                sleep(ms(100)).await;
            }
            changes.dedup_by(|later, earlier| later.1 == earlier.1);
            changes
        };
        let (changes, requests) = tokio::join!(observer, join_all(clients.iter().map(|at| client(*at))));
        Self { changes, requests: requests.into_iter().flatten().collect() }
    }

    /// The opinions that were held at that time or later.
    pub(super) fn since(&self, time: Duration) -> impl Iterator<Item = &Opinions> {
        let first = self.changes.partition_point(|(at, _)| *at <= time).saturating_sub(1);
        self.changes[first..].iter().map(|(_, opinions)| opinions)
    }

    pub(super) fn first_time(&self, holds: impl Fn(&Opinions) -> bool) -> Option<Duration> {
        self.changes.iter().find(|(_, opinions)| holds(opinions)).map(|(at, _)| *at)
    }

    pub(super) fn last(&self) -> &Opinions {
        &self.changes.last().expect("the observer has looked").1
    }

    /// How many terms began, which bounds the changes of leader however brief they were.
    pub(super) fn elections(&self) -> u64 {
        self.last().term - self.changes[0].1.term
    }

    /// The worst of the requests that began after [`GRACE`].
    fn worst(&self) -> Option<&Request> {
        self.requests.iter().filter(|it| it.began >= GRACE).max_by_key(|it| (it.outcome.is_err(), it.took))
    }

    /// The longest time in which no write succeeded.
    pub(super) fn longest_pause(&self) -> Duration {
        let writes = self.requests.iter().filter(|it| it.kind == "write");
        let mut ends = Vec::from_iter(writes.clone().filter(|it| it.outcome.is_ok()).map(|it| it.began + it.took));
        ends.extend(writes.map(|it| it.began + it.took).max().into_iter().chain([Duration::ZERO]));
        ends.sort_unstable();
        ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Whether requests succeeded in time after [`GRACE`].
    pub(super) fn is_served(&self) -> bool {
        self.worst().is_some_and(|worst| worst.outcome.is_ok() && worst.took < REQUEST_MAX)
    }

    /// Fails with the claims that do not hold, and with what was measured.
    pub(super) fn check(&self, claims: &[(&str, bool)]) -> Result<(), String> {
        let broken: Vec<_> = claims.iter().filter(|(_, holds)| !holds).map(|(claim, _)| claim).collect();
        if broken.is_empty() { Ok(()) } else { Err(format!("expected {broken:?}, but measured:\n{self}")) }
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Request { kind, at, began, took, outcome }) = self.worst() {
            writeln!(
                f,
                "  the worst request was a {kind} at {at}, which began at {began:?} and took {took:?}: {outcome:?}"
            )?;
        }
        for (at, opinions) in self.changes.iter().take(SHOWN_MAX) {
            writeln!(f, "  {at:>6.1?}: {opinions}")?;
        }
        write!(f, "  in the end, after {} changes: {}", self.changes.len() - 1, self.last())
    }
}

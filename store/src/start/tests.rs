//! Whole members, in one process and in simulated time.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures_util::{FutureExt as _, future::BoxFuture};
use openraft::{ChangeMembers, raft::TransferLeaderRequest};
use parking_lot::Mutex;
use proto::{etcdserverpb::PutRequest, raftpb::command::Body};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::start_in;
use crate::{
    Config, Error, JoinOptions, Limits, Member, Proposal, Start, StartError, Store, Timing, Tls, TlsError,
    command::Features,
    env::{Audience, BoxError, Env, InjectedBug, Network, PeerChannel, Routes, Serving, Subject, Threads, Traffic},
    raft::{log_storage, type_config::Payload},
    storage::wal::failing_disk::FailingDisk,
};

const COMMIT: &str = "run `kontiki upgrade --commit`";

/// The peer services of the running members.
type Ports = Arc<Mutex<BTreeMap<u64, Routes>>>;

struct InProcess {
    id: u64,
    ports: Ports,
}

impl Network for InProcess {
    fn channel(&self, member: u64, _url: &str, _traffic: Traffic) -> Result<PeerChannel, BoxError> {
        let (id, ports) = (self.id, self.ports.clone());
        Ok(PeerChannel::new(tower::service_fn(move |mut request: http::Request<tonic::body::Body>| {
            request.extensions_mut().insert(Subject::Member(id));
            let routes = ports.lock().get(&member).cloned();
            async move {
                sleep(Duration::from_millis(1)).await;
                Ok(routes.ok_or_else(|| tonic::Status::unavailable("it is down"))?.call(request).await)
            }
        })))
    }

    fn serve(&self, serving: Serving) -> Result<BoxFuture<'static, ()>, StartError> {
        if serving.audience == Audience::Peers {
            self.ports.lock().insert(self.id, serving.routes);
        }
        Ok(Box::pin(serving.shutdown.cancelled_owned()))
    }

    fn replace_certificate(&self, _tls: &Tls) -> Result<(), TlsError> {
        Ok(())
    }
}

/// In these builds, a put of the key `new` needs level 2.
fn build(level: u32) -> Features {
    Features { level, needed_by: |body| if matches!(body, Body::Put(put) if put.key == "new") { 2 } else { 1 } }
}

fn member(id: u64) -> Member {
    let urls = vec![format!("https://m{id}")];
    Member { id, name: format!("m{id}"), peer_urls: urls.clone(), client_urls: urls, learner: true, tie_breaker: false }
}

async fn put(store: &Store, key: &'static str) -> Result<(), Error> {
    store.put(PutRequest { key: key.into(), ..PutRequest::default() }, Proposal::default()).await.map(drop)
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

struct Cluster {
    ports: Ports,
    members: BTreeMap<u64, Store>,
    disks: BTreeMap<u64, FailingDisk>,
    limits: Limits,
    injected_bug: Option<InjectedBug>,
    dir: TempDir,
}

impl Cluster {
    fn new() -> Self {
        Self {
            ports: Ports::default(),
            members: BTreeMap::new(),
            disks: BTreeMap::new(),
            limits: Limits { segment_bytes_first: 64 << 10, ..Limits::default() },
            injected_bug: None,
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Three voters of this level, led by member 1.
    async fn three(level: u32) -> Self {
        let mut cluster = Self::new();
        cluster.start(1, Start::Init, level).await.unwrap();
        for id in [2, 3] {
            cluster.join(id, level).await.unwrap();
        }
        let votes = |store: &Store| !store.status().learner && !store.status().voters_changing;
        until("all vote", || cluster.members.values().all(votes)).await;
        cluster
    }

    async fn start(&mut self, id: u64, start: Start, level: u32) -> Result<(), StartError> {
        let (Member { name, mut peer_urls, mut client_urls, .. }, nowhere) =
            (member(id), (Ipv4Addr::LOCALHOST, 0).into());
        let config = Config {
            dir: self.dir.path().join(&name),
            cluster_id: 1,
            member_id: id,
            name,
            peer_listen: nowhere,
            client_listen: nowhere,
            peer_url: peer_urls.remove(0),
            client_url: client_urls.remove(0),
            tls: Tls { ca_pem: String::new(), cert_pem: String::new(), key_pem: String::new(), clock: SystemTime::now },
            start,
            introduced: BTreeMap::new(),
            timing: Timing::default(),
            limits: self.limits,
        };
        let env = Env::real(Arc::new(InProcess { id, ports: self.ports.clone() }));
        let disk = Arc::new(self.disks.entry(id).or_default().clone());
        let env = Env { disk, threads: Threads::None, injected_bug: self.injected_bug, ..env };
        let store = Box::pin(start_in(config, env, build(level))).await?;
        self.members.insert(id, store);
        Ok(())
    }

    async fn join(&mut self, id: u64, level: u32) -> Result<(), Error> {
        let options = JoinOptions { feature_level: Some(level), ..JoinOptions::default() };
        self.members[&1].member_join(member(id), options).await?;
        self.start(id, Start::Join, level).await.unwrap();
        Ok(())
    }

    async fn stop(&mut self, id: u64) {
        self.members.remove(&id).unwrap().shutdown().await;
        self.ports.lock().remove(&id);
    }

    async fn restart(&mut self, id: u64, level: u32) {
        self.stop(id).await;
        self.start(id, Start::Restart, level).await.unwrap();
    }

    /// Asserts that a put of level 2 is refused with this advice, and does not reach the log.
    async fn refuses(&self, id: u64, advice: &str) {
        // Time for the leader to raise the level, if it were wrong.
        sleep(Duration::from_secs(5)).await;
        let refusal = put(&self.members[&id], "new").await.unwrap_err().to_string();
        assert_eq!(refusal, format!("kontiki: this needs feature level 2, and the cluster is at level 1: {advice}"));
        for store in self.members.values() {
            put(store, "old").await.unwrap();
            assert_eq!((store.feature_level(), store.view().get(b"new")), (1, None));
        }
    }

    async fn commit(&self) -> Result<u32, Error> {
        let leader = || self.members.values().find(|store| store.leadership().borrow().acting);
        until("a member leads", || leader().is_some()).await;
        leader().unwrap().commit_feature_level().await
    }

    async fn until_level(&self, level: u32) {
        until("the level is reached", || self.members.values().all(|store| store.feature_level() == level)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_command_is_refused_until_the_upgrade_is_committed() {
    let mut cluster = Cluster::three(1).await;
    cluster.restart(2, 2).await;
    cluster.refuses(2, "upgrade or remove m1 (level 1), m3 (level 1)").await;

    cluster.restart(1, 2).await;
    cluster.members[&1].move_leader(1).await.unwrap();
    cluster.refuses(1, "upgrade or remove m3 (level 1)").await;

    cluster.restart(3, 2).await;
    cluster.refuses(3, COMMIT).await;

    // An upgrade can be rolled back until it is committed.
    cluster.restart(2, 1).await;
    assert_eq!(cluster.commit().await.unwrap(), 1);
    cluster.refuses(3, "upgrade or remove m2 (level 1)").await;
    cluster.stop(2).await;
    cluster.refuses(3, "upgrade or remove m2 (not reachable)").await;

    assert!(cluster.commit().await.unwrap_err().to_string().contains("m2 does not report its feature level"));

    cluster.start(2, Start::Restart, 2).await.unwrap();
    cluster.refuses(3, COMMIT).await;
    assert_eq!(cluster.commit().await.unwrap(), 2);
    cluster.until_level(2).await;
    for store in cluster.members.values() {
        store.require_feature_level(2).await.unwrap();
        put(store, "new").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_spare_holds_back_the_commit_by_name_until_it_is_removed() {
    let mut cluster = Cluster::three(1).await;
    cluster.members[&1].member_join(member(4), JoinOptions::default()).await.unwrap();
    for id in 1..=3 {
        cluster.restart(id, 2).await;
    }

    let refusal = cluster.commit().await.unwrap_err().to_string();
    assert!(refusal.contains("m4 does not report its feature level: start or remove it"), "{refusal}");
    cluster.members[&1].member_remove(4).await.unwrap();
    assert_eq!(cluster.commit().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_member_below_the_clusters_level_neither_joins_nor_restarts() {
    let mut cluster = Cluster::three(2).await;
    cluster.until_level(2).await;
    let too_old = "has feature level 1, and the cluster uses level 2";
    assert!(cluster.join(4, 1).await.unwrap_err().to_string().contains(&format!("m4 {too_old}")));
    let silent = cluster.members[&2].member_join(member(4), JoinOptions::default()).await;
    assert!(silent.unwrap_err().to_string().contains(too_old), "a member that names no level is at the first");

    cluster.join(4, 3).await.unwrap();
    let Member { id, name, peer_urls, client_urls, .. } = member(5);
    cluster.members[&2]
        .member_add(id, name, peer_urls, client_urls)
        .await
        .expect("its program is taken to be the caller's");
    cluster.members[&1].member_update(3, Vec::new(), vec!["https://moved".into()]).await.unwrap();
    assert_eq!(cluster.members[&1].feature_level(), 2, "neither a newer member nor a new address changes the level");

    cluster.stop(3).await;
    assert!(cluster.start(3, Start::Restart, 1).await.unwrap_err().to_string().contains(&format!("m3 {too_old}")));
    cluster.start(3, Start::Restart, 2).await.unwrap();
    put(&cluster.members[&3], "new").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_tie_breaker_joins_only_from_its_feature_level_on() {
    for (level, is_admitted) in [(2, false), (3, true)] {
        let cluster = Cluster::three(level).await;
        cluster.until_level(level).await;

        let options = JoinOptions { feature_level: Some(3), ..JoinOptions::default() };
        let joined = cluster.members[&2].member_join(Member { tie_breaker: true, ..member(4) }, options).await;

        assert_eq!(joined.is_ok(), is_admitted, "{joined:?}");
        assert_eq!(cluster.members[&2].members().iter().any(|member| member.tie_breaker), is_admitted);
    }
}

#[tokio::test(start_paused = true)]
async fn replacing_the_old_members_does_not_raise_the_level() {
    let mut cluster = Cluster::new();
    cluster.start(1, Start::Init, 1).await.unwrap();
    for id in [2, 3] {
        cluster.join(id, 2).await.unwrap();
    }
    let votes = |store: &Store| !store.status().learner && !store.status().voters_changing;
    until("all vote", || cluster.members.values().all(votes)).await;
    cluster.members[&1].move_leader(2).await.unwrap();
    cluster.members[&2].member_remove(1).await.unwrap();
    cluster.stop(1).await;
    cluster.refuses(2, COMMIT).await;
    assert_eq!(cluster.commit().await.unwrap(), 2);
    cluster.until_level(2).await;
}

/// See `raft::failed_transfer`.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_transfer_fails_leads_again() {
    let cluster = Cluster::three(1).await;
    // From now on the followers neither accept leadership nor stand for election.
    for follower in [2, 3] {
        cluster.members[&follower].resign().await;
    }
    let leader = &cluster.members[&1];
    leader.inner.replica.raft.trigger().transfer_leader(2).await.unwrap();
    assert!(timeout(Duration::from_millis(500), put(leader, "old")).await.is_err(), "a transfer blocks writes");
    sleep(Duration::from_secs(10)).await;
    put(leader, "old").await.unwrap();
    assert_eq!(leader.status().leader, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_successor_does_not_wait_for_the_lease() {
    let cluster = Cluster::three(1).await;
    // Member 3 gets no notice, so it learns of the transfer from the request for its vote.
    let leader = &cluster.members[&1].inner.replica;
    let request = TransferLeaderRequest::new(log_storage::vote(&leader.wal).unwrap(), 2, None);
    cluster.ports.lock().remove(&1);
    cluster.members[&2].inner.replica.raft.handle_transfer_leader(request).await.unwrap().unwrap();
    sleep(Duration::from_millis(30)).await;
    assert_eq!(cluster.members[&3].status().leader, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_follower_whose_disk_hangs_does_not_count_as_alive() {
    let cluster = Cluster::three(1).await;
    let leader = &cluster.members[&1];
    cluster.disks[&3].delay_flushes(Duration::from_secs(60));
    put(leader, "old").await.unwrap();
    sleep(Duration::from_secs(4)).await;
    assert_eq!([2, 3].map(|id| leader.inner.replica.is_alive(id)), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn removing_a_learner_while_the_voters_change_removes_nobody_else() {
    let mut cluster = Cluster::three(1).await;
    cluster.members[&1].member_join(member(4), JoinOptions::default()).await.unwrap();
    let leader = cluster.members.remove(&1).unwrap();
    // Dropped after its first step, the change stays half done.
    let change = leader.inner.replica.raft.change_membership(ChangeMembers::ReplaceAllVoters([1].into()), true);
    assert!(change.now_or_never().is_none());
    until("the voters change", || leader.status().voters_changing).await;

    leader.member_remove(4).await.unwrap();
    until("the change is finished", || !leader.status().voters_changing).await;
    assert_eq!(leader.inner.replica.nodes().into_keys().collect::<Vec<_>>(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_state_machine_fails_stops() {
    let mut cluster = Cluster::new();
    cluster.start(1, Start::Init, 1).await.unwrap();
    put(&cluster.members[&1], "old").await.unwrap();
    let replica = &cluster.members[&1].inner.replica;
    assert!(replica.raft.client_write(Payload("no command".into())).await.is_err());
    until("it stops", || replica.shutdown.is_cancelled()).await;
}

#[cfg(all(debug_assertions, feature = "injected-bugs"))]
#[tokio::test(start_paused = true)]
async fn a_purge_without_a_snapshot_breaks_the_order_of_the_log_positions() {
    for injected_bug in [None, Some(InjectedBug::PurgeWithoutSnapshot)] {
        let mut cluster = Cluster { injected_bug, ..Cluster::new() };
        cluster.limits = Limits { log_bytes_max: 1024, log_bytes_keep: 256, ..cluster.limits };
        cluster.start(1, Start::Init, 1).await.unwrap();
        let store = &cluster.members[&1];
        for _ in 0..100 {
            put(store, "old").await.unwrap();
        }
        until("the log is purged", || store.inner.replica.wal.purged().is_some()).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(store.inner.replica.shutdown.is_cancelled(), injected_bug.is_some());
    }
}

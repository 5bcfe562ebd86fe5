//! Assembles and starts a member; `member/stop.rs` shuts it down.

pub(crate) mod consensus_thread;

use std::{collections::BTreeMap, pin::Pin, sync::Arc, time::Duration};

use futures_util::FutureExt;
use proto::raftpb::{raft_server::RaftServer, reads_server::ReadsServer};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    command::Features,
    config::{Config, Owner},
    consensus::{
        deferred,
        divergence::Disputes,
        election,
        health::{self, Health},
        latency_probe,
        leadership::{self, Leadership},
        peer_probe,
        proposals::Proposals,
        read_index::{self, Confirmations},
        replica::Replica,
        role_changes,
    },
    env::{Audience, Env, RealSockets, Routes, Serving, Subject},
    error::start::StartError,
    maintenance::{disk_space, leader_tasks, log_compaction, log_positions, scrub},
    member::{Inner, peer_service::Server, read_service::ReadService, removal, store::Store},
    membership::{self, feature_level},
    raft::{
        self, Raft, batch,
        forward::Forwarder,
        log_storage::{self, LogStorage},
        network::Network,
        peers::{MESSAGE_BYTES_MAX, Peers},
        runtime::Runtime,
        state_machine::Machine,
        type_config::MemberInfo,
    },
    start::consensus_thread::ConsensusThread,
    state_machine::StateMachine,
    storage::{data_dir::DataDir, persistence::Persistence, wal::Wal},
    transport::tcp::Tcp,
};

/// Lost connections to look at; more at once mean nothing else.
const CLOSED_MAX: usize = 64;
fn did_not_start(error: impl std::fmt::Display) -> StartError {
    StartError::Raft(error.to_string())
}

impl Store {
    /// Starts a member: its peer port and its client port are served when this returns.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        boxed(config, None).await
    }

    /// Like [`Store::start`], in the caller's environment. Simulations use it.
    pub async fn start_in(config: Config, env: Env) -> Result<Self, StartError> {
        boxed(config, Some(env)).await
    }
}

/// The parts that the running member follows.
struct Channels {
    rounds: read_index::ReadIndexRounds,
    batches: batch::Batches,
    deferred: deferred::Rounds,
    leadership: watch::Sender<Leadership>,
    closed: mpsc::Receiver<Subject>,
    report_closed: mpsc::Sender<Subject>,
}

/// Starts a member in `env`, or else in the real one.
///
/// An `async fn` is compiled in every crate that awaits it; behind this function, consensus is compiled once, here.
#[inline(never)]
fn boxed(config: Config, env: Option<Env>) -> Pin<Box<dyn Future<Output = Result<Store, StartError>> + Send>> {
    match env {
        Some(env) => Box::pin(start_in(config, env, Features::CURRENT)),
        None => Box::pin(start(config)),
    }
}

/// Starts a member on this machine.
async fn start(config: Config) -> Result<Store, StartError> {
    let thread = ConsensusThread::start().map_err(did_not_start)?;
    let clients = thread.for_clients(Handle::current());
    // The ports belong to the thread, too: a process that is busy otherwise keeps no member waiting.
    let starting = async move {
        let network = Tcp::bind(&config, Arc::new(RealSockets), clients).await?;
        start_in(config, Env::real(Arc::new(network)), Features::CURRENT).await
    };
    let store = thread.run(starting).await.map_err(did_not_start)??;
    let over = store.inner.over.clone();
    // The thread goes with the member, or with the runtime that serves its clients.
    tokio::spawn(FutureExt::boxed(async move {
        over.cancelled().await;
        drop(thread);
    }));
    Ok(store)
}

/// Starts a member in the environment given.
async fn start_in(config: Config, env: Env, features: Features) -> Result<Store, StartError> {
    let dir = DataDir::open(&*env.disk, &config)?;
    let (inner, channels) = assemble(config, env, features, &dir).await?;
    let inner = Arc::new(inner);
    if let Err(error) = feature_level::admit(&inner.replica.config.name, features.level, inner.replica.feature_level())
    {
        inner.halt().await;
        return Err(did_not_start(error));
    }
    if dir.creates_cluster {
        create_cluster(&inner).await?;
    }
    let store = Store { inner: inner.clone() };
    inner.replica.spawn(channels.batches.run(inner.replica.raft.clone()));
    inner.replica.spawn(channels.deferred.run(Arc::downgrade(&inner.replica)));
    spawn_tasks(&inner, channels.leadership, channels.rounds, channels.closed);
    let raft = RaftServer::new(Server { store: inner.clone() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let routes = tonic::service::Routes::new(raft).add_service(ReadsServer::new(ReadService(inner.replica.clone())));
    serve(&inner, Audience::Peers, Some(channels.report_closed), routes.into())?;
    serve(&inner, Audience::Clients, None, crate::service::routes(&store))?;
    Ok(store)
}

/// Reads the state and the log back, side by side.
async fn open_files(
    config: &Config,
    env: &Env,
    dir: &DataDir,
) -> Result<(Wal, StateMachine, Arc<Persistence>), StartError> {
    let owner = Owner { cluster_id: config.cluster_id, member_id: config.member_id };
    Persistence::check_version(&*env.disk, dir.path(), owner)?;
    let files = env.clone();
    let path = dir.path().to_path_buf();
    let state = env.threads.run(move || Persistence::open(files, &path, owner));
    let files = env.clone();
    let path = dir.wal();
    let options = config.limits.into();
    let wal = env.threads.run(move || Wal::open(&files, &path, owner, options));
    let (state, wal) = tokio::join!(biased; state, wal);
    let ((state, persistence), wal) = (state.map_err(did_not_start)??, wal.map_err(did_not_start)??);
    persistence.check_log(&state.view(), &wal)?;
    log_storage::purge_superseded(&wal, state.view().position()).await.map_err(did_not_start)?;
    Ok((wal, state, Arc::new(persistence)))
}

/// Times one flush, so that the timeouts of the first election fit the disk. A disk that fails is reported by `open_files`.
async fn time_a_flush(env: &Env, dir: &DataDir) -> Duration {
    let disk = env.disk.clone();
    let path = dir.path().to_path_buf();
    let flush = env.threads.run(move || {
        let begun = Instant::now();
        disk.flush_folder(&path).map_or(Duration::ZERO, |()| begun.elapsed() + disk.flush_time())
    });
    flush.await.unwrap_or_default()
}

async fn assemble(
    config: Config,
    env: Env,
    features: Features,
    dir: &DataDir,
) -> Result<(Inner, Channels), StartError> {
    let raft_config = Arc::new(raft::config(config.cluster_id, config.timing).map_err(StartError::Timing)?);
    let (first_flush, opened) = tokio::join!(biased; time_a_flush(&env, dir), open_files(&config, &env, dir));
    let (wal, state, persistence) = opened?;
    state.set_feature_level(features.level);
    let machine = Machine::new(state.clone(), persistence.clone());
    let (applied, awaited) = (machine.applied(), machine.awaited());
    let peers = Peers::new(env.network.clone(), config.introduced.clone());
    let (id, log) = (config.member_id, LogStorage::new(wal.clone()));
    let network = Network::new(peers.clone(), wal.clone(), env.threads);
    let raft =
        Runtime::within(env.clone(), peers.latency.clock.clone(), Raft::new(id, raft_config, network, log, machine));
    let raft = raft.await.map_err(did_not_start)?;
    let (reads, rounds) = read_index::queue();
    let (batcher, batches) = batch::queue();
    let (deferred, deferred_rounds) = deferred::queue();
    let (leadership, led) = watch::channel(Leadership::default());
    let (report_closed, closed) = mpsc::channel(CLOSED_MAX);
    let (tasks, shutdown) = (TaskTracker::new(), CancellationToken::new());
    let replica = Replica {
        config,
        features,
        peers,
        wal,
        first_flush,
        raft,
        state,
        applied,
        leadership: led,
        election: Arc::default(),
        health: Health::default(),
        proposals: Proposals::new(env.identifier()),
        leader_changes: Arc::default(),
        role_changes: tokio::sync::broadcast::Sender::new(role_changes::QUEUED_MAX),
        batcher,
        forwarder: Forwarder::new(env.clone(), awaited, tasks.clone(), shutdown.clone()),
        reads,
        confirmations: Confirmations::default(),
        deferred,
        disputes: Disputes::default(),
        tasks,
        shutdown,
        runtime: Handle::current(),
        env,
    };
    let channels = Channels { rounds, batches, deferred: deferred_rounds, leadership, closed, report_closed };
    Ok((Inner::new(Arc::new(replica), persistence), channels))
}

async fn create_cluster(inner: &Inner) -> Result<(), StartError> {
    if inner.replica.raft.is_initialized().await.map_err(did_not_start)? {
        return Ok(());
    }
    let members: BTreeMap<u64, MemberInfo> = [(inner.replica.id(), inner.replica.own_info())].into();
    inner.replica.raft.initialize(members).await.map_err(did_not_start)
}

fn spawn_tasks(
    inner: &Arc<Inner>,
    leadership: watch::Sender<Leadership>,
    rounds: read_index::ReadIndexRounds,
    closed: mpsc::Receiver<Subject>,
) {
    let Inner { replica, cluster, compactor, .. } = &**inner;
    replica.spawn(leadership::follow(replica.clone(), leadership));
    replica.spawn(rounds.run(Arc::downgrade(replica)));
    replica.spawn(deferred::write_when_due(Arc::downgrade(replica)));
    replica.spawn(election::watch_connections(replica.election.clone(), closed));
    replica.spawn(election::run(Arc::downgrade(replica)));
    replica.spawn(leader_tasks::run(Arc::downgrade(cluster)));
    replica.spawn(membership::announce(cluster.clone()));
    replica.spawn(replica.peers.transfers.clone().supervise(replica.raft.clone(), replica.peers.latency.clone()));
    replica.spawn(removal::run(Arc::downgrade(inner)));
    replica.spawn(disk_space::run(Arc::downgrade(cluster)));
    replica.spawn(peer_probe::run(Arc::downgrade(replica)));
    replica.spawn(latency_probe::run(Arc::downgrade(replica)));
    replica.spawn(health::keep_reading(Arc::downgrade(replica)));
    replica.spawn(health::takeover::run(Arc::downgrade(replica)));
    replica.spawn(scrub::run(Arc::downgrade(compactor)));
    replica.spawn(log_compaction::tend_log(Arc::downgrade(compactor)));
    replica.spawn(log_compaction::run(Arc::downgrade(compactor)));
    if cfg!(debug_assertions) {
        replica.spawn(log_positions::watch(compactor));
    }
}

fn serve(
    inner: &Inner,
    audience: Audience,
    closed: Option<mpsc::Sender<Subject>>,
    routes: Routes,
) -> Result<(), StartError> {
    let last_call = match audience {
        Audience::Clients => inner.last_call.clone(),
        // Members speak to each other until the end.
        Audience::Peers => inner.replica.shutdown.clone(),
    };
    let serving = Serving { audience, routes, last_call, shutdown: inner.replica.shutdown.clone(), closed };
    let served = inner.replica.env.network.serve(serving)?;
    inner.servers.lock().spawn(served);
    Ok(())
}

#[cfg(test)]
mod tests;

//! A whole member: the [`store::Store`] handle, the service for its peers, and shutdown.

pub(crate) mod deferred;
mod health;
pub(crate) mod peer_service;
pub(crate) mod quorum_status;
pub(crate) mod read_service;
pub(crate) mod removal;
pub(crate) mod status;
pub(crate) mod stop;
pub(crate) mod store;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use self::removal::RemovalReason;
use crate::{
    consensus::{divergence::WritesInDoubt, replica::Replica},
    maintenance::log_compaction::Compactor,
    membership::Cluster,
    storage::persistence::Persistence,
};

/// The parts of a running member. Background tasks refer to them weakly.
pub(crate) struct Inner {
    pub(crate) replica: Arc<Replica>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) compactor: Arc<Compactor>,
    pub(crate) persistence: Arc<Persistence>,
    pub(crate) servers: Mutex<JoinSet<()>>,
    /// Once cancelled, no new client request is accepted.
    pub(crate) last_call: CancellationToken,
    /// Cancelled when all parts have stopped.
    pub(crate) over: CancellationToken,
    /// Why the member left the cluster, if it did.
    pub(crate) removal_reason: watch::Sender<Option<RemovalReason>>,
    /// Set before the removal reason, if a leader contradicted the member.
    pub(crate) writes_in_doubt: OnceLock<WritesInDoubt>,
}

impl Inner {
    pub(crate) fn new(replica: Arc<Replica>, persistence: Arc<Persistence>) -> Self {
        let cluster = Arc::new(Cluster::new(replica.clone()));
        let compactor =
            Compactor { replica: replica.clone(), cluster: cluster.clone(), persistence: persistence.clone() };
        Self {
            cluster,
            compactor: Arc::new(compactor),
            persistence,
            servers: Mutex::default(),
            last_call: replica.shutdown.child_token(),
            over: CancellationToken::new(),
            removal_reason: watch::Sender::new(None),
            writes_in_doubt: OnceLock::new(),
            replica,
        }
    }
}

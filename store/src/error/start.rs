//! Errors that keep a member from starting.

use std::net::SocketAddr;

use super::{
    storage::{DirError, StateError},
    wal::WalError,
};

/// Why a member did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its directory.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// Its log.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// Its state.
    #[error(transparent)]
    State(#[from] StateError),
    /// Its certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A port.
    #[error("cannot listen on {address}; is another process using it?")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
    /// The timing.
    #[error("invalid timing: heartbeat < election_min < election_max is required")]
    Timing(#[source] openraft::ConfigError),
    /// Consensus.
    #[error("consensus did not start: {0}")]
    Raft(String),
}

impl StartError {
    /// Whether something that the member once promised cannot be read back. It must not go on then, but it may come back as
    /// a new member.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Dir(error) => matches!(error, DirError::Unreadable { .. }),
            Self::Wal(error) => matches!(error, WalError::Corrupt { .. }),
            Self::State(error) => {
                matches!(error, StateError::Snapshot { .. } | StateError::Gap { .. } | StateError::NoLog { .. })
            }
            Self::Tls(_) | Self::Listen { .. } | Self::Timing(_) | Self::Raft(_) => false,
        }
    }
}

/// Why the certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {why}; give the store's CA, certificate and key as PEM")]
pub struct TlsError {
    pub(crate) what: &'static str,
    pub(crate) why: String,
}

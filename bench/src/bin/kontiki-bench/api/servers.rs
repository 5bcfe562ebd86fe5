//! The servers that are compared.

use std::path::Path;

use anyhow::Result;
use bench::{
    api::{Endpoint, Kind},
    api_servers::Ceiling,
    kube_apiserver::KubeApiserver,
    masters::Masters,
};
use clap::ValueEnum;
use tempfile::TempDir;

/// A column of the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Server {
    /// One Kontiki master
    One,
    /// Three Kontiki masters
    Three,
    /// Three kube-apiservers, each on its own member of a three-member etcd cluster
    Peer,
    /// One kube-apiserver on one etcd member
    SinglePeer,
    /// A server that responds without doing any work
    Ceiling,
}

impl Server {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::One => "1 master",
            Self::Three => "3 masters",
            Self::Peer => "3 kube-apiservers",
            Self::SinglePeer => "1 kube-apiserver",
            Self::Ceiling => "ceiling",
        }
    }

    pub(crate) fn serves(self, kind: Kind) -> bool {
        self != Self::Ceiling || kind == Kind::ConfigMap
    }

    /// Starts it with an empty store, and writes the objects of a load.
    pub(crate) async fn start(self, kontiki: &Path, kind: Kind) -> Result<Started> {
        let started = self.start_empty(kontiki).await?;
        kind.fill(started.endpoints()).await?;
        Ok(started)
    }

    pub(crate) async fn start_empty(self, kontiki: &Path) -> Result<Started> {
        let directory = temporary_directory()?;
        let processes = match self {
            Self::One => Processes::Kontiki(Box::new(Masters::start(kontiki, 1).await?)),
            Self::Three => Processes::Kontiki(Box::new(Masters::start(kontiki, 3).await?)),
            Self::Peer => Processes::Kubernetes(KubeApiserver::stacked(directory.path()).await?),
            Self::SinglePeer => Processes::Kubernetes(KubeApiserver::start(directory.path()).await?),
            Self::Ceiling => Processes::Ceiling(Ceiling::start(directory.path()).await?),
        };
        Ok(Started { processes, _directory: directory })
    }
}

pub(crate) enum Processes {
    Kontiki(Box<Masters>),
    Kubernetes(KubeApiserver),
    Ceiling(Ceiling),
}

/// A running server; dropping it ends it, and then removes its data.
pub(crate) struct Started {
    pub(crate) processes: Processes,
    _directory: TempDir,
}

impl Started {
    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        match &self.processes {
            Processes::Kontiki(masters) => masters.endpoints(),
            Processes::Kubernetes(peer) => peer.endpoints(),
            Processes::Ceiling(ceiling) => ceiling.endpoints(),
        }
    }

    pub(crate) fn pids(&self) -> Vec<i32> {
        match &self.processes {
            Processes::Kontiki(masters) => masters.pids(),
            Processes::Kubernetes(peer) => peer.pids(),
            Processes::Ceiling(ceiling) => ceiling.pids(),
        }
    }
}

/// A directory on the disk of the working directory, where Kontiki's masters keep their data too.
pub(crate) fn temporary_directory() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?)
}

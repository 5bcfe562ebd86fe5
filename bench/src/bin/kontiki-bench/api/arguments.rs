//! The command line, and what it selects.

use std::{path::PathBuf, time::Duration};

use bench::{
    api::{Kind, Operation},
    etcd,
};
use clap::{Parser, ValueEnum as _, value_parser};

use super::servers::Server;

/// Benchmarks the Kubernetes API against kube-apiserver and the ceiling.
#[derive(Parser)]
pub(crate) struct Arguments {
    /// Seconds per run; runs of less than 5 s in all may miss Kontiki's checkpoints
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Runs of each load; the median is kept
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub(crate) runs: u32,
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    pub(crate) kontiki: PathBuf,
    #[command(flatten)]
    pub(crate) etcd: etcd::Choice,
    /// The servers to compare; the benchmarks of selectors, 100,000 pods and admission start their own
    #[arg(long, value_delimiter = ',', default_value = "one,three,peer,ceiling")]
    servers: Vec<Server>,
    /// The kinds of objects in the loads; lists and the ceiling have only ConfigMaps
    #[arg(long, value_delimiter = ',', default_value = "configmaps,pods,custom")]
    pub(crate) kinds: Vec<Kind>,
    /// Run these loads and nothing else
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["only", "all"])]
    loads: Vec<Operation>,
    /// Run only the benchmarks whose names contain one of these words
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Also run the slow benchmarks, which otherwise need --only: memory, selectors, pods (100,000) and admission
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// Only compare the loads on three masters with another kontiki program, in alternating time slices
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["servers", "all"])]
    pub(crate) against: Option<PathBuf>,
    /// Serve as the ceiling on this port instead (used by the bench itself)
    #[arg(long, hide = true, requires = "pki")]
    pub(crate) ceiling: Option<u16>,
    /// Serve as the admission webhook on this port instead (used by the bench itself)
    #[arg(long, hide = true, requires = "pki")]
    pub(crate) webhook: Option<u16>,
    /// The directory of the ceiling's or the webhook's certificates
    #[arg(long, hide = true)]
    pub(crate) pki: Option<PathBuf>,
}

impl Arguments {
    /// The length of one run.
    pub(crate) fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// The chosen servers, in the order of the tables' columns.
    pub(crate) fn servers(&self) -> Vec<Server> {
        Server::value_variants().iter().copied().filter(|server| self.servers.contains(server)).collect()
    }

    /// Whether a benchmark of the default run is selected.
    pub(crate) fn wants(&self, name: &str) -> bool {
        (self.only.is_empty() && self.loads.is_empty()) || self.names(name)
    }

    /// Whether a load is selected.
    pub(crate) fn wants_load(&self, name: &str, operation: Operation) -> bool {
        self.wants(name) || self.loads.contains(&operation)
    }

    /// Whether a benchmark that the default run leaves out is selected.
    pub(crate) fn wants_slow(&self, name: &str) -> bool {
        self.all || self.names(name)
    }

    fn names(&self, name: &str) -> bool {
        self.only.iter().any(|word| name.contains(word.as_str()))
    }
}

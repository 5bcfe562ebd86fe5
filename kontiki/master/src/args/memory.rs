//! `--memory-budget`, and the store's settings that follow from it.

use std::path::Path;

use clap::Args;
use kontiki_host::memory::{BUDGET_MIN, default_budget, parse_budget, reservation_files};
use linux::{capacity, cgroup_limit};

use super::ServerArgs;

mod overflow;

#[derive(Args, Clone, Debug)]
pub(crate) struct MemoryArgs {
    /// The memory that this master may use, such as 2GiB [default: half of the machine's first 2 GiB and a quarter of the rest]
    #[arg(long, value_name = "SIZE", value_parser = parse_budget)]
    memory_budget: Option<u64>,
}

/// The memory of this machine, or of this process's cgroup if that has less.
fn machine_bytes() -> u64 {
    let machine = capacity::amounts(Path::new("/")).memory;
    u64::try_from(cgroup_limit::own_limit().map_or(machine, |limit| limit.min(machine))).unwrap_or(0)
}

impl ServerArgs {
    /// The value of `--memory-budget` in bytes, if it was given.
    pub fn given_memory_budget(&self) -> Option<u64> {
        self.memory.memory_budget
    }

    /// The memory that this master may use. It is no more than the machine has.
    pub fn memory_budget(&self) -> u64 {
        let machine = machine_bytes();
        self.given_memory_budget().map_or(default_budget(machine), |given| given.min(machine.max(BUDGET_MIN)))
    }

    /// Keeps the API server within the budget, and within what this machine's agent grants of it.
    pub(crate) fn limit_memory(&self, api: &apiserver::ApiServer) {
        api.set_reservation_files(reservation_files(&self.dir));
        api.set_memory_budget(self.memory_budget());
        api.set_machine_memory(machine_bytes());
    }

    /// Prepares this process for a store within the budget, and returns the store's limits.
    pub(crate) fn prepare_store(&self) -> store::Limits {
        let (budget, most) = (self.memory_budget(), store::Limits::default());
        if self.given_memory_budget().is_some_and(|given| given > budget) {
            tracing::warn!(
                budget,
                "--memory-budget is more than this machine has, so its size applies: lower the flag"
            );
        }
        overflow::enable(&self.dir, budget / 2);
        // The log's index is in memory, and the last checkpoint keeps in memory whatever was replaced since.
        store::Limits {
            quota_bytes: self.quota_backend_bytes,
            log_bytes_max: most.log_bytes_max.min(budget / 4),
            log_bytes_keep: most.log_bytes_keep.min(budget / 16),
            checkpoint_bytes: most.checkpoint_bytes.min(budget / 16),
            ..most
        }
    }
}

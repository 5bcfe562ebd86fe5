//! `kontiki chaos`: injects the faults of a scenario under checking clients, and gives a verdict.
//!
//! A run acts from outside on a cluster from `kontiki up`: it kills and pauses processes, drops packets and takes links
//! down. Meanwhile, writers and watchers use both APIs, and probes check the user's workload ([`clients`]). At the end,
//! the [`oracles`] check what the clients saw.
//!
//! **Faults are always healed.** The undo action is on disk before a fault is injected ([`faults::record`]), a [`faults::guard`]
//! process applies it however the run ends, and packet filters expire in the kernel.
//!
//! Single faults also reach the machines of an [`installed`] cluster.
//!
//! Reading order: [`faults`], [`scenario`], [`run`], [`clients`], [`oracles`], [`report`].

mod api;
mod args;
mod blocking;
mod clients;
mod command;
mod faults;
mod fields;
mod installed;
pub mod linearizability;
mod observer;
mod oracles;
mod report;
mod run;
mod scenario;
mod usage;

pub use args::ChaosArgs;
pub use clients::writer::{Acknowledged, History, Place, Writer};
pub use command::{command, heal_leftovers};
pub use faults::suggestions;
pub use usage::Usage;

//! The scheduler: finds a node for each pod.
//!
//! **A cycle is a pure function from a snapshot to a decision.** The only writes are bindings, the status of waiting
//! pods, the choice of a node, a volume or devices for their claims, the deletion of preemption's victims, and the
//! evictions that spread replicas again (`rebalance`).
//!
//! Reading order: [`snapshot`] (what the cluster looks like), [`plugin`] and [`plugins`] (one rule per file), [`cycle`]
//! (filter, score, choose), [`queue`] (what to look at next), `state` (all of these together, without I/O), [`mod@run`]
//! (the loop around it), [`config`] (profiles), [`rejection`] (what a waiting pod is told).
//! It places pods one after another on a snapshot that already counts what it placed before, and binds many at a time.

mod allocator;
pub mod config;
pub mod cycle;
mod facts;
mod metrics;
mod placed;
pub mod plugin;
pub mod plugins;
mod preemption;
pub mod queue;
mod rebalance;
pub mod rejection;
pub mod resources;
pub mod run;
mod selectors;
pub mod snapshot;
mod spread;
mod state;
#[cfg(test)]
mod testing;

use client::Identity;
pub use config::SchedulerConfiguration;
pub use metrics::register_metrics;
pub use run::{ClientFactory, Config, run};

/// Who the scheduler is.
pub const IDENTITY: Identity = Identity { user: "system:kube-scheduler", component: "kontiki-scheduler" };

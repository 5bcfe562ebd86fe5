//! Pods on this node: one worker task per pod reconciles the desired and the actual state.
//!
//! ```text
//! changes   ─┐                       ┌─ plan     what to do (pure)
//! runtime  ──┼─> manager ─> worker ──┼─ status   what to say (pure)
//! probes   ──┘                       └─ executes: network, volumes, images, runtime, API
//! ```
//!
//! Workers are level-triggered: each wake-up examines the whole pod and sandbox, so a missed event or an agent restart
//! is harmless. A worker's in-memory state (back-offs, signals sent) can be lost safely.

mod manager;
mod monotonic_clock;
pub(crate) mod node_shutdown;
mod worker;

pub(crate) use manager::Manager;

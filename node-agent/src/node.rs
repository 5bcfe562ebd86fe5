//! The node as a whole: its object and heartbeat, its health, its static pods, and what keeps it from running out of resources.

mod context;
pub(crate) mod eviction;
pub(crate) mod fence;
pub(crate) mod health;
pub(crate) mod image_gc;
pub(crate) mod lease;
pub(crate) mod nat;
pub(crate) mod static_pods;
pub(crate) mod status;

pub(crate) use context::Context;

//! The node as a whole: its object and heartbeat, its health, and what keeps it from running out of resources.

pub(crate) mod eviction;
pub(crate) mod fence;
pub(crate) mod health;
pub(crate) mod image_gc;
pub(crate) mod lease;
pub(crate) mod nat;
pub(crate) mod status;

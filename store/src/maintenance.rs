//! Background work: lease expiry, alarms, hash checks, disk space and compaction.

pub(crate) mod alarms;
mod disk_handover;
pub(crate) mod disk_space;
mod distance_handover;
pub(crate) mod hash_check;
mod health_history;
pub(crate) mod leader_tasks;
pub(crate) mod log_compaction;
pub(crate) mod log_positions;
pub(crate) mod physical_compaction;
pub(crate) mod scrub;
mod tie_breaker_handover;

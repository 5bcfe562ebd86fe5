//! Code that several controllers use: pod creation and deletion, revisions, protection finalizers, provisioning, batching.

pub(crate) mod batching;
pub(crate) mod controller_revision;
pub(crate) mod forced_deletion;
pub(crate) mod pod_control;
pub(crate) mod protection;
pub(crate) mod refusals;
pub(crate) mod storage_objects;
pub(crate) mod storage_tasks;
pub(crate) mod wall_clock;

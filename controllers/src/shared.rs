//! Code that several controllers use: object metadata, pod creation and deletion, revisions, protection finalizers.

pub(crate) mod controller_revision;
pub(crate) mod forced_deletion;
pub(crate) mod meta;
pub(crate) mod pod_control;
pub mod pod_digest;
pub(crate) mod protection;

//! The API server's own background tasks. They write through the pipeline, like any client.

pub(crate) mod admission;
pub(crate) mod api_services;
pub(crate) mod bootstrap;
pub(crate) mod compaction;
pub(crate) mod crd;
pub(crate) mod crd_registry;
pub(crate) mod flow_control;
pub(crate) mod leading;
pub(crate) mod memory_budget;
pub(crate) mod policy_status;
pub(crate) mod quota;
pub(crate) mod revoked_nodes;
pub(crate) mod storage_version_migration;

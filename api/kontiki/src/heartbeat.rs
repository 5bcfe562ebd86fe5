//! Heartbeats: renewals of a node's Lease that the leader may acknowledge from memory (docs/decisions/0089).

/// The query of a PATCH that is a heartbeat.
pub const QUERY: &str = "heartbeat=true";
/// The namespace of the nodes' Leases.
pub const NAMESPACE: &str = "kube-node-lease";

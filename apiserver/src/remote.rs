//! Requests that the API server sends itself: to webhooks, aggregated APIs and node agents.

pub(crate) mod aggregation;
pub(crate) mod conversion;
pub(crate) mod node_usage;
pub(crate) mod service_dialer;

//! One handler for each verb, subresource and non-resource path.

pub(crate) mod aggregated;
pub(crate) mod component_statuses;
pub(crate) mod cost;
pub(crate) mod health;
pub(crate) mod resource_metrics;
pub(crate) mod reviews;
pub(crate) mod subresources;
pub(crate) mod verbs;
pub(crate) mod websocket;

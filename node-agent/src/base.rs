//! What every part of the agent builds on: its settings, its contact with the masters, the checkpoint, metrics and gRPC.

pub(crate) mod api_errors;
pub(crate) mod checkpoint;
pub(crate) mod config;
pub(crate) mod contact;
pub(crate) mod files;
pub(crate) mod grpc;
pub(crate) mod metrics;
pub(crate) mod options;
pub(crate) mod plugin_registration;
pub(crate) mod runtime_handlers;
pub(crate) mod socket;

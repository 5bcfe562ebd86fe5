//! What all handlers of a resource share: the request's context, and the steps of a write.

pub(crate) mod admit;
pub(crate) mod context;
pub(crate) mod convert;
pub(crate) mod field_manager;
pub(crate) mod heartbeat;
mod past;
pub(crate) mod prepare;
pub(crate) mod target;
pub(crate) mod write;

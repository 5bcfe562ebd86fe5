//! Starting a server: its state and background tasks, and its listener.

pub(crate) mod api_server;
pub(crate) mod serve;

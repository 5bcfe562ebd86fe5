//! Mutual TLS over TCP: the real implementation of [`crate::env::Network`].

pub(crate) mod coalescing;
pub(crate) mod http2;
pub(crate) mod listener;
mod stall;
pub(crate) mod tcp;
pub(crate) mod tls;
pub(crate) mod traffic;

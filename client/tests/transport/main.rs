//! Tests of balancer, proxy and source against servers on loopback.
//!
//! The servers are small axum routers behind real TLS. A "killed" server drops its listener and connections; a "frozen"
//! one keeps them open without responding, like a paused process.

#[cfg(test)]
mod balancer;
#[cfg(test)]
mod key_exchange;
#[cfg(test)]
mod master;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod source;

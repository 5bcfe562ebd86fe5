//! WireGuard devices: the [`kernel`]'s, and one in [`userspace`] for kernels that have none. Both take the same [`config`].
//!
//! The protocol and all cryptography are the kernel's or boringtun's. Links, addresses and routes are the caller's business.

pub mod config;
pub mod kernel;
pub mod userspace;

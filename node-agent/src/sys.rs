//! System calls that have no safe wrapper. This is the agent's only `unsafe` code.

pub(crate) mod bpf;
pub(crate) mod clock;
pub(crate) mod poll;

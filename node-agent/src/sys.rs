//! System calls and C interfaces that have no safe wrapper. This is the binary's only `unsafe` code.

mod allocator;
pub(crate) mod bpf;
pub(crate) mod child;
pub(crate) mod clock;
pub(crate) mod loop_device;
pub(crate) mod name_service;
pub(crate) mod packet;
pub(crate) mod poll;

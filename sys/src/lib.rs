//! System calls and C interfaces that have no safe wrapper. Apart from the shim, this is the only `unsafe` code.

mod allocator;
pub mod bpf;
pub mod child;
pub mod clock;
pub mod extents;
pub mod loop_device;
pub mod mapped_file;
pub mod name_service;
pub mod packet;
pub mod poll;
pub mod tcp;

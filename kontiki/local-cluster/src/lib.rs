//! `kontiki up` and `kontiki down`: a cluster on one machine, with a network namespace for each host.

pub mod down;
mod gateway;
mod kill;
pub mod lifecycle;
mod memory;
pub mod network;
pub mod power;
pub mod program;
pub mod saved;
pub mod up;
pub mod volumes;

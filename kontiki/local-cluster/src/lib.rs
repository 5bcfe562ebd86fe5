//! `kontiki up` and `kontiki down`: a cluster on one machine, with a network namespace for each host.

pub mod down;
mod gateway;
mod kill;
mod memory;
pub mod network;
pub mod power;
pub mod up;
pub mod volumes;

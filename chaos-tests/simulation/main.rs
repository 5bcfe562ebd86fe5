//! Deterministic simulation of the store and the control plane: one process, with a simulated network, disk and clock.

// The product's allocator. The crate is linked only if it is named.
use kontiki_allocator as _;

mod blackout;
mod cluster;
mod control_plane;
mod disk;
mod evidence;
mod faults;
mod history;
mod invariants;
mod lease_holder;
mod minority;
mod network;
mod record;
mod rng;
mod rolled_back;
mod run;
mod seeds;
mod sick_members;
mod table;
mod timing;
mod truth;
mod voters;
mod watcher;
mod whole_stack;
mod workload;

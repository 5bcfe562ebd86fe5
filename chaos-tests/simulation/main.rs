//! The store under faults, and the whole control plane on top of it, by seed: one process, simulated network and disk, time that
//! jumps to the next event.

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
mod run;
mod seeds;
mod table;
mod timing;
mod truth;
mod watcher;
mod whole_stack;
mod workload;

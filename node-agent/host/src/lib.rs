//! The machine that an agent runs on: its files, mounts and capacity. Nothing here knows Kubernetes, and all functions block.

pub mod capacity;
pub mod cgroup_limit;
pub mod deleted_files;
pub mod disk_usage;
pub mod files;
pub mod mount_point;
pub mod mountinfo;

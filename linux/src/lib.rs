//! The machine that a master or an agent runs on: its files, mounts, capacity and network addresses.
//!
//! Nothing here knows Kubernetes. Only what uses netlink is asynchronous; all other functions block.

pub mod announce;
pub mod capacity;
pub mod cgroup_limit;
pub mod deleted_files;
pub mod descriptors;
pub mod disk_usage;
pub mod files;
pub mod mount_point;
pub mod mountinfo;
pub mod netlink;
pub mod virtual_address;

//! The commands that an administrator runs against a cluster or a master's directory.

mod any_master;
pub mod backup;
mod cluster;
pub mod doctor;
pub mod image;
pub mod kubeconfig;
pub mod leave;
pub mod local_credentials;
pub mod master;
mod master_dir;
mod memory_budget;
pub mod network;
pub mod node_loss;
mod pod_traffic;
pub mod problems;
pub mod recover;
pub mod restore;
mod restore_namespace;
pub mod revoke;
pub mod rotate;
pub mod snapshot;
pub mod status;
pub mod store_status;
pub mod token;
pub mod upgrade;
pub mod volume;
mod volume_objects;

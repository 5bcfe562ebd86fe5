//! `kontiki server`: creates or joins a cluster, and runs the store, API server, controllers and scheduler as one master.

mod address;
mod admin_routes;
mod announcement;
pub mod api_only;
mod api_vip;
mod args;
mod backups;
mod certificates;
mod checks;
mod cluster_status;
mod compat;
#[doc(hidden)]
pub mod components;
mod crashes;
mod creation;
mod credentials;
pub mod damaged_files;
pub mod diverged;
pub mod envtest;
mod failure_metrics;
mod first_tokens;
mod image_sharing;
pub mod leaving;
mod manifests;
mod notice;
mod probes;
pub mod recovery;
mod rejoin;
mod scheduler_config;
mod server;
mod signer;
mod snapshot_schedule;
mod systemd;
mod tunnels;
mod upgrade;
mod volume_backups;

pub use address::current_address;
pub use api_vip::check as check_api_vip;
pub use args::{BackupArgs, BucketArgs, CLUSTER_CIDR, MasterArgs, SERVICE_CIDR, SavedFlags, ServerArgs};
pub use backups::{BACKUPS_DIR, hold_uploads, origin::origin_row};
pub use certificates::renew_authorities;
pub use checks::{check_access_flags, check_flags};
#[doc(hidden)]
pub use creation::{RangeChoice, choose_ranges};
pub use creation::{check_pool, check_unchanged, describe, ensure_empty, save};
pub use manifests::MANIFESTS_DIR;
pub use rejoin::{Peers, other_apis, other_stores};
pub use scheduler_config::SchedulerConfig;
pub use server::{own_master, run};

//! The node agent: kubelet, container runtime, pod network, service proxy.
//!
//! [`run`] registers a Node, renews its Lease, and runs the pods that are bound to it. [`clean_up`] removes everything
//! that the agent created on the machine. `pod/plan.rs` decides, and [`runtime`] executes.
//!
//! Pods outlive the agent, and the next agent adopts them. A node is Ready only after it has run a container. A missing
//! image or volume is reported in an Event.

mod api_errors;
pub mod cgroup;
mod changes;
mod config;
mod diagnosis;
mod dns;
mod fence;
mod files;
pub mod image;
mod image_gc;
mod lease;
mod load_balancer;
pub mod network;
mod network_policy;
mod node_status;
mod options;
mod pod;
mod pod_tls;
mod protection;
mod run;
pub mod runtime;
mod server;
mod service_proxy;
mod stats;
mod streaming;
mod sys;
mod volumes;

pub use config::{Config, ServerTls};
pub use diagnosis::test_runtime;
pub use options::{
    ImageOptions, NetworkOptions, Options, PodRouting, ProtectionOptions, SecurityOptions, ServiceOptions,
};
pub use run::{RunError, clean_up, run, run_with};
pub use server::ServeError;
pub use service_proxy::{Destinations, observe_services};
pub use sys::name_service::use_builtin_name_services;
pub use volumes::KUBELET_DIR;
pub use volumes::detach_loop_devices;

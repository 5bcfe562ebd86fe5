//! The node agent: the kubelet, which drives the container runtime and the node's network.
//!
//! [`run`] registers a Node, renews its Lease, and runs the pods that are bound to it. [`clean_up`] removes everything
//! that the agent created on the machine. `pod/plan.rs` decides, and [`runtime`] executes.
//!
//! Pods outlive the agent, and the next agent adopts them, from its checkpoint while no master responds. A node is Ready only after it has run a container. A missing
//! image or volume is reported in an Event.

mod api_errors;
mod checkpoint;
mod compat;
mod config;
mod contact;
mod container_logs;
mod devices;
mod diagnosis;
mod eviction;
mod fence;
mod grpc;
mod health;
mod image_gc;
mod image_sharing;
mod lease;
mod metrics;
mod nat;
mod node_status;
mod options;
mod plugin_registration;
mod pod;
mod pod_tls;
mod pod_workers;
mod run;
mod runtime_handlers;
mod server;
mod static_pods;
mod stats;
mod streaming;
mod volumes;

pub use checkpoint::remove_checkpoint;
pub use config::{Config, ServerTls};
pub use container_logs::layout::VAR_LOG;
pub use metrics::{record_api_request, record_certificate};
pub use node_agent_network::cni::remove_names as remove_cni_names;
pub use node_agent_network::dns::process::run as serve_dns;
pub use node_agent_network::network::{self, PodRouting};
pub use node_agent_network::service_proxy::{Destinations, observe_services};
pub use node_agent_runtime::self_test::test_runtime;
pub use node_agent_runtime::{cgroup, image, runtime};
pub use node_agent_sys::name_service::use_builtin_name_services;
pub use node_status::plugins::NETWORK_PLUGIN_NOT_READY;
pub use options::{
    EvictionOptions, EvictionOptions as ProtectionOptions, ImageOptions, LocalMaster, NetworkOptions, Options,
    PodValidator, SecurityOptions, ServiceOptions,
};
pub use run::{RunError, clean_up, run, run_with};
pub use server::ServeError;
pub use volumes::{KUBELET_DIR, detach_loop_devices};

//! The node agent: the kubelet, which drives the container runtime and the node's network.
//!
//! [`run`] registers a Node, renews its Lease, and runs the pods that are bound to it. [`clean_up`] removes everything
//! that the agent created on the machine. `pod/plan.rs` decides, and [`node_agent_runtime`] executes.
//!
//! Pods outlive the agent, and the next agent adopts them, from its checkpoint while no master responds. A node is Ready only after it has run a container. A missing
//! image or volume is reported in an Event.
//!
//! Each module imports only from those below it:
//!
//! | module | job |
//! |---|---|
//! | `run` | starts and stops everything |
//! | `server` | the kubelet's API |
//! | `pod_workers` | one task for each pod, from the API or from a file |
//! | `node` | the Node's status, Lease and health, and eviction |
//! | `devices` | device plugins and DRA drivers |
//! | `volumes` | volumes, their plugins and their backups |
//! | `pod` | the rules for one pod, and its logs |
//! | `base` | settings, contact with the masters, the checkpoint, metrics and gRPC |

mod base;
mod devices;
mod node;
mod pod;
mod pod_workers;
mod run;
mod server;
mod volumes;

pub use base::checkpoint::remove_checkpoint;
pub use base::config::{Config, ServerTls};
pub use base::metrics::{record_api_request, record_certificate};
pub use base::options::{
    EvictionOptions, ImageOptions, LocalMaster, NetworkOptions, Options, PodValidator, SecurityOptions, ServiceOptions,
};
pub use node::image_gc::prune::prune_images;
pub use pod::container_logs::layout::VAR_LOG;
pub use run::{RunError, clean_up, run};
pub use server::ServeError;
pub use server::local::connect_locally;
pub use volumes::{KUBELET_DIR, LocalVolumes, detach_loop_devices};

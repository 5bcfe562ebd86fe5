//! `kontiki agent`: joins a node to a cluster, keeps its certificates current, and runs the node agent.

mod args;
mod certificates;
mod joining;
mod kernel_parameters;
mod known_masters;
mod outage;
mod own_routes;
mod reservation;
mod run;
mod settings;
mod static_pods;
mod systemd;
mod upgrade;

pub use args::AgentArgs;
pub use joining::{check_certificates, masters, own_node};
pub use run::cluster_ranges;
pub use run::{KUBELET_PORT, clean_up, is_accepted, is_revoked, run};

/// A variable that names a file. While that exists, an agent that is ended terminates its pods, as when its machine shuts down.
pub const SHUTDOWN_FILE: &str = "KONTIKI_SHUTDOWN_FILE";

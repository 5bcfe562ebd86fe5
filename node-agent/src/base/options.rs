//! The agent's optional settings. Each is a flag of `kontiki agent`, and its doc comment is the flag's help.

mod cloud;
mod eviction;
mod images;
mod network;
mod security;
mod service;

use clap::{Args, FromArgMatches};

pub(crate) use cloud::CloudOptions;
pub use eviction::{EvictionOptions, LocalMaster};
pub use images::ImageOptions;
pub use network::NetworkOptions;
pub use security::SecurityOptions;
pub use service::ServiceOptions;

/// Takes the JSON of a static pod, and returns it with its defaults, or says what is wrong with it.
pub type PodValidator = fn(&[u8]) -> Result<Vec<u8>, String>;

/// Settings that have a default.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Sysctls beyond the safe set that pods may set; names, or prefixes that end in `*`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Other nodes run on this machine: report only the usage of this agent and its pods, and leave the machine's /var/log alone
    #[arg(long)]
    pub shared_machine: bool,
    /// The key of the node's checkpoint, which holds its pods' Secrets; created if missing [default: beside the checkpoint]
    #[arg(long, value_name = "FILE")]
    pub checkpoint_key: Option<std::path::PathBuf>,
    /// The directory of static pods [default: <dir>/pod-manifests]
    #[arg(long, value_name = "DIR")]
    pub pod_manifest_path: Option<std::path::PathBuf>,
    /// Without it, static pods are taken as they are written.
    #[arg(skip)]
    pub pod_validator: Option<PodValidator>,
    /// Images and registries.
    #[command(flatten)]
    pub images: ImageOptions,
    /// The pod network, DNS and egress.
    #[command(flatten)]
    pub network: NetworkOptions,
    /// Reserved resources, eviction and log rotation.
    #[command(flatten)]
    pub protection: EvictionOptions,
    /// Container isolation.
    #[command(flatten)]
    pub security: SecurityOptions,
    /// Readiness and graceful node shutdown.
    #[command(flatten)]
    pub service: ServiceOptions,
    /// The external cloud provider.
    #[command(flatten)]
    pub(crate) cloud: CloudOptions,
    /// The built-in components that are turned off on this node.
    #[arg(skip)]
    pub disabled: client::built_in::Disabled,
    /// Where a new node keeps what pods see as [`crate::KUBELET_DIR`]; by default in [`crate::Config::dir`].
    #[arg(skip)]
    pub kubelet_dir: Option<std::path::PathBuf>,
    /// The directories with CDI specifications, in place of the usual ones.
    #[arg(skip)]
    pub cdi_dirs: Option<Vec<std::path::PathBuf>>,
    /// The machine's [`crate::VAR_LOG`], which then gets the container logs. Without it, they are in [`crate::Config::log_dir`],
    /// and so are `hostPath` volumes below that path.
    #[arg(skip)]
    pub var_log: Option<std::path::PathBuf>,
    /// The taints that the Node object is created with. A node may not change them afterwards.
    #[arg(skip)]
    pub register_with_taints: Vec<k8s_openapi::api::core::v1::Taint>,
    /// Verifies the client certificates of the kubelet API in place of [`crate::ServerTls::client_ca`], for an owner that rotates CAs
    /// or revokes certificates.
    #[arg(skip)]
    pub client_verifier: Option<std::sync::Arc<dyn rustls::server::danger::ClientCertVerifier>>,
}

impl Options {
    /// The rules of NetworkPolicies are tied to the links of the built-in pod network.
    pub(crate) fn enforces_policies(&self) -> bool {
        use client::built_in::Component;
        !self.disabled.contains(Component::NetworkPolicy) && !self.disabled.contains(Component::PodNetwork)
    }
}

impl Default for Options {
    /// The values of an agent that is given no flag.
    fn default() -> Self {
        let matches = Self::augment_args(clap::Command::new("agent")).get_matches_from(["agent"]);
        Self::from_arg_matches(&matches).expect("every option has a valid default")
    }
}

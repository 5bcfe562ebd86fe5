//! The flags of `kontiki up`.

use std::path::PathBuf;

use clap::Args;
use kontiki_access::cluster::FolderArgs;
use kontiki_master::SchedulerConfig;

use crate::memory::Limit;

/// Flags of `kontiki up`.
#[derive(Args, Clone, Debug)]
pub struct UpArgs {
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
    /// The number of masters [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) masters: Option<u8>,
    /// The number of workers; 0 starts only the control plane [default: 2, or 0 with --machines]
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) workers: Option<u8>,
    /// Start this many hosts that are master and node at once, with the defaults of `kontiki install`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    #[arg(conflicts_with_all = ["masters", "single"])]
    pub(crate) machines: Option<u8>,
    /// Deal the masters to these zones in turn, and likewise the workers, such as a,b,c; only for a new cluster
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = kontiki_host::flags::zone)]
    pub(crate) zones: Vec<String>,
    /// The memory of each host, with its pods, such as 2GiB. Remembered until --memory=none
    #[arg(long, value_name = "SIZE", value_parser = Limit::parse)]
    pub(crate) memory: Option<Limit>,
    /// One master that also runs pods
    #[arg(long, conflicts_with_all = ["masters", "workers"])]
    pub(crate) single: bool,
    /// Give hosts, pods and Services IPv6 addresses too; only for a new cluster
    #[arg(long)]
    pub(crate) dual_stack: bool,
    /// Start from this backup or snapshot
    #[arg(long, requires = "keys_from")]
    pub(crate) restore: Option<PathBuf>,
    /// With --restore: a backup's recovery key, or a master directory of the saved cluster
    #[arg(long, requires = "restore")]
    pub(crate) keys_from: Option<PathBuf>,
    /// With --restore: the saved cluster is gone for good, so take its backups, and run its CronJobs
    #[arg(long, requires = "restore")]
    pub(crate) take_over: bool,
    /// With --restore: delete the Nodes of other machines, and restore the volumes from the masters' --backup-to
    #[arg(long, requires = "restore")]
    pub(crate) replace_nodes: bool,
    /// Enable or disable API versions, as with kube-apiserver: api/beta=true, batch/v1/cronjobs=false
    #[arg(long, value_name = "API=BOOL", value_delimiter = ',')]
    pub(crate) runtime_config: Vec<String>,
    /// A KubeSchedulerConfiguration for every master. Kept until another is given; an empty name clears it
    #[arg(long, value_name = "FILE", value_parser = SchedulerConfig::read)]
    pub(crate) scheduler_config: Option<SchedulerConfig>,
    /// Addresses for Services of type LoadBalancer; `auto` takes some of the hosts' network, `none` uses the nodes' own. Remembered
    #[arg(long, value_name = "RANGE,...")]
    pub(crate) load_balancer_pool: Option<String>,
    /// Turn off built-in components: load-balancer, ingress, gateway, network-policy, local-storage, helm, coredns, pod-network, service-proxy. Remembered until --disable=
    #[arg(long, value_name = "NAME,...")]
    pub(crate) disable: Vec<client::built_in::Disabled>,
    /// A flag for every `kontiki agent`; repeatable. Remembered until others are given; an empty one clears them
    #[arg(long = "agent-arg", value_name = "--FLAG=VALUE", allow_hyphen_values = true)]
    pub(crate) agent_args: Vec<String>,
    /// A flag for every `kontiki server`, such as --audit-policy-file; repeatable. Remembered as --agent-arg is
    #[arg(long = "server-arg", value_name = "--FLAG=VALUE", allow_hyphen_values = true)]
    pub(crate) server_args: Vec<String>,
    /// Keep the hosts off other networks, and leave this machine's firewall alone. Remembered until --offline=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(env = "KONTIKI_OFFLINE", value_parser = clap::builder::BoolishValueParser::new())]
    pub(crate) offline: Option<bool>,
    /// The port of a registry on this machine's loopback, which nodes then reach as localhost; 0 for none. Remembered [default: 5001]
    #[arg(long, value_name = "PORT")]
    pub(crate) registry: Option<u16>,
    /// Publish an Ingress, LoadBalancer or node port on localhost, such as 8080:80. Remembered until --publish=
    #[arg(short, long, value_name = "[ADDRESS:]LOCAL:PORT", value_delimiter = ',')]
    pub(crate) publish: Vec<String>,
    /// With json, one document describes the cluster, and all else goes to standard error
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: kontiki_access::output::Output,
    /// Run the hosts' DNS relay; `kontiki up` starts it
    #[arg(long, hide = true)]
    pub(crate) run_gateway: bool,
}

impl UpArgs {
    /// The numbers of masters and of other hosts in a new cluster.
    pub(super) fn hosts(&self) -> (u8, u8) {
        match self.machines {
            Some(machines) => (machines, self.workers.unwrap_or(0)),
            None if self.single => (1, 0),
            None => (self.masters.unwrap_or(3), self.workers.unwrap_or(2)),
        }
    }
}

//! The flags of `kontiki server`.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, anyhow, ensure};
use apimachinery::names;
use clap::{ArgAction, Args};
use client::built_in::Disabled;
use kontiki_api::node_loss::MISSED_AFTER;
use kontiki_host::{
    clock_offset,
    flags::{self, API_PORT, with_port},
};
use kontiki_pki::identity::Ports;

pub(crate) use self::alerts::AlertArgs;
pub(crate) use self::auth_and_audit::{AuditArgs, AuthenticationArgs};
pub use self::backups::{BackupArgs, BucketArgs, SavedFlags};
pub(crate) use self::node_ports::NodePortArgs;
pub(crate) use self::webhooks::ReviewWebhookArgs;
use crate::{scheduler_config::SchedulerConfig, snapshot_schedule::Schedule};

mod acme;
mod alerts;
mod auth_and_audit;
mod backups;
mod memory;
mod node_ports;
mod webhooks;

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// The default of `--service-cidr`.
pub const SERVICE_CIDR: &str = "10.96.0.0/16";
/// The default of `--cluster-cidr`.
pub const CLUSTER_CIDR: &str = "10.244.0.0/16";
pub(crate) const CLUSTER_DOMAIN: &str = "cluster.local";

/// More often, backups would keep the disk busy.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Flags of `kontiki server`.
#[derive(Args, Clone, Debug)]
#[command(mut_args = flags::with_variable)]
pub struct ServerArgs {
    // It must stay the first field.
    #[command(flatten)]
    pub(crate) given: kontiki_upgrade::settings::flags::Given,
    /// The configuration file, whose keys are these flags [default: /etc/kontiki/config.yaml, if it exists]
    #[arg(long, value_name = "FILE", env = flags::CONFIG_VARIABLE)]
    pub config: Option<PathBuf>,
    /// The directory for this master's data, keys and certificates
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    pub dir: PathBuf,
    /// Create a cluster, unless the directory holds a master already
    #[arg(long, conflicts_with = "join")]
    pub init: bool,
    /// Join the cluster of this master, https://<address>:6443
    #[arg(long, requires = "token", env = "KONTIKI_JOIN")]
    pub join: Option<String>,
    /// The join token, or @FILE to read it from a file
    #[arg(long, env = "KONTIKI_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// Only vote: join as a master that serves no client, runs no pods, and gets none of the cluster's keys
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = false, hide_default_value = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub tie_breaker: bool,
    /// This master's name, address and ports.
    #[command(flatten)]
    pub master: MasterArgs,
    /// The machines that may fail together with this one, such as a room; it spreads the masters' votes, and labels the Node
    #[arg(long, value_name = "NAME", value_parser = flags::zone)]
    pub zone: Option<String>,
    /// A further DNS name or IP address for the API's certificate, such as that of a load balancer; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = tls_san)]
    pub tls_san: Vec<String>,
    /// The address that leads to this master from outside, behind 1:1 NAT; nodes and clients there use it
    #[arg(long, value_name = "ADDRESS", value_parser = flags::external_address)]
    pub external_address: Option<IpAddr>,
    /// A free address on the masters' link, which the leader holds for the API; shared by all masters
    #[arg(long, value_name = "ADDRESS")]
    pub api_vip: Option<IpAddr>,
    /// How long a stopping master keeps serving while /readyz fails, so that a load balancer can drop it
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = shutdown_delay)]
    pub shutdown_delay_duration: Duration,
    /// Another master's name and new address, if all masters have moved; repeatable
    #[arg(long = "peer", value_name = "NAME=ADDRESS", value_delimiter = ',', value_parser = peer)]
    pub(crate) peers: Vec<(String, SocketAddr)>,
    /// Backups.
    #[command(flatten)]
    pub backup: BackupArgs,
    #[command(flatten)]
    pub(crate) snapshots: SnapshotArgs,
    /// The range of Service addresses, or an IPv4 and an IPv6 range; only a second range can be added after --init [default: 10.96.0.0/16, or a free range if this machine uses that]
    #[arg(long)]
    pub(crate) service_cidr: Option<String>,
    /// The range from which nodes get their pod CIDRs, or an IPv4 and an IPv6 range; as --service-cidr [default: 10.244.0.0/16, or a free range]
    #[arg(long)]
    pub(crate) cluster_cidr: Option<String>,
    /// The cluster's DNS domain; used only with --init
    #[arg(long, default_value = CLUSTER_DOMAIN)]
    pub(crate) cluster_domain: String,
    #[command(flatten)]
    pub(crate) node_ports: NodePortArgs,
    /// Free addresses in the nodes' subnet for Services of type LoadBalancer, as FIRST-LAST or CIDR; shared by all masters
    #[arg(long, value_name = "RANGE,...")]
    pub load_balancer_pool: Vec<controllers::load_balancer::Pool>,
    /// Turn off built-in components: load-balancer, ingress, gateway, network-policy, local-storage, helm, coredns, pod-network, service-proxy; shared by the cluster
    #[arg(long, value_name = "NAME,...")]
    pub disable: Vec<Disabled>,
    #[command(flatten)]
    pub(crate) k3s: kontiki_access::k3s_switches::K3sSwitches,
    /// The image that runs Helm for a HelmChart without a jobImage; shared by all masters
    #[arg(long, value_name = "IMAGE", default_value = controllers::helm::DEFAULT_IMAGE)]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) helm_job_image: String,
    /// The namespaces whose HelmCharts run as cluster-admin, or * for all; whoever can edit one gets that role; shared by all masters
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', default_value = "kube-system")]
    pub(crate) helm_admin_namespaces: Vec<String>,
    /// Enable or disable API versions, as with kube-apiserver: api/beta=true, batch/v1/cronjobs=false
    #[arg(long, value_name = "API=BOOL", value_delimiter = ',', env = "KONTIKI_RUNTIME_CONFIG")]
    pub(crate) runtime_config: Vec<String>,
    /// Turn on admission plugins, as with kube-apiserver: DenyServiceExternalIPs; shared by all masters
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) enable_admission_plugins: Vec<String>,
    /// A KubeSchedulerConfiguration with the scheduler's profiles; shared by all masters
    #[arg(long, value_name = "FILE", env = "KONTIKI_SCHEDULER_CONFIG", value_parser = SchedulerConfig::read)]
    pub(crate) scheduler_config: Option<SchedulerConfig>,
    /// Evict replicas that share a node when another node can take them, within their disruption budgets; shared by all masters
    #[arg(long)]
    pub(crate) rebalance_replicas: bool,
    /// How long a pod without a toleration of its own stays on a node that is not ready; shared by all masters
    #[arg(long, value_name = "SECONDS", default_value_t = apiserver::Config::UNREACHABLE_TOLERATION_SECONDS)]
    #[arg(value_parser = clap::value_parser!(i64).range(0..), allow_negative_numbers = true)]
    pub(crate) default_not_ready_toleration_seconds: i64,
    /// How long a pod without a toleration of its own stays on a node that is unreachable; shared by all masters
    #[arg(long, value_name = "SECONDS", default_value_t = apiserver::Config::UNREACHABLE_TOLERATION_SECONDS)]
    #[arg(value_parser = clap::value_parser!(i64).range(0..), allow_negative_numbers = true)]
    pub(crate) default_unreachable_toleration_seconds: i64,
    /// How long a node must be silent before it counts as lost [default: 10s if the other nodes miss it too, 55s if they still reach it, 50s if none probes it]; shared by all masters
    #[arg(long, value_name = "DURATION", value_parser = grace_period)]
    pub(crate) node_monitor_grace_period: Option<Duration>,
    /// How many terminated pods are kept before the oldest are deleted; 0 keeps all
    #[arg(long, value_name = "COUNT", env = "KONTIKI_TERMINATED_POD_GC_THRESHOLD")]
    #[arg(default_value_t = controllers::pod_gc::terminated::DEFAULT_THRESHOLD, allow_negative_numbers = true)]
    pub(crate) terminated_pod_gc_threshold: i32,
    #[command(flatten)]
    memory: memory::MemoryArgs,
    /// The maximum size of the in-memory store, including old versions
    #[arg(long, value_name = "BYTES", env = "KONTIKI_QUOTA_BACKEND_BYTES", value_parser = clap::value_parser!(u64).range(16 << 20..))]
    #[arg(default_value_t = store::Limits::default().quota_bytes)]
    pub(crate) quota_backend_bytes: u64,
    /// How long old revisions are kept before compaction; at most 500,000 are kept
    #[arg(long, value_name = "DURATION", env = "KONTIKI_AUTO_COMPACTION_RETENTION", default_value = "5m", value_parser = flags::duration)]
    pub(crate) auto_compaction_retention: Duration,
    #[command(flatten)]
    pub(crate) follower: kontiki_upgrade::follower::FollowerArgs,
    /// For fault tests: a file with this process's clock offset in milliseconds
    #[arg(long, value_name = "FILE", env = clock_offset::VARIABLE, hide = true)]
    pub(crate) clock_ahead: Option<PathBuf>,
    /// The longest lifetime of a certificate for a CertificateSigningRequest
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = flags::long_duration)]
    pub(crate) cluster_signing_duration: Duration,
    #[command(flatten)]
    pub(crate) acme: acme::AcmeArgs,
    #[command(flatten)]
    pub(crate) alerts: AlertArgs,
    /// Finds the broken objects. Without it, they are not reported.
    #[arg(skip)]
    pub analysis: Option<kontiki_problems::list::Analysis>,
    #[command(flatten)]
    pub(crate) authentication: AuthenticationArgs,
    #[command(flatten)]
    pub(crate) webhooks: ReviewWebhookArgs,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}

impl ServerArgs {
    /// The built-in components that are turned off, by any flag.
    pub fn disabled(&self) -> Disabled {
        self.k3s.with(&self.disable)
    }

    /// The DNS names and IP addresses that the API's certificate has beyond the usual ones.
    pub fn extra_names(&self) -> Vec<String> {
        let addresses = self.api_vip.iter().chain(&self.external_address).map(IpAddr::to_string);
        self.tls_san.iter().cloned().chain(addresses).collect()
    }
}

/// A master's name, address and ports; stored when it is created.
#[derive(Args, Clone, Debug)]
pub struct MasterArgs {
    /// This master's name; defaults to the host name
    #[arg(long, env = "KONTIKI_NAME")]
    pub name: Option<String>,
    /// The address where others reach this master
    #[arg(long, env = "KONTIKI_ADVERTISE_ADDRESS")]
    pub advertise_address: Option<IpAddr>,
    /// Port of the Kubernetes API
    #[arg(long, default_value_t = API_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub api_port: u16,
    /// Port of the etcd API
    #[arg(long, default_value_t = CLIENT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub client_port: u16,
    /// Port for Raft traffic between masters
    #[arg(long, default_value_t = PEER_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub peer_port: u16,
}

impl MasterArgs {
    /// The ports of a master that is created with these flags.
    pub fn ports(&self) -> Ports {
        Ports { api: self.api_port, client: self.client_port, peer: self.peer_port }
    }
}

impl Default for MasterArgs {
    fn default() -> Self {
        Self { name: None, advertise_address: None, api_port: API_PORT, client_port: CLIENT_PORT, peer_port: PEER_PORT }
    }
}

/// Scheduled snapshots.
#[derive(Args, Clone, Debug)]
pub(crate) struct SnapshotArgs {
    /// Besides the backups, save a plain snapshot without keys at this interval, such as 6h or 30m
    #[arg(long, env = "KONTIKI_SNAPSHOT_EVERY")]
    pub(crate) snapshot_every: Option<String>,
    /// The directory for scheduled snapshots; defaults to <dir>/snapshots
    #[arg(long, env = "KONTIKI_SNAPSHOT_DIR", requires = "snapshot_every")]
    pub(crate) snapshot_dir: Option<PathBuf>,
    /// How many scheduled snapshots to keep
    #[arg(long, env = "KONTIKI_SNAPSHOT_KEEP", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) snapshot_keep: u32,
}

impl SnapshotArgs {
    /// What the flags ask for, if anything.
    pub(crate) fn schedule(&self, dir: &Path) -> Result<Option<Schedule>> {
        let Some(every) = &self.snapshot_every else { return Ok(None) };
        let every = apimachinery::duration::parse(every).map_err(|why| anyhow!("--snapshot-every: {why}"))?;
        ensure!(every >= INTERVAL_MIN, "--snapshot-every must be at least {} s", INTERVAL_MIN.as_secs());
        let dir = self.snapshot_dir.clone().unwrap_or_else(|| dir.join("snapshots"));
        Ok(Some(Schedule { every, keep: self.snapshot_keep as usize, dir }))
    }
}

fn peer(text: &str) -> Result<(String, SocketAddr), String> {
    let (name, address) = text.split_once('=').ok_or("write it like m2=10.0.0.2")?;
    Ok((name.to_owned(), with_port(address, PEER_PORT)?))
}

/// The grace period of nodes. Their agents renew a Lease every 3 s, and report no shorter silence of a peer.
fn grace_period(text: &str) -> Result<Duration> {
    let period = apimachinery::duration::parse(text).map_err(anyhow::Error::msg)?;
    let allowed = MISSED_AFTER..=Duration::from_secs(3600);
    ensure!(allowed.contains(&period), "it must be between 10s and 1h");
    Ok(period)
}

/// Kontiki's own clients need a second for their probes. systemd waits 30 minutes for a whole shutdown.
fn shutdown_delay(text: &str) -> Result<Duration> {
    let delay = apimachinery::duration::parse(text).map_err(anyhow::Error::msg)?;
    let allowed = Duration::from_secs(1)..=Duration::from_secs(600);
    ensure!(allowed.contains(&delay), "it must be between 1s and 10m");
    Ok(delay)
}

/// An IP address or a DNS name, in canonical form.
fn tls_san(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let is_numeric = name.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    if is_numeric || !names::dns1123_subdomain(name.trim_prefix("*.")).is_empty() {
        return Err("write a DNS name or an IP address, without scheme or port".to_owned());
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_a_duration_of_some_length() {
        let args = |every: Option<&str>| SnapshotArgs {
            snapshot_every: every.map(str::to_owned),
            snapshot_dir: None,
            snapshot_keep: 3,
        };
        let dir = Path::new("/master");
        assert!(args(None).schedule(dir).unwrap().is_none());
        let schedule = args(Some("1h 30m")).schedule(dir).unwrap().unwrap();
        assert_eq!((schedule.every, schedule.keep), (Duration::from_secs(5400), 3));
        assert_eq!(schedule.dir, Path::new("/master/snapshots"));
        for bad in ["soon", "-1h", "1s", ""] {
            assert!(args(Some(bad)).schedule(dir).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_grace_period_is_no_shorter_than_the_agents_can_serve() {
        assert_eq!(grace_period("50s").unwrap(), Duration::from_secs(50));
        assert!(["9s", "0", "2h", "40", "soon"].iter().all(|text| grace_period(text).is_err()));
    }

    #[test]
    fn a_shutdown_delay_leaves_time_for_the_probes_of_clients() {
        assert_eq!(shutdown_delay("1m30s").unwrap(), Duration::from_secs(90));
        assert!(["0s", "500ms", "11m", "10", "-5s"].iter().all(|text| shutdown_delay(text).is_err()));
    }

    #[test]
    fn an_address_may_name_its_port() {
        assert_eq!(peer("m2=10.0.0.2").unwrap(), ("m2".to_owned(), "10.0.0.2:2380".parse().unwrap()));
        assert_eq!(peer("m2=[fd00::2]:9").unwrap().1, "[fd00::2]:9".parse().unwrap());
        assert!(["10.0.0.2", "m2=m2.example", "m2="].iter().all(|text| peer(text).is_err()));
    }

    #[test]
    fn certificate_names_are_checked() {
        assert_eq!(tls_san("API.Example.com.").unwrap(), "api.example.com");
        assert_eq!(tls_san("FD00:0::1").unwrap(), "fd00::1");
        assert!(tls_san("*.example.com").is_ok());
        assert!(["", "https://a", "a:6443", "10.0.0.256", "a.*.b"].iter().all(|text| tls_san(text).is_err()));
    }
}

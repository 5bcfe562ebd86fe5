//! The command line: flags and dispatch. This is the only module that prints.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use anyhow::Result;
use clap::{Args, Parser, Subcommand};
use client::built_in::Disabled;

use crate::{
    agent, clock_offset,
    commands::{
        credential, doctor, image, ingress_proxy, kubeconfig, leave, proxy, recover, revoke, rotate, snapshot, status,
        store_status, token,
    },
    scheduler_config::SchedulerConfig,
    server, up,
};

mod access;
mod chaos;
pub(crate) mod config;
mod credentials;
mod inspect;
mod install;
mod manual;
mod store;
mod teams;
mod values;

const API_PORT: u16 = 6443;
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
pub(crate) const SERVICE_CIDR: &str = "10.96.0.0/16";
pub(crate) const CLUSTER_CIDR: &str = "10.244.0.0/16";
pub(crate) const CLUSTER_DOMAIN: &str = "cluster.local";

pub(crate) use access::{CredentialArgs, KubeconfigArgs, Output, StatusArgs};
pub(crate) use chaos::{ChaosArgs, ChaosCommand, RunArgs, VictimArgs};
pub(crate) use credentials::{
    RetireArgs, RevokeArgs, RevokeCommand, RotateArgs, RotateCommand, TokenArgs, TokenCommand,
};
pub(crate) use inspect::{Format, HistoryArgs, ObjectArgs, UiArgs};
pub(crate) use install::{InstallArgs, UninstallArgs};
pub(crate) use store::{BackupArgs, RecoverArgs, RestoreArgs, SaveArgs, SnapshotCommand, TargetArgs};

/// Kubernetes with high availability built in.
#[derive(Parser)]
#[command(name = "kontiki", version, propagate_version = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster on this machine, with a network namespace for each host
    Up(up::UpArgs),
    /// Stop the local cluster and remove everything it created
    Down(FolderArgs),
    /// Show masters, nodes and pods, their versions, and whether a master can be restarted
    Status(StatusArgs),
    /// Open the dashboard in a browser, with your kubeconfig and rights
    Ui(UiArgs),
    /// Explain why an object is not healthy, down to the cause to fix
    Why(ObjectArgs),
    /// Show each retained revision of an object as a diff, also after its deletion
    History(HistoryArgs),
    /// Make this machine a master or a node: check it, join it, and start its services
    Install(InstallArgs),
    /// Stop this machine's services and remove its pods; data stays unless purged
    Uninstall(UninstallArgs),
    /// Check this machine or a cluster, and name the fix for each problem
    Doctor(doctor::DoctorArgs),
    /// Run a master: the store, the API server, controllers and scheduler
    Server(Box<ServerArgs>),
    /// Run a node agent
    Agent(Box<AgentArgs>),
    /// Import and list the images of a node, or of all nodes of a local cluster
    Image(image::ImageArgs),
    /// Create, list and delete the tokens that let machines join
    Token(TokenArgs),
    /// Print a kubeconfig with a new client certificate; run it on a master
    Kubeconfig(KubeconfigArgs),
    /// Revoke certificates on every master; run it on a master
    Revoke(RevokeArgs),
    /// Replace a key of the running cluster; run it on a master
    Rotate(RotateArgs),
    /// Save, verify and restore snapshots of the store
    Snapshot(store::SnapshotArgs),
    /// Inspect the store
    Store(store::StoreArgs),
    /// Form a new cluster from one surviving master after permanent quorum loss
    Recover(RecoverArgs),
    /// Inject faults into the local cluster and check its guarantees
    Chaos(ChaosArgs),
    /// Add simulated nodes to any cluster, to try it at a large size, or remove them
    Simulate(crate::simulate::SimulateArgs),
    /// Remove this master from its cluster and stop it
    Leave {
        /// The master's directory
        #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
        dir: PathBuf,
    },
    /// Extend the cluster's CA certificates by ten years; run it on a master
    RenewAuthorities {
        /// The master's directory
        #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
        dir: PathBuf,
    },
    /// Run the local proxy that forwards kubectl to a healthy master
    Proxy(ProxyArgs),
    /// Print the client certificate for kubectl, and start the proxy if it is not running
    Credential(CredentialArgs),
    /// Print the completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Run the proxy for Ingresses and Gateways, as its pods do
    #[command(hide = true)]
    IngressProxy(ingress_proxy::IngressProxyArgs),
    /// Write the man pages, for packaging
    #[command(hide = true)]
    ManPages {
        /// The directory for the pages
        dir: PathBuf,
    },
}

/// The cluster directory.
#[derive(Args, Clone, Debug)]
pub(crate) struct FolderArgs {
    /// The cluster directory
    #[arg(long, default_value = ".kontiki", env = "KONTIKI_DIR")]
    pub(crate) dir: PathBuf,
}

/// Flags of `kontiki server`.
#[derive(Args, Clone, Debug)]
#[command(mut_args = config::with_variable)]
pub(crate) struct ServerArgs {
    /// The configuration file, whose keys are these flags [default: /etc/kontiki/config.yaml, if it exists]
    #[arg(long, value_name = "FILE", env = config::VARIABLE)]
    pub(crate) config: Option<PathBuf>,
    /// The directory for this master's data, keys and certificates
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    pub(crate) dir: PathBuf,
    /// Create a cluster, unless the directory holds a master already
    #[arg(long, conflicts_with = "join")]
    pub(crate) init: bool,
    /// Join the cluster of this master, https://<address>:6443
    #[arg(long, requires = "token", env = "KONTIKI_JOIN")]
    pub(crate) join: Option<String>,
    /// The join token, or @FILE to read it from a file
    #[arg(long, env = "KONTIKI_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    #[command(flatten)]
    pub(crate) master: MasterArgs,
    /// A further DNS name or IP address for the API's certificate, such as that of a load balancer; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = values::tls_san)]
    pub(crate) tls_san: Vec<String>,
    /// A free address on the masters' link, which the leader holds for the API; give every master the same
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) api_vip: Option<IpAddr>,
    /// Another master's name and new address, if all masters have moved; repeatable
    #[arg(long = "peer", value_name = "NAME=ADDRESS", value_delimiter = ',', value_parser = peer)]
    pub(crate) peers: Vec<(String, SocketAddr)>,
    #[command(flatten)]
    pub(crate) backups: BackupArgs,
    /// The range of Service addresses, or an IPv4 and an IPv6 range; only a second range can be added after --init
    #[arg(long, default_value = SERVICE_CIDR)]
    pub(crate) service_cidr: String,
    /// The range from which nodes get their pod CIDRs, or an IPv4 and an IPv6 range; as --service-cidr
    #[arg(long, default_value = CLUSTER_CIDR)]
    pub(crate) cluster_cidr: String,
    /// The cluster's DNS domain; used only with --init
    #[arg(long, default_value = CLUSTER_DOMAIN)]
    pub(crate) cluster_domain: String,
    /// Free addresses in the nodes' subnet for Services of type LoadBalancer, as FIRST-LAST or CIDR; give every master the same
    #[arg(long, value_name = "RANGE,...")]
    pub(crate) load_balancer_pool: Vec<controllers::load_balancer::Pool>,
    /// Turn off built-in components: load-balancer, ingress, gateway, network-policy, local-storage; give every machine the same
    #[arg(long, value_name = "NAME,...")]
    pub(crate) disable: Vec<Disabled>,
    /// Enable or disable API versions, as with kube-apiserver: api/beta=true, batch/v1/cronjobs=false
    #[arg(long, value_name = "API=BOOL", value_delimiter = ',', env = "KONTIKI_RUNTIME_CONFIG")]
    pub(crate) runtime_config: Vec<String>,
    /// A KubeSchedulerConfiguration with the scheduler's profiles; give every master the same
    #[arg(long, value_name = "FILE", env = "KONTIKI_SCHEDULER_CONFIG", value_parser = SchedulerConfig::read)]
    pub(crate) scheduler_config: Option<SchedulerConfig>,
    /// How many terminated pods are kept before the oldest are deleted; 0 keeps all
    #[arg(long, value_name = "COUNT", env = "KONTIKI_TERMINATED_POD_GC_THRESHOLD")]
    #[arg(default_value_t = controllers::pod_gc::terminated::DEFAULT_THRESHOLD, allow_negative_numbers = true)]
    pub(crate) terminated_pod_gc_threshold: i32,
    /// The maximum size of the in-memory store, including old versions
    #[arg(long, value_name = "BYTES", env = "KONTIKI_QUOTA_BACKEND_BYTES", value_parser = clap::value_parser!(u64).range(16 << 20..))]
    #[arg(default_value_t = ::store::Limits::default().quota_bytes)]
    pub(crate) quota_backend_bytes: u64,
    /// How long old revisions are kept before compaction; at most 500,000 are kept
    #[arg(long, value_name = "DURATION", env = "KONTIKI_AUTO_COMPACTION_RETENTION", default_value = "5m", value_parser = chaos::duration)]
    pub(crate) auto_compaction_retention: Duration,
    /// For fault tests: a file with this process's clock offset in milliseconds
    #[arg(long, value_name = "FILE", env = clock_offset::VARIABLE, hide = true)]
    pub(crate) clock_ahead: Option<PathBuf>,
    /// The longest lifetime of a certificate for a CertificateSigningRequest
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = access::duration)]
    pub(crate) cluster_signing_duration: Duration,
    #[command(flatten)]
    pub(crate) authentication: teams::AuthenticationArgs,
    #[command(flatten)]
    pub(crate) audit: teams::AuditArgs,
}

impl ServerArgs {
    /// The DNS names and IP addresses that the API's certificate has beyond the usual ones.
    pub(crate) fn extra_names(&self) -> Vec<String> {
        self.tls_san.iter().cloned().chain(self.api_vip.map(|address| address.to_string())).collect()
    }
}

/// A master's name, address and ports; stored when it is created.
#[derive(Args, Clone, Debug)]
pub(crate) struct MasterArgs {
    /// This master's name; defaults to the host name
    #[arg(long, env = "KONTIKI_NAME")]
    pub(crate) name: Option<String>,
    /// The address where others reach this master
    #[arg(long, env = "KONTIKI_ADVERTISE_ADDRESS")]
    pub(crate) advertise_address: Option<IpAddr>,
    /// Port of the Kubernetes API
    #[arg(long, default_value_t = API_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) api_port: u16,
    /// Port of the etcd API
    #[arg(long, default_value_t = CLIENT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) client_port: u16,
    /// Port for Raft traffic between masters
    #[arg(long, default_value_t = PEER_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) peer_port: u16,
}

impl Default for MasterArgs {
    fn default() -> Self {
        Self { name: None, advertise_address: None, api_port: API_PORT, client_port: CLIENT_PORT, peer_port: PEER_PORT }
    }
}

/// Flags of `kontiki agent`.
#[derive(Args, Clone, Debug)]
#[command(mut_args = config::with_variable)]
pub(crate) struct AgentArgs {
    /// The configuration file, whose keys are these flags [default: /etc/kontiki/config.yaml, if it exists]
    #[arg(long, value_name = "FILE", env = config::VARIABLE)]
    pub(crate) config: Option<PathBuf>,
    /// The directory for this node's certificates, images, volumes and logs
    #[arg(long, default_value = crate::agent::DEFAULT_DIR, env = "KONTIKI_AGENT_DIR")]
    pub(crate) dir: PathBuf,
    /// Join the cluster of this master, https://<address>:6443
    #[arg(long, requires = "token", env = "KONTIKI_JOIN")]
    pub(crate) join: Option<String>,
    /// The join token, or @FILE to read it from a file
    #[arg(long, env = "KONTIKI_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// The directory of a master on this machine: join its cluster without a token, with its name and address
    #[arg(long, value_name = "DIR")]
    pub(crate) server_dir: Option<PathBuf>,
    /// The node's name; defaults to the host name
    #[arg(long, env = "KONTIKI_NAME")]
    pub(crate) name: Option<String>,
    /// The node's address, and optionally one of the other IP family; a new one at a later start moves the node
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', env = "KONTIKI_NODE_ADDRESS")]
    pub(crate) node_address: Vec<IpAddr>,
    /// A label of the Node, set at every start; repeatable
    #[arg(long = "node-label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = values::label)]
    pub(crate) node_labels: Vec<(String, String)>,
    /// A taint of the Node, set when it registers; repeatable
    #[arg(long = "node-taint", value_name = "KEY[=VALUE]:EFFECT", value_delimiter = ',', value_parser = values::taint)]
    pub(crate) node_taints: Vec<k8s_openapi::api::core::v1::Taint>,
    /// The maximum number of pods on this node, at most 250
    #[arg(long, value_name = "N", default_value_t = 110, value_parser = clap::value_parser!(u32).range(1..=250))]
    pub(crate) max_pods: u32,
    /// The masters' new addresses, if all of them have moved; remembered for later starts
    #[arg(long = "master", value_name = "ADDRESS", value_delimiter = ',', value_parser = api_address)]
    pub(crate) masters: Vec<SocketAddr>,
    /// The directory of image archives to import; defaults to <dir>/images
    #[arg(long)]
    pub(crate) images: Option<PathBuf>,
    /// The parent cgroup of this node's pods
    #[arg(long, default_value = "kontiki")]
    pub(crate) cgroup_root: String,
    /// Turn off built-in components: load-balancer, ingress, gateway, network-policy, local-storage; give every machine the same
    #[arg(long, value_name = "NAME,...")]
    pub(crate) disable: Vec<Disabled>,
    #[command(flatten)]
    pub(crate) options: node_agent::Options,
    /// For fault tests: a file with this process's clock offset in milliseconds
    #[arg(long, value_name = "FILE", env = clock_offset::VARIABLE, hide = true)]
    pub(crate) clock_ahead: Option<PathBuf>,
}

/// Flags of `kontiki proxy`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ProxyArgs {
    #[command(flatten)]
    pub(crate) source: CredentialArgs,
    /// Exit after this many minutes without a connection; 0 means never
    #[arg(long, default_value_t = 10)]
    pub(crate) idle_minutes: u32,
}

fn peer(text: &str) -> Result<(String, SocketAddr), String> {
    let (name, address) = text.split_once('=').ok_or("write it like m2=10.0.0.2")?;
    Ok((name.to_owned(), with_port(address, PEER_PORT)?))
}

fn api_address(text: &str) -> Result<SocketAddr, String> {
    with_port(text, API_PORT)
}

/// An address, with this port where it names none.
fn with_port(text: &str, port: u16) -> Result<SocketAddr, String> {
    let alone = text.parse::<IpAddr>().map(|address| SocketAddr::new(address, port));
    alone.or_else(|_| text.parse()).map_err(|_| format!("{text} is not an address"))
}

/// Runs the command line; returns the process's exit code.
pub fn main() -> ExitCode {
    node_agent::use_builtin_name_services();
    let cli = match config::complete(std::env::args_os().collect()) {
        Ok(line) => Cli::parse_from(line),
        Err(error) => {
            say_error(&error);
            return ExitCode::from(2);
        }
    };
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    match run(cli.command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say_error(&error);
            // As clap's own refusals.
            if error.is::<crate::chaos::Usage>() { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

/// Does it; false when it was done and showed that a promise is broken.
fn run(command: Command) -> Result<bool> {
    let done = match command {
        Command::Chaos(args) => return in_runtime(crate::chaos::command(args, &mut say)),
        Command::Doctor(args) => return in_runtime(doctor::run(args, &mut say)),
        Command::Why(args) => return in_runtime(crate::why::run(&args, &mut say)),
        Command::History(args) => in_runtime(crate::history::run(&args, &mut say)),
        Command::Ui(args) => in_runtime(crate::ui::run(&args, &mut say)),
        Command::Up(args) => in_runtime(up::run(args, &mut say)),
        Command::Simulate(args) => crate::simulate::run(args, &mut say),
        Command::Down(args) => up::down(&args.dir, &mut say),
        Command::Status(args) => in_runtime(status::show(&args, &mut say)),
        Command::Install(args) => in_runtime(crate::install::run(args, &mut say)),
        Command::Uninstall(args) => in_runtime(crate::install::uninstall::run(args, &mut say)),
        Command::Server(args) => {
            log_to_stderr();
            in_runtime(server::run(*args))
        }
        Command::Image(args) => image::run(&args, &mut say),
        Command::Agent(mut args) => {
            args.options.images.default_private_registry = Some(args.dir.join("registries.yaml"));
            log_to_stderr();
            in_runtime(agent::run(*args))
        }
        Command::Token(args) => in_runtime(token::run(args)).map(|text| say(&text)),
        Command::Kubeconfig(args) => in_runtime(kubeconfig::run(args)).map(|text| say(text.trim_end())),
        Command::Revoke(args) => in_runtime(revoke::run(args)).map(|text| say(&text)),
        Command::Rotate(args) => in_runtime(rotate::run(args, &mut say)),
        Command::Snapshot(args) => in_runtime(snapshot::run(args.command, &mut say)),
        Command::Store(store::StoreArgs { command: store::StoreCommand::Status { target, output } }) => {
            say(&in_runtime(store_status::table(&target, output))?);
            Ok(())
        }
        Command::Completions { shell } => {
            say(&manual::completions(shell));
            Ok(())
        }
        Command::ManPages { dir } => manual::write_pages(&dir),
        Command::Recover(args) => in_runtime(recover::run(&args, &mut say)),
        Command::Leave { dir } => {
            say(&in_runtime(leave::run(&dir))?);
            Ok(())
        }
        Command::RenewAuthorities { dir } => {
            say(&server::renew_authorities(&dir)?);
            Ok(())
        }
        Command::Proxy(args) => {
            log_to_stderr();
            in_runtime(proxy::run(args))
        }
        Command::IngressProxy(args) => {
            log_to_stderr();
            ingress_proxy::run(&args)
        }
        Command::Credential(args) => {
            say(&in_runtime(credential::exec_credential(&args))?);
            Ok(())
        }
    };
    done.map(|()| true)
}

fn in_runtime<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(work)
}

/// Text on a terminal, JSON otherwise; `RUST_LOG` filters.
fn log_to_stderr() {
    use std::io::IsTerminal as _;
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "info,openraft=error".into());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    if std::io::stderr().is_terminal() { log.init() } else { log.json().init() }
}

/// Prints a line. Whoever reads may have seen enough, as `head` has: what was asked for is done all the same.
fn say(line: &str) {
    use std::io::Write as _;
    if let Err(error) = writeln!(std::io::stdout(), "{line}")
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        panic!("cannot write to the standard output: {error}");
    }
}

#[allow(clippy::print_stderr, reason = "the command line speaks to its user here and nowhere else")]
fn say_error(error: &anyhow::Error) {
    eprintln!("error: {error:#}");
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn an_address_may_name_its_port() {
        assert_eq!(peer("m2=10.0.0.2").unwrap(), ("m2".to_owned(), "10.0.0.2:2380".parse().unwrap()));
        assert_eq!(peer("m2=[fd00::2]:9").unwrap().1, "[fd00::2]:9".parse().unwrap());
        assert_eq!(api_address("fd00::2").unwrap(), "[fd00::2]:6443".parse().unwrap());
        assert!(["10.0.0.2", "m2=m2.example", "m2="].iter().all(|text| peer(text).is_err()));
    }

    #[test]
    fn token_commands_take_their_directory_anywhere_and_ids_that_begin_with_a_hyphen() {
        for line in ["create --dir d --role master --hours 1 --uses 2", "--dir d list", "delete -aB_c123 --dir d"] {
            let Command::Token(args) = Cli::parse_from(format!("kontiki token {line}").split(' ')).command else {
                panic!("{line}");
            };
            assert_eq!(args.target.dir, Some("d".into()), "{line}");
        }
    }

    #[test]
    fn flags_that_exclude_each_other_are_refused() {
        assert!(Cli::try_parse_from(["kontiki", "up", "--single", "--workers", "3"]).is_err());
        assert!(Cli::try_parse_from(["kontiki", "up", "--masters", "0"]).is_err());
        assert!(
            Cli::try_parse_from(["kontiki", "server", "--init", "--join", "https://m1:6443", "--token", "x"]).is_err()
        );
        assert!(Cli::try_parse_from(["kontiki", "agent", "--join", "https://m1:6443"]).is_err());
    }
}

//! The command line: flags and dispatch. This is the only module that prints.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Result;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use kontiki_access::cluster::clusters;
use kontiki_admin::{
    backup, config, doctor, image,
    kubeconfig::{self, KubeconfigArgs},
    master, network, node,
    recover::{self, RecoverArgs},
    revoke::{self, RevokeArgs},
    rollout::{self, RebootArgs, RestartArgs},
    rotate::{self, RotateArgs},
    snapshot,
    status::{self, StatusArgs},
    store_status, support_bundle,
    token::{self, TokenArgs},
    upgrade::{self, UpgradeArgs},
    volume,
};
use kontiki_agent::AgentArgs;
use kontiki_chaos::ChaosArgs;
use kontiki_host::runtime::block_on;
use kontiki_inspect::{
    args::ObjectArgs,
    history::{self, args::HistoryArgs},
    ui::{self, UiArgs},
    why,
};
use kontiki_local_cluster::{lifecycle, up};
use kontiki_master::{ServerArgs, envtest};
use kontiki_proxy::{
    credential, ingress_proxy,
    proxy::{self, CredentialArgs, ProxyArgs},
};
use kontiki_upgrade::{
    launcher,
    protocol::{DESCRIBE_COMMAND, Description},
};

use crate::install::args::{InstallArgs, UninstallArgs};

mod colour;
mod examples;
mod help;
mod k3s;
mod log;
mod manual;
mod monitoring;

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
    #[command(flatten)]
    Lifecycle(lifecycle::Command),
    /// Show masters, nodes and pods, their versions, and whether a master can be restarted
    Status(StatusArgs),
    /// Open the dashboard in a browser, with your kubeconfig and rights
    Ui(UiArgs),
    /// List what is broken, or explain why one object is not healthy, down to the cause to fix
    Why(ObjectArgs),
    /// Show each retained revision of an object as a diff, also after its deletion
    History(HistoryArgs),
    /// Make this machine a master or a node: check it, join it, and start its services
    Install(InstallArgs),
    /// Upgrade every master and agent from a package, one at a time; commit that, or roll it back
    Upgrade(UpgradeArgs),
    /// Show, compare and change the settings that the masters or the nodes share
    #[command(subcommand)]
    Config(config::Command),
    /// Drain and reboot every machine, one at a time
    Reboot(RebootArgs),
    /// Restart every master and agent, one at a time; pods keep running
    Restart(RestartArgs),
    /// Stop this machine's services and remove its pods; data stays unless purged
    Uninstall(UninstallArgs),
    /// Check this machine or a cluster, and name the fix for each problem
    Doctor(doctor::DoctorArgs),
    /// Collect the logs, settings and checks of the machines that respond, without any secret
    SupportBundle(support_bundle::SupportBundleArgs),
    /// Print alert rules for Prometheus, or values for the chart kube-prometheus-stack
    #[command(subcommand)]
    Monitoring(monitoring::File),
    /// Run a master: the store, the API server, controllers and scheduler
    Server(Box<ServerArgs>),
    /// Run a node agent
    Agent(Box<AgentArgs>),
    /// List the containers on this node, read their logs, exec and stop one; needs root, but no master
    Node(node::NodeArgs),
    /// Import and list the images of a node, or of all nodes of a local cluster
    Image(image::ImageArgs),
    /// Create, list and delete the tokens that let machines join
    Token(TokenArgs),
    /// Print a kubeconfig with a new client certificate
    Kubeconfig(KubeconfigArgs),
    /// Revoke certificates on every master
    Revoke(RevokeArgs),
    /// Replace a key of the running cluster; run it on a master
    Rotate(RotateArgs),
    /// Show or change how pod traffic between nodes is encrypted
    Network(network::NetworkArgs),
    /// Make, list, verify and restore backups of the cluster's objects and keys
    Backup(backup::BackupArgs),
    /// List local volumes; back them up, restore them, and move them to another node
    Volume(volume::VolumeArgs),
    /// Save, verify and restore plain snapshots of the store, which lack the keys that a backup has
    Snapshot(snapshot::SnapshotArgs),
    /// List the masters with their roles and zones, remove one, or move the leader
    #[command(subcommand)]
    Master(master::Command),
    /// Inspect the store
    Store(store_status::StoreArgs),
    /// Form a new cluster from one surviving master after permanent quorum loss
    Recover(RecoverArgs),
    /// Inject faults into a cluster and check its guarantees
    Chaos(ChaosArgs),
    /// Add simulated nodes to any cluster, to try it at a large size, or remove them
    Simulate(kontiki_simulate::SimulateArgs),
    /// Fill a directory for `KUBEBUILDER_ASSETS`, so that an operator's tests run on Kontiki, and print its path
    Envtest {
        /// The directory
        dir: PathBuf,
    },
    /// Stand in for envtest's etcd
    #[command(hide = true)]
    Etcd(envtest::etcd::EtcdArgs),
    /// Stand in for envtest's kube-apiserver
    #[command(hide = true)]
    KubeApiserver(Box<envtest::kube_apiserver::KubeApiserverArgs>),
    /// Remove this master from its cluster, and delete the cluster's keys here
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
    /// Print the version
    Version,
    /// Run the proxy for Ingresses and Gateways, as its pods do
    #[command(hide = true)]
    IngressProxy(ingress_proxy::IngressProxyArgs),
    /// Serve cluster DNS on a node; the agent starts it
    #[command(hide = true)]
    NodeDns,
    /// Run a WireGuard device in user space; the agent starts it
    #[command(hide = true)]
    NodeWireguard {
        /// The name of the TUN device
        #[arg(long)]
        device: String,
        /// The Unix socket at which it is configured
        #[arg(long)]
        socket: PathBuf,
    },
    /// Print the version and the feature levels of this binary, for `kontiki upgrade`
    #[command(hide = true, name = DESCRIBE_COMMAND)]
    DescribeBinary,
    /// Print `quick` or `optimised`, for `make up` and the benchmarks
    #[command(hide = true)]
    DescribeBuild,
    /// Write the man pages, for packaging
    #[command(hide = true)]
    ManPages {
        /// The directory for the pages
        dir: PathBuf,
    },
}

/// Runs the command line; returns the process's exit code.
pub fn main() -> ExitCode {
    sys::name_service::use_builtin_name_services();
    let mut line: Vec<_> = std::env::args_os().collect();
    let is_started_as = |name: &&str| line.first().is_some_and(|program| Path::new(program).ends_with(name));
    if let Some(name) = envtest::PROGRAMS.into_iter().find(is_started_as) {
        line.splice(..1, ["kontiki", name].map(OsString::from));
    }
    if let Some(dir) = kontiki_config::service_dir(&line) {
        log::to_stderr();
        launcher::check_restarts_with(kontiki_config::check_restart);
        match launcher::launch(&dir) {
            Ok(true) => {}
            Ok(false) => return ExitCode::SUCCESS,
            Err(error) => {
                say_error(&error);
                return ExitCode::FAILURE;
            }
        }
    }
    let cli = match kontiki_config::complete(line) {
        Ok(line) => parse(line),
        Err(error) => {
            say_error(&error);
            return ExitCode::from(2);
        }
    };
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    match run(cli.command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            say_error(&error);
            if let Some(node::ProgramFailed(code)) = error.downcast_ref() {
                return ExitCode::from(*code);
            }
            // As clap's own refusals.
            if error.is::<kontiki_chaos::Usage>() { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

/// Exits after a usage error, or after printing the help or the version.
fn parse(mut line: Vec<OsString>) -> Cli {
    let mut program = help::in_groups(examples::attach(Cli::command()));
    let mut matches = program.try_get_matches_from_mut(&line).unwrap_or_else(|error| k3s::explain(error, &line).exit());
    if lacks_cluster(&matches) {
        line.extend(["--dir".into(), clusters::current().into_os_string()]);
        matches = program.try_get_matches_from_mut(line).unwrap_or_else(|error| error.exit());
    }
    Cli::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.format(&mut program).exit())
}

/// Whether this is a chaos command for a local cluster that does not say which.
fn lacks_cluster(matches: &clap::ArgMatches) -> bool {
    let Some((_, chaos)) = matches.subcommand_matches("chaos").and_then(clap::ArgMatches::subcommand) else {
        return false;
    };
    let has = |flag| chaos.try_contains_id(flag).unwrap_or(false);
    has("dir") && !has("via") && chaos.value_source("dir") == Some(clap::parser::ValueSource::DefaultValue)
}

fn run_master(mut args: ServerArgs) -> Result<()> {
    crate::install::tie_breaker::prepare_process(&mut args)?;
    args.backup.saved_flags = crate::install::shared_flags::of_this_master(&args)?;
    args.analysis = Some(why::analyse);
    kontiki_master::run(args)
}

/// Does it; false when it was done and showed that a promise is broken.
fn run(command: Command) -> Result<bool> {
    let print = |text: &str| {
        say(text);
        Ok(())
    };
    if matches!(command, Command::NodeDns | Command::Proxy(_) | Command::IngressProxy(_) | Command::KubeApiserver(_)) {
        log::to_stderr();
    }
    let done = match command {
        Command::Chaos(args) => return kontiki_chaos::command(args, &mut colour::say),
        Command::Doctor(mut args) => {
            args.problems = Some(why::find_problems);
            return block_on(doctor::run(args, &mut colour::say));
        }
        Command::Why(args) => return block_on(why::run(&args, &mut colour::say)),
        Command::History(args) => block_on(history::run(&args, &mut say)),
        Command::Ui(args) => block_on(ui::run(&args, &mut say)),
        Command::Up(args) => up::run(args, kontiki_chaos::heal_leftovers, &mut say),
        Command::Simulate(args) => kontiki_simulate::run(args, &mut say),
        Command::Envtest { dir } => print(&envtest::link_assets(&dir)?.to_string_lossy()),
        Command::Etcd(args) => block_on(envtest::etcd::run(args)),
        Command::KubeApiserver(args) => envtest::kube_apiserver::run(*args),
        Command::Lifecycle(command) => lifecycle::run(command, &mut say),
        Command::Status(mut args) => {
            args.problems = Some(why::find_problems);
            block_on(status::show(&args, &mut colour::say))
        }
        Command::Install(args) => block_on(crate::install::run(args, &mut say)),
        Command::Uninstall(args) => block_on(crate::install::uninstall::run(args, &mut say)),
        Command::Upgrade(args) => block_on(upgrade::run(&args, &mut say)),
        Command::Config(command) => block_on(config::run(command, &mut say)),
        Command::Reboot(args) => block_on(rollout::reboot(&args, &mut say)),
        Command::Restart(args) => block_on(rollout::restart(&args, &mut say)),
        Command::DescribeBinary => serde_json::to_string(&Description::own()).map(|it| say(&it)).map_err(Into::into),
        Command::DescribeBuild => print(if crate::profile::IS_QUICK { "quick" } else { "optimised" }),
        Command::Server(args) => run_master(*args),
        Command::Image(args) => image::run(&args, &mut say),
        Command::Node(args) => block_on(node::run(&args, &mut say)),
        Command::SupportBundle(args) => block_on(support_bundle::run(args, &mut say)),
        Command::NodeDns => node_agent_network::dns::process::run().map_err(Into::into),
        Command::NodeWireguard { device, socket } => {
            node_agent_wireguard::userspace::run(&device, &socket).map_err(Into::into)
        }
        Command::Agent(mut args) => {
            args.options.network.dns_program = Some("/proc/self/exe".into());
            kontiki_agent::run(*args)
        }
        Command::Token(args) => block_on(token::run(args)).map(|text| say(&text)),
        Command::Kubeconfig(args) => block_on(kubeconfig::run(args)).map(|text| say(text.trim_end())),
        Command::Revoke(args) => block_on(revoke::run(args)).map(|text| say(&text)),
        Command::Rotate(args) => block_on(rotate::run(args, &mut say)),
        Command::Network(args) => block_on(network::run(args, &mut say)),
        Command::Backup(args) => block_on(backup::run(args, &mut say)),
        Command::Volume(args) => block_on(volume::run(args, &mut say)),
        Command::Snapshot(args) => block_on(snapshot::run(args, &mut say)),
        Command::Master(command) => block_on(master::run(command)).map(|text| say(&text)),
        Command::Store(args) => block_on(store_status::run(args)).map(|text| say(&text)),
        Command::Completions { shell } => print(&manual::completions(shell)),
        Command::Version => print(Cli::command().render_version().trim_end()),
        Command::Monitoring(file) => print(&file.text()),
        Command::ManPages { dir } => manual::write_pages(&dir),
        Command::Recover(args) => block_on(recover::run(&args, &mut say)),
        Command::Leave { dir } => block_on(crate::install::uninstall::leave_cluster(&dir, &mut say)),
        Command::RenewAuthorities { dir } => kontiki_master::renew_authorities(&dir).map(|text| say(&text)),
        Command::Proxy(args) => proxy::run(args),
        Command::IngressProxy(args) => ingress_proxy::run(&args),
        Command::Credential(args) => print(&credential::exec_credential(&args)?),
    };
    done.map(|()| true)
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
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_that_exclude_each_other_are_refused() {
        assert!(Cli::try_parse_from(["kontiki", "up", "--single", "--workers", "3"]).is_err());
        assert!(Cli::try_parse_from(["kontiki", "up", "--masters", "0"]).is_err());
        assert!(
            Cli::try_parse_from(["kontiki", "server", "--init", "--join", "https://m1:6443", "--token", "x"]).is_err()
        );
        assert!(Cli::try_parse_from(["kontiki", "agent", "--join", "https://m1:6443"]).is_err());
        assert!(Cli::try_parse_from(["kontiki", "upgrade", "--commit", "-o", "json"]).is_err());
        assert!(Cli::try_parse_from(["kontiki", "network", "encryption", "always", "-o", "json"]).is_err());
    }

    #[test]
    fn the_output_formats_have_the_same_names_everywhere() {
        for command in ["status", "why"] {
            for format in ["table", "text", "json"] {
                assert!(Cli::try_parse_from(["kontiki", command, "-o", format]).is_ok(), "{command} -o {format}");
            }
        }
    }

    #[test]
    fn why_needs_no_object_and_history_does() {
        assert!(Cli::try_parse_from(["kontiki", "why", "-n", "shop"]).is_ok());
        assert!(Cli::try_parse_from(["kontiki", "history", "pod", "web"]).is_ok());
        assert!(Cli::try_parse_from(["kontiki", "history"]).is_err());
    }
}

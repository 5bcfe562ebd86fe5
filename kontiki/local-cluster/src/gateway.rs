//! The hosts' gateway: this machine is their NAT router, and a process relays their DNS queries.
//!
//! Hosts read this machine's `/etc/resolv.conf`. A server that it names on the loopback interface, such as
//! systemd-resolved's 127.0.0.53, does not exist in their network namespaces, so that process listens there in its
//! place. The same process restores the firewall rules when another program removes or overrides them, and relays a
//! local registry and the published ports.

mod loopback;
mod published;

use std::{
    collections::BTreeSet,
    fs::OpenOptions,
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use node_agent_network::network::gateway::Gateway;
use tokio::net::TcpListener;

use self::loopback::Relays;
use crate::kill;

/// Shared by all clusters of this machine, and empty after a reboot.
const RUN_DIR: &str = "/run";
/// How often `/etc/resolv.conf` and the interfaces are read.
const TICK: Duration = Duration::from_secs(1);
/// iptables is run once in so many ticks.
const IPTABLES_TICKS: u64 = 10;
const READY: &str = "ready";

/// What the gateway does for a cluster.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Tasks {
    /// Whether the hosts reach other networks.
    pub(crate) is_online: bool,
    pub(crate) registry: Option<u16>,
    pub(crate) published: Vec<(SocketAddr, u16)>,
}

/// Connects the hosts to what this machine reaches, as far as the tasks say.
pub(crate) fn open(cluster: &Cluster, tasks: &Tasks, say: &mut dyn FnMut(&str)) -> Result<()> {
    if *tasks == Tasks::default() {
        return close(cluster);
    }
    if tasks.is_online {
        let mut gateway = of(cluster);
        gateway.open().context("cannot connect the hosts to other networks (`kontiki up --offline` does without)")?;
        if let Err(error) = gateway.pass_iptables() {
            say(&format!("warning: hosts reach no other network if iptables' FORWARD policy is DROP: {error}"));
        }
    }
    if process(cluster).is_some() {
        return Ok(());
    }

    let hint = "the hosts' gateway does not start";
    let log_path = cluster.dir.join("gateway.log");
    let log = OpenOptions::new().create(true).append(true).open(&log_path)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["up", "--run-gateway", "--dir"]).arg(&cluster.dir).process_group(0);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn().context(hint)?;
    if let Some(process) = i32::try_from(child.id()).ok().and_then(Process::find) {
        process.save(&process_file(cluster))?;
    }
    let mut line = String::new();
    BufReader::new(child.stdout.take().context("a pipe was asked for")?).read_line(&mut line)?;
    let log = std::fs::read_to_string(log_path).unwrap_or_default();
    ensure!(line.trim() == READY, "{hint}: {}", log.lines().last().unwrap_or_default().trim_start_matches("error: "));
    Ok(())
}

/// Undoes [`open`], or the part of it that was done.
pub(crate) fn close(cluster: &Cluster) -> Result<()> {
    kill::kill_all(|| process(cluster).into_iter().collect())?;
    of(cluster).close().context("cannot restore this machine's firewall and forwarding")
}

/// The gateway process: runs until it is killed, or its cluster is gone.
pub(crate) async fn run(dir: &Path, tasks: &Tasks, say: &mut dyn FnMut(&str)) -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).json().init();
    let cluster = Cluster::open(dir)?.with_context(|| format!("there is no cluster in {}", dir.display()))?;
    for (address, port) in &tasks.published {
        let listener = TcpListener::bind(address).await;
        let listener =
            listener.with_context(|| format!("cannot publish {address}: give --publish another, or none"))?;
        tokio::spawn(published::relay(listener, *port, cluster.dir.clone()));
    }

    let mut relays = Relays::default();
    relays.update(&cluster, tasks);
    say(READY);
    let mut gateway = of(&cluster);
    let mut logged = BTreeSet::new();
    for tick in 1.. {
        tokio::time::sleep(TICK).await;
        // Without its record nobody could stop this process, and it would undo `kontiki down`.
        if process(&cluster).is_none_or(|recorded| u32::try_from(recorded.pid()) != Ok(std::process::id())) {
            break;
        }
        relays.update(&cluster, tasks);
        if !tasks.is_online {
            continue;
        }

        let repair =
            || gateway.open().and_then(|()| if tick % IPTABLES_TICKS == 0 { gateway.pass_iptables() } else { Ok(()) });
        if let Err(error) = tokio::task::block_in_place(repair)
            && logged.insert(error.to_string())
        {
            tracing::warn!(%error, "cannot restore the hosts' firewall rules");
        }
    }
    Ok(())
}

fn of(cluster: &Cluster) -> Gateway {
    Gateway::new(&cluster.interface(), cluster.gateway(), RUN_DIR)
}

fn process(cluster: &Cluster) -> Option<Process> {
    Process::load(&process_file(cluster)).filter(Process::is_alive)
}

fn process_file(cluster: &Cluster) -> PathBuf {
    cluster.dir.join("gateway.pid")
}

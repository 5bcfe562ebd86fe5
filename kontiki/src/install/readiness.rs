//! Waits until the installed master serves and its node is Ready.

use std::{cell::Cell, fs, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use client::{Balancer, Masters, masters::Health};
use k8s_openapi::api::core::v1;
use kontiki_access::{etcd, store_report::MOVED_OR_LOST};
use kontiki_agent::AgentArgs;
use kontiki_config::Service;
use kontiki_master::ServerArgs;
use kontiki_pki::{
    Pair,
    identity::{Master, Node},
};
use kube::Api;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::services::{Manager, State};

const TIMEOUT: Duration = Duration::from_secs(180);
/// When the user is told what is being waited for.
const SAY_AFTER: Duration = Duration::from_secs(15);
/// A fault that the agent reports for this long will not pass by itself.
const FAULT_TIMEOUT: Duration = Duration::from_secs(20);
/// A service that cannot use its files exits within this time.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const CLOUD_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";

/// What the administrator must install before a node runs ordinary pods.
#[derive(Clone, Copy)]
pub(super) enum Lack {
    CniPlugin,
    CloudController,
}

/// A service has exited while it was waited for.
#[derive(Debug, thiserror::Error)]
#[error("kontiki-{} has exited. {log}", .service.name())]
pub(super) struct Exited {
    service: Service,
    log: String,
}

/// The agent has started, and reports why its node cannot run pods.
#[derive(Debug, thiserror::Error)]
#[error("its Node is not Ready: {0}")]
struct Fault(String);

/// A connection to the API with a certificate from the directory of a master or a node.
pub(super) struct Connection {
    masters: Masters,
    _stop_probing: DropGuard,
}

impl Connection {
    fn open(dir: &Path, stem: &str, addresses: Vec<SocketAddr>) -> Result<Self> {
        let pki = dir.join("pki");
        let authority =
            fs::read(pki.join("cluster-ca.crt")).with_context(|| format!("{} is damaged", pki.display()))?;
        let Pair { cert, key } = Pair::load(&pki, stem)?;
        let tls = client::tls::client_config(&authority, Some((cert.as_bytes(), key.as_bytes())))?;
        let stop = CancellationToken::new();
        Ok(Self { masters: Masters::start(addresses, tls, stop.clone()), _stop_probing: stop.drop_guard() })
    }

    /// As the administrator, through the master of this directory or those that it knows.
    pub(super) fn as_admin(dir: &Path, master: &Master) -> Result<Self> {
        let mut addresses = kontiki_master::other_apis(dir);
        addresses.push(SocketAddr::new(master.address, master.ports.api));
        Self::open(dir, "admin", addresses)
    }

    pub(super) fn nodes(&self) -> Api<v1::Node> {
        Api::all(client::kube_client::over_balancer(Balancer::new(self.masters.clone()), "kontiki-install"))
    }
}

pub(super) async fn master(
    manager: &Manager,
    args: &ServerArgs,
    master: &Master,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let address = SocketAddr::new(args.master.advertise_address.unwrap_or(master.address), master.ports.api);
    let peer = master.ports.peer;
    let check = async || {
        let is_ready = if master.tie_breaker {
            has_quorum(&args.dir, SocketAddr::new(address.ip(), master.ports.client)).await?
        } else {
            serves_api(&args.dir, address).await?
        };
        if !is_ready {
            kontiki_host::machine::check_local(address.ip(), "--advertise-address")?;
            bail!(
                "it has no quorum: a majority of the masters must run, and reach each other on TCP port {peer} in both \
                 directions; {MOVED_OR_LOST}"
            );
        }
        ensure!(!master.first || args.dir.join("tokens/node").exists(), "it has not written its join tokens");
        anyhow::Ok(())
    };
    until(manager, Service::Server, say, check).await
}

/// Whether the master's API becomes ready within a moment.
async fn serves_api(dir: &Path, address: SocketAddr) -> Result<bool> {
    // Anew each time: a starting master may replace its certificates.
    let connection = Connection::open(dir, "admin", vec![address])?;
    let deadline = Instant::now() + Duration::from_secs(2);
    while !connection.masters.list().into_iter().any(|found| found == (address, Health::Ready)) {
        if Instant::now() > deadline {
            return Ok(false);
        }
        sleep(PAUSE / 10).await;
    }
    Ok(true)
}

/// Whether the tie-breaker with this etcd port has caught up with a quorum.
async fn has_quorum(dir: &Path, address: SocketAddr) -> Result<bool> {
    Ok(etcd::Access::of_tie_breaker(dir)?.members(&format!("https://{address}"), true).await.is_ok())
}

/// Waits until the node is Ready or lacks only its CNI plugin, and returns what it lacks.
pub(super) async fn node(
    manager: &Manager,
    args: &AgentArgs,
    node: &Node,
    say: &mut dyn FnMut(&str),
) -> Result<Option<Lack>> {
    let connection = Connection::open(&args.dir, "client", kontiki_agent::masters(args, node)?)?;
    let nodes = connection.nodes();
    let lack = Cell::new(None);
    let check = async || {
        accepts(SocketAddr::new(node.address, kontiki_agent::KUBELET_PORT))
            .await
            .context("it has not registered its Node")?;
        let found = nodes.get_opt(&node.name).await.context("the masters do not serve its Node")?;
        let found = found.context("its Node is not registered")?;
        let status = found.status.unwrap_or_default();
        let ready = status.conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
        let ready = ready.context("its Node has no status")?;
        let message = ready.message.unwrap_or_default();
        let reason = ready.reason.unwrap_or_default();

        // A CNI plugin and a cloud controller are installed once there is a cluster.
        let spec = found.spec.unwrap_or_default();
        let lacks_plugin = reason == kontiki_api::reason::NETWORK_PLUGIN_NOT_READY;
        let is_tainted = spec.taints.iter().flatten().any(|taint| taint.key == CLOUD_TAINT);
        lack.set(lacks_plugin.then_some(Lack::CniPlugin).or(is_tainted.then_some(Lack::CloudController)));

        if ready.status == "False" && !lacks_plugin && reason != kontiki_api::reason::NODE_STARTING {
            let has_range = spec.pod_cidr.is_some();
            let advice = if has_range { "" } else { " (--cluster-cidr has none left: delete Nodes that are gone)" };
            bail!(Fault(format!("{message}{advice}")));
        }
        ensure!(ready.status == "True" || lacks_plugin, "its Node is not Ready: {message}");
        // After a restart, the status may still be the former process's.
        let pods = status.capacity.as_ref().and_then(|capacity| capacity.get("pods")?.0.parse::<u32>().ok());
        ensure!(pods == Some(args.max_pods), "its Node does not show --max-pods yet");
        let address = node.address.to_string();
        ensure!(status.addresses.iter().flatten().any(|it| it.address == address), "its Node has another address");
        anyhow::Ok(())
    };
    until(manager, Service::Agent, say, check).await?;
    Ok(lack.get())
}

/// Waits until a server accepts a connection and closes it. The agent listens from its start, but accepts only once it has checked
/// its flags and registered.
async fn accepts(address: SocketAddr) -> std::io::Result<()> {
    let mut connection = TcpStream::connect(address).await?;
    connection.shutdown().await?;
    connection.take(64).read_to_end(&mut Vec::new()).await.map(drop)
}

async fn until(
    manager: &Manager,
    service: Service,
    say: &mut dyn FnMut(&str),
    check: impl AsyncFn() -> Result<()>,
) -> Result<()> {
    let start = Instant::now();
    let name = service.name();
    let mut has_said = false;
    let mut last_without_fault = start;
    loop {
        let checked = tokio::select! {
            checked = timeout(REQUEST_TIMEOUT, check()) => checked.unwrap_or_else(|_| Err(anyhow!("it does not respond, or reaches no master"))),
            exited = exit_of(manager, service) => return Err(exited?.into()),
        };
        if !checked.as_ref().is_err_and(anyhow::Error::is::<Fault>) {
            last_without_fault = Instant::now();
        }

        let reason = match checked {
            Ok(()) if manager.state(service)? == State::Active => return Ok(()),
            Ok(()) => "it has not told systemd that it is ready".to_owned(),
            Err(reason) => format!("{reason:#}"),
        };
        if start.elapsed() > TIMEOUT || last_without_fault.elapsed() > FAULT_TIMEOUT {
            bail!(
                "kontiki-{name} is not ready after {} s: {reason}. {}",
                start.elapsed().as_secs(),
                manager.log(service)
            );
        }
        if start.elapsed() > SAY_AFTER && !std::mem::replace(&mut has_said, true) {
            say(&format!("Waiting up to {} s for kontiki-{name}: {reason}", TIMEOUT.as_secs()));
        }
        if manager.state(service)? == State::Exited {
            return Err(Exited { service, log: manager.log(service) }.into());
        }
        sleep(PAUSE).await;
    }
}

/// Whether a service that has just been started keeps running.
pub(super) async fn stays_up(manager: &Manager, service: Service) -> Result<bool> {
    let exited = timeout(EXIT_TIMEOUT, exit_of(manager, service)).await;
    exited.map_or(Ok(true), |exited| exited.map(|_| false))
}

/// Ends when the service has exited. It looks more often than systemd restarts it.
async fn exit_of(manager: &Manager, service: Service) -> Result<Exited> {
    loop {
        sleep(PAUSE * 2).await;
        if manager.state(service)? == State::Exited {
            return Ok(Exited { service, log: manager.log(service) });
        }
    }
}

//! One WireGuard device of either implementation: makes or adopts it, talks to it, and keeps its link and addresses.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use linux::netlink::is_errno;
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use nix::errno::Errno;
use node_agent_wireguard::config::{Change, State};
use node_agent_wireguard::kernel;
use node_agent_wireguard::userspace::{Request, Response};
use rtnetlink::LinkWireguard;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{Instant, sleep, timeout};

use super::layout::{self, Id, PREFIX};
use super::{Implementation, Options};
use crate::helper_process::{self, connect};
use crate::network::{NetworkError, PodNetwork, netlink, sysctl, veth};

/// A process that takes longer to respond hangs.
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// Its program may have to be read from the disk.
const START_MAX: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(5);
/// Of what a failed process has said.
const LOG_BYTES_MAX: usize = 512;

pub(super) enum Device {
    Kernel(kernel::Device),
    Userspace(Process),
}

/// The agent's side of `kontiki node-wireguard`.
pub(super) struct Process {
    program: PathBuf,
    run_dir: PathBuf,
    name: String,
    /// The process runs another executable than `program`.
    is_outdated: bool,
}

impl Device {
    pub(super) async fn open(network: &PodNetwork, id: Id, options: &Options) -> Result<Self, NetworkError> {
        let (name, wanted) = (id.name(), options.implementation);
        let is_kernel = match netlink::find_link(network.host.handle(), &name).await?.as_ref().map(is_kernels) {
            Some(true) if wanted != Implementation::Userspace => true,
            Some(false) if wanted != Implementation::Kernel => false,
            _ => {
                remove(network, id).await?;
                wanted != Implementation::Userspace && create_in_kernel(network, &name, wanted).await?
            }
        };
        if is_kernel {
            return Ok(Self::Kernel(kernel::Device::open(&name)?));
        }
        let missing =
            || io::Error::other("the kernel has no WireGuard: run `modprobe wireguard`, or use `kontiki agent`");
        let (program, run_dir) = (options.program.clone().ok_or_else(missing)?, &network.settings.run_dir);
        Ok(Self::Userspace(Process { program, run_dir: std::path::absolute(run_dir)?, name, is_outdated: false }))
    }

    /// For the node's report.
    pub(super) fn implementation(&self) -> &'static str {
        if matches!(self, Self::Kernel(_)) { "kernel" } else { "userspace" }
    }

    /// A process that is dead or hangs is replaced by one without peers.
    pub(super) async fn read(&mut self) -> io::Result<State> {
        match self {
            Self::Kernel(device) => device.read().await,
            Self::Userspace(process) => match process.ask(&Request::Get).await {
                Ok(state) => Ok(state.unwrap_or_default()),
                Err(error) => {
                    if error.kind() != io::ErrorKind::NotFound {
                        tracing::warn!(%error, device = process.name, "the WireGuard process has failed; starting another");
                    }
                    process.restart().await.map(|()| State::default())
                }
            },
        }
    }

    /// Replaces a process that is outdated, or that would have to change its key or its port. Returns whether it did.
    pub(super) async fn renew(&mut self, is_other: bool) -> io::Result<bool> {
        match self {
            Self::Userspace(process) if is_other || process.is_outdated => process.restart().await.map(|()| true),
            _ => Ok(false),
        }
    }

    pub(super) async fn apply(&mut self, change: Change) -> io::Result<()> {
        match self {
            Self::Kernel(device) => device.apply(&change).await,
            Self::Userspace(process) => process.ask(&Request::Set(change)).await.map(drop),
        }
    }
}

impl Process {
    async fn ask(&mut self, request: &Request) -> io::Result<Option<State>> {
        let exchange = async {
            let (_, mut stream) = connect(&self.run_dir, &socket(&self.name)).await?;
            let running = stream.peer_cred()?.pid().map(|pid| PathBuf::from(format!("/proc/{pid}/exe")));
            let file = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
            self.is_outdated = running.and_then(|it| file(&it)).zip(file(&self.program)).is_some_and(|(a, b)| a != b);
            let mut line = serde_json::to_vec(request)?;
            line.push(b'\n');
            stream.write_all(&line).await?;
            line.clear();
            BufReader::new(stream).read_until(b'\n', &mut line).await?;
            match serde_json::from_slice::<Response>(&line)? {
                Response::Ok(state) => Ok(state),
                Response::PortInUse => Err(io::Error::from(io::ErrorKind::AddrInUse)),
                Response::Err(why) => Err(io::Error::other(why)),
            }
        };
        timeout(RESPONSE_MAX, exchange).await?
    }

    async fn restart(&mut self) -> io::Result<()> {
        stop(&self.run_dir, &self.name).await?;
        self.is_outdated = false;
        let (socket, log) = (socket(&self.name), self.run_dir.join(log(&self.name)));
        let mut command = helper_process::command(&self.program, "node-wireguard");
        command.args(["--device", &self.name, "--socket"]).arg(self.run_dir.join(&socket));
        // It has to start on a full disk too.
        let mut child =
            command.stderr(File::create(&log).map_or_else(|_| std::process::Stdio::null(), Into::into)).spawn()?;
        let deadline = Instant::now() + START_MAX;
        while connect(&self.run_dir, &socket).await.is_err() {
            if child.try_wait()?.is_some() || Instant::now() > deadline {
                child.start_kill().ok();
                let said = linux::files::read_end(&log, LOG_BYTES_MAX).unwrap_or_default();
                return Err(io::Error::other(format!(
                    "its process does not start: {}",
                    String::from_utf8_lossy(&said).trim()
                )));
            }
            sleep(START_POLL).await;
        }
        Ok(())
    }
}

fn socket(device: &str) -> String {
    format!("{device}.sock")
}

fn log(device: &str) -> String {
    format!("{device}.log")
}

async fn stop(run_dir: &Path, device: &str) -> io::Result<()> {
    helper_process::stop(run_dir, &socket(device), &log(device)).await
}

fn is_kernels(link: &LinkMessage) -> bool {
    let kind = LinkInfo::Kind(InfoKind::Wireguard);
    link.attributes.iter().any(|attribute| matches!(attribute, LinkAttribute::LinkInfo(infos) if infos.contains(&kind)))
}

/// Returns false if the kernel has no WireGuard, and the other will do.
async fn create_in_kernel(network: &PodNetwork, name: &str, wanted: Implementation) -> Result<bool, NetworkError> {
    match network.host.handle().link().add(LinkWireguard::new(name).build()).execute().await {
        Ok(()) => Ok(true),
        Err(error) if !is_errno(&error, Errno::EOPNOTSUPP) => Err(error.into()),
        Err(_) if wanted == Implementation::Auto => Ok(false),
        Err(_) => {
            Err(io::Error::other("the kernel has no WireGuard: run `modprobe wireguard`, or use --wireguard=auto")
                .into())
        }
    }
}

/// Removes a device and its process; missing ones are fine.
pub(super) async fn remove(network: &PodNetwork, id: Id) -> Result<(), NetworkError> {
    stop(&network.settings.run_dir, &id.name()).await?;
    veth::disconnect(&network.host, &id.name()).await
}

pub(in crate::network) async fn remove_all(network: &PodNetwork) -> Result<(), NetworkError> {
    for id in Id::ALL {
        remove(network, id).await?;
    }
    Ok(())
}

/// Brings a device's link up with this MTU and these addresses, and returns its index. The node's own connections get an address of
/// `ends` as their source, since the `inner` ones have the scope of a link.
pub(super) async fn sync_link(
    network: &PodNetwork,
    name: &str,
    mtu: u32,
    ends: &[IpAddr],
    inner: &BTreeSet<IpAddr>,
) -> Result<u32, NetworkError> {
    let (host, handle) = (&network.host, network.host.handle());
    let link = netlink::find_link(handle, name).await?.ok_or_else(|| io::Error::other("its link has vanished"))?;
    let index = link.header.index;
    netlink::ensure_up(handle, &link, mtu).await?;
    let present = host.list(|handle| handle.address().dump().match_ifindex(index).execute()).await?;
    let has = |wanted: &IpAddr| present.iter().any(|message| address_of(message) == Some(*wanted));
    for address in ends.iter().filter(|address| !has(address)) {
        veth::add_address(handle, index, *address).await?;
    }
    for address in inner.iter().filter(|address| !has(address)) {
        let mut request = handle.address().replace_ip(index, *address, PREFIX);
        request.message_mut().header.scope = AddressScope::Link;
        request.execute().await?;
    }
    for message in present {
        let is_ours =
            |address: IpAddr| layout::inner().contains(address) || message.header.scope == AddressScope::Universe;
        if address_of(&message).is_some_and(|it| is_ours(it) && !ends.contains(&it) && !inner.contains(&it)) {
            handle.address().del(message).execute().await?;
        }
    }
    // A peer may send on one device while the route to it leads over another.
    sysctl::ensure(&format!("conf/{name}/rp_filter"), "2")?;
    sysctl::ensure(&format!("conf/{name}/forwarding"), "1")?;
    Ok(index)
}

fn address_of(message: &AddressMessage) -> Option<IpAddr> {
    message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Address(address) => Some(*address),
        _ => None,
    })
}

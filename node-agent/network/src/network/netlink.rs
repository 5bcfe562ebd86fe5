//! Netlink sockets: in the agent's own namespace and in a pod's.

use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{Handle, LinkUnspec};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::{NetworkError, is_errno, netns, veth};

const DUMP_ATTEMPTS: u32 = 100;
const DUMP_PAUSE: Duration = Duration::from_millis(5);

/// The socket of the agent's own namespace, shared by all pods.
#[derive(Debug)]
pub(crate) struct Host {
    handle: Handle,
    /// The kernel answers one dump at a time on a socket and refuses a second one with EBUSY (netlink_dump_start).
    dump: Mutex<()>,
    _connection: AbortOnDropHandle<()>,
}

impl Host {
    pub(crate) fn open() -> io::Result<Self> {
        let (handle, connection) = open()?;
        Ok(Self { handle, dump: Mutex::default(), _connection: connection })
    }

    /// For requests about one thing. What lists things goes through [`Host::list`].
    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The whole answer to a request that the kernel serves as a dump, but for entries that the library cannot decode: they are
    /// other programs'.
    pub(crate) async fn list<T, S>(&self, request: impl Fn(&Handle) -> S) -> Result<Vec<T>, rtnetlink::Error>
    where
        S: Stream<Item = Result<T, rtnetlink::Error>>,
    {
        let _turn = self.dump.lock().await;
        let mut attempts = 1;
        loop {
            let entries = request(&self.handle).filter(|entry| ready(!entry.as_ref().is_err_and(is_undecodable)));
            match entries.try_collect().await {
                Err(error) if is_interrupted(&error) && attempts < DUMP_ATTEMPTS => attempts += 1,
                result => return result,
            }
            tokio::time::sleep(DUMP_PAUSE).await;
        }
    }
}

fn is_undecodable(error: &rtnetlink::Error) -> bool {
    matches!(error, rtnetlink::Error::NetlinkProtoError(NetlinkProtoError::MalformedMessage { .. }))
}

/// Whether the table changed during the dump, or the rest of an earlier dump is still on its way.
fn is_interrupted(error: &rtnetlink::Error) -> bool {
    matches!(error, rtnetlink::Error::IncompleteDump) || is_errno(error, nix::errno::Errno::EBUSY)
}

/// Opens a socket in the namespace this process stands in. The connection ends when the returned guard is dropped.
pub(crate) fn open() -> io::Result<(Handle, AbortOnDropHandle<()>)> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    Ok((handle, AbortOnDropHandle::new(tokio::task::spawn(connection.boxed()))))
}

/// Opens a socket in the namespace at `path`: a socket stays in the namespace it was made in.
pub(crate) async fn within(path: &Path) -> io::Result<(Handle, AbortOnDropHandle<()>)> {
    let path = path.to_owned();
    let runtime = tokio::runtime::Handle::current();
    let open = move || {
        netns::within(&path, move || {
            let _entered = runtime.enter();
            open()
        })
    };
    tokio::task::spawn_blocking(open).await.map_err(io::Error::other)?
}

/// Sets a link up and returns its index.
pub(crate) async fn set_up(handle: &Handle, name: &str) -> Result<u32, NetworkError> {
    let index = veth::index_of(handle, name)
        .await?
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no network link {name}")))?;
    handle.link().set(LinkUnspec::new_with_ifindex(index).up().build()).execute().await?;
    Ok(index)
}

/// The link of this name, if there is one.
pub(super) async fn find_link(host: &Host, name: &str) -> Result<Option<LinkMessage>, NetworkError> {
    match host.handle().link().dump().match_name(name).execute().try_next().await {
        Err(error) if is_errno(&error, nix::errno::Errno::ENODEV) => Ok(None),
        found => Ok(found?),
    }
}

/// The assignments of `address` to this host's links.
pub(super) async fn assignments(host: &Host, address: IpAddr) -> Result<Vec<AddressMessage>, rtnetlink::Error> {
    let names_it = [AddressAttribute::Local(address), AddressAttribute::Address(address)];
    let mut assignments = host.list(|handle| handle.address().dump().execute()).await?;
    assignments.retain(|assignment| assignment.attributes.iter().any(|attribute| names_it.contains(attribute)));
    Ok(assignments)
}

/// The name and the MTU of the link that carries `address`, if this host has it.
pub(crate) async fn link_of(host: &Host, address: IpAddr) -> Result<Option<(String, u32)>, NetworkError> {
    let Some(found) = assignments(host, address).await?.into_iter().next() else { return Ok(None) };
    let mut links = host.handle().link().dump().match_ifindex(found.header.index).execute();
    let (mut name, mut mtu) = (None, None);
    for attribute in links.try_next().await?.into_iter().flat_map(|link| link.attributes) {
        match attribute {
            LinkAttribute::IfName(found) => name = Some(found),
            LinkAttribute::Mtu(found) => mtu = Some(found),
            _ => {}
        }
    }
    Ok(name.zip(mtu))
}

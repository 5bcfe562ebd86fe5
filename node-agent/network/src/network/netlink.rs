//! Requests about links, and netlink sockets in a pod's namespace.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use futures_util::TryStreamExt;
use linux::netlink::{Host, assignments, is_errno, open};
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use rtnetlink::{Handle, LinkUnspec};
use tokio_util::task::AbortOnDropHandle;

use super::{NetworkError, netns, veth};
use crate::tasks::blocking;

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
    blocking(open).await
}

/// Sets a link up and returns its index.
pub(crate) async fn set_up(handle: &Handle, name: &str) -> Result<u32, NetworkError> {
    let index = veth::index_of(handle, name)
        .await?
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no network link {name}")))?;
    bring_up(handle, index).await?;
    Ok(index)
}

/// The link of this name, if there is one.
pub(super) async fn find_link(handle: &Handle, name: &str) -> Result<Option<LinkMessage>, NetworkError> {
    match handle.link().dump().match_name(name).execute().try_next().await {
        Err(error) if is_errno(&error, nix::errno::Errno::ENODEV) => Ok(None),
        found => Ok(found?),
    }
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

/// Sets the link with this index up.
pub(super) async fn bring_up(handle: &Handle, index: u32) -> Result<(), rtnetlink::Error> {
    handle.link().set(LinkUnspec::new_with_ifindex(index).up().build()).execute().await
}

/// Sets a link up and gives it `mtu`, unless it is so already.
pub(super) async fn ensure_up(handle: &Handle, link: &LinkMessage, mtu: u32) -> Result<(), rtnetlink::Error> {
    if link.header.flags.contains(LinkFlags::Up) && link.attributes.contains(&LinkAttribute::Mtu(mtu)) {
        return Ok(());
    }
    handle.link().set(LinkUnspec::new_with_ifindex(link.header.index).mtu(mtu).up().build()).execute().await
}

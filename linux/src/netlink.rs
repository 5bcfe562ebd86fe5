//! Route netlink sockets, and dumps that are repeated until they are whole.

use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use nix::errno::Errno;
use rtnetlink::Handle;
use rtnetlink::proto::NetlinkProtoError;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

const DUMP_ATTEMPTS: u32 = 100;
const DUMP_PAUSE: Duration = Duration::from_millis(5);

/// A socket in the namespace of this process, which tasks can share.
#[derive(Debug)]
pub struct Host {
    handle: Handle,
    /// The kernel answers one dump at a time on a socket and refuses a second one with EBUSY (netlink_dump_start).
    dump: Mutex<()>,
    _connection: AbortOnDropHandle<()>,
}

impl Host {
    /// Opens it.
    pub fn open() -> io::Result<Self> {
        let (handle, connection) = open()?;
        Ok(Self { handle, dump: Mutex::default(), _connection: connection })
    }

    /// For requests about one thing. What lists things goes through [`Host::list`].
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The whole answer to a request that the kernel serves as a dump, but for entries that the library cannot decode: they are
    /// other programs'.
    pub async fn list<T, S>(&self, request: impl Fn(&Handle) -> S) -> Result<Vec<T>, rtnetlink::Error>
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
    matches!(error, rtnetlink::Error::IncompleteDump) || is_errno(error, Errno::EBUSY)
}

/// Opens a socket in the namespace this process stands in. The connection ends when the returned guard is dropped.
pub fn open() -> io::Result<(Handle, AbortOnDropHandle<()>)> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    Ok((handle, AbortOnDropHandle::new(tokio::task::spawn(connection.map(drop).boxed()))))
}

/// The assignments of `address` to this host's links.
pub async fn assignments(host: &Host, address: IpAddr) -> Result<Vec<AddressMessage>, rtnetlink::Error> {
    let names_it = [AddressAttribute::Local(address), AddressAttribute::Address(address)];
    let mut assignments = host.list(|handle| handle.address().dump().execute()).await?;
    assignments.retain(|assignment| assignment.attributes.iter().any(|attribute| names_it.contains(attribute)));
    Ok(assignments)
}

/// Whether the kernel refused with this error number.
pub fn is_errno(error: &rtnetlink::Error, errno: Errno) -> bool {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.code == -(errno as i32),
        _ => false,
    }
}

//! Learns from the node's agent which pod CIDRs belong to nodes that lose packets.
//!
//! While there are any, the agent sends them every second, with spaces between them. The socket is an abstract one, which can be
//! reached only from within the pod's network namespace.

use std::{
    io,
    os::{linux::net::SocketAddrExt as _, unix::net},
};

use ipnet::IpNet;
use tokio::net::UnixDatagram;

/// As in `node-agent/network/src/network/impairment.rs`.
pub(super) const SOCKET: &str = "kontiki/impaired-ranges";

/// Returns only if the socket fails.
pub(super) async fn follow(name: &str, take: impl Fn(&[IpNet])) -> io::Result<()> {
    let socket = net::UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name)?)?;
    socket.set_nonblocking(true)?;
    let (socket, mut datagram) = (UnixDatagram::from_std(socket)?, vec![0; 64 << 10]);
    loop {
        let length = socket.recv(&mut datagram).await?;
        let text = String::from_utf8_lossy(&datagram[..length]);
        take(&Vec::from_iter(text.split(' ').filter_map(|range| range.parse().ok())));
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::Arc, time::Duration};

    use futures_util::FutureExt as _;

    use super::*;
    use crate::proxy::endpoint::{Endpoint, Service};

    #[tokio::test(start_paused = true)]
    async fn an_endpoint_on_a_lossy_node_is_used_only_while_no_better_one_is_alive() {
        let endpoints = [1, 2].map(|node| Arc::new(Endpoint::new(([10, 244, node, 2], 80).into())));
        let (service, taken) = (Service::default(), tokio::sync::Notify::new());
        service.set(endpoints.to_vec());
        let share = || (0..4).filter(|_| service.choose(&[]).unwrap().address == endpoints[0].address).count();
        let name = format!("{SOCKET}-{}", std::process::id());
        let mut following = pin!(follow(&name, |ranges| {
            endpoints.iter().for_each(|endpoint| endpoint.impair_if_in(ranges));
            taken.notify_one();
        }));
        assert!(following.as_mut().now_or_never().is_none());
        let address = net::SocketAddr::from_abstract_name(&name).unwrap();
        net::UnixDatagram::unbound().unwrap().send_to_addr(b"fd42::/64 \xff 10.244.1.0/24", &address).unwrap();
        tokio::select! {
            result = following => panic!("{result:?}"),
            () = taken.notified() => {}
        }
        endpoints[0].heard();
        assert_eq!(share(), 0);
        endpoints[1].avoid();
        assert_eq!(share(), 4);
        tokio::time::advance(Duration::from_secs(6)).await;
        assert_eq!(share(), 2);
    }
}

//! TCPRoutes and UDPRoutes.

use testing::{eventually, free_address};
use tokio::net::UdpSocket;

use super::*;

const UDP: &str = "listeners: [{name: udp, port: 53, protocol: UDP}]";

fn udp_route(name: &str) -> String {
    let service =
        format!("{{kind: Service, metadata: {{name: {name}}}, spec: {{ports: [{{port: 80, protocol: UDP}}]}}}},");
    route_of("UDPRoute", "a", name, "") + &service
}

async fn socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.unwrap()
}

/// Replies to each datagram with its own name, the datagram's length and the sender's address.
async fn udp_backend(name: &'static str) -> SocketAddr {
    let socket = socket().await;
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((length, peer)) = socket.recv_from(&mut buffer).await {
            socket.send_to(format!("{name} {length} {peer}").as_bytes(), peer).await.unwrap();
        }
    });
    address
}

async fn ask(client: &UdpSocket, to: SocketAddr, length: usize) -> String {
    client.send_to(&vec![0; length], to).await.unwrap();
    let mut reply = Vec::with_capacity(100);
    let (_, from) = timeout(TIMEOUT, client.recv_buf_from(&mut reply)).await.unwrap().unwrap();
    assert_eq!(from, to);
    String::from_utf8(reply).unwrap()
}

#[tokio::test]
async fn the_oldest_tcp_route_gets_the_connections_and_each_direction_ends_by_itself() {
    let listeners = "listeners: [
        {name: tcp, port: 53, protocol: TCP}, {name: udp, port: 53, protocol: UDP},
        {name: bare, port: 54, protocol: TCP}, {name: broken, port: 55, protocol: TCP}]";
    let on = |kind, name, listener| {
        route_of(kind, "a", name, &format!("parentRefs: [{{name: gw, sectionName: {listener}}}]"))
    };
    let routes = [
        on("TCPRoute", "old", "tcp"),
        on("TCPRoute", "new", "tcp"),
        on("TCPRoute", "missing", "broken"),
        on("TCPRoute", "misplaced", "udp"),
        on("HTTPRoute", "web", "tcp"),
        on("UDPRoute", "tcp-only", "udp"),
    ];
    let case = Case::new(listeners, &routes.concat());
    case.reports(expect![[r"
        gateway ok
        listener tcp (2) ok
        listener udp (1) ok
        listener bare (0) ok
        listener broken (1) ok
        old ok
        new ok
        missing ResolvedRefs=False/BackendNotFound
        misplaced Accepted=False/NotAllowedByListeners
        web Accepted=False/NotAllowedByListeners
        tcp-only ResolvedRefs=False/BackendNotFound
    "]]);
    assert_eq!(json!([case.output.ports, case.output.udp_ports]), json!([[53, 54, 55], [53]]));

    let (backend, address) = listen().await;
    let served = case.served_by(&[("old", free_address()), ("old", address)]).await;
    let mut client = TcpStream::connect(served.ports[&53]).await.unwrap();
    let (mut server, _) = timeout(TIMEOUT, backend.accept()).await.unwrap().unwrap();
    server.write_all(b"the server speaks first").await.unwrap();
    server.shutdown().await.unwrap();
    assert_eq!(rest(&mut client).await, "the server speaks first");
    client.write_all(b"and still listens").await.unwrap();
    drop(client);
    assert_eq!(rest(server).await, "and still listens");
    for port in [54, 55] {
        assert_eq!(rest(TcpStream::connect(served.ports[&port]).await.unwrap()).await, "");
    }
}

#[tokio::test]
async fn a_udp_client_keeps_its_endpoint_until_that_is_gone() {
    let case = Case::new(UDP, &udp_route("dns"));
    let (one, two) = (udp_backend("one").await, udp_backend("two").await);
    let mut served = case.served_by(&[("dns", one), ("dns", two)]).await;
    let (port, first, second) = (served.ports[&53], socket().await, socket().await);
    let replies = [ask(&first, port, 60_000).await, ask(&second, port, 0).await];
    assert!(replies[0].starts_with("one 60000 ") && replies[1].starts_with("two 0 "), "{replies:?}");
    assert_eq!([ask(&second, port, 0).await, ask(&first, port, 60_000).await], [&*replies[1], &*replies[0]]);

    served.apply(&case.output.configuration, &[("dns", two)]).await;
    assert!(ask(&first, port, 1).await.starts_with("two 1 "));
    assert_eq!(ask(&second, port, 0).await, replies[1]);
}

#[tokio::test]
async fn a_udp_client_moves_on_from_an_endpoint_that_refuses() {
    let endpoints = [("dns", free_address()), ("dns", udp_backend("alive").await)];
    let (served, client) = (Case::new(UDP, &udp_route("dns")).served_by(&endpoints).await, socket().await);
    eventually(TIMEOUT, async || {
        client.send_to(b"again", served.ports[&53]).await.unwrap();
        client.try_recv(&mut [0; 100]).map_err(|_| "no reply")
    })
    .await;
}

#[tokio::test]
async fn a_full_udp_port_ends_its_least_active_session() {
    let mut served = Served::empty(|options| options.udp_sessions_max = 2);
    served.apply(&Case::new(UDP, &udp_route("dns")).output.configuration, &[("dns", udp_backend("dns").await)]).await;
    let (port, busy, idle, new) = (served.ports[&53], socket().await, socket().await, socket().await);
    let (of_busy, of_idle) = (ask(&busy, port, 1).await, ask(&idle, port, 1).await);
    ask(&busy, port, 1).await;
    ask(&new, port, 1).await;
    assert_eq!(ask(&busy, port, 1).await, of_busy);
    let relay: SocketAddr = of_idle.rsplit(' ').next().unwrap().parse().unwrap();
    eventually(TIMEOUT, async || UdpSocket::bind(relay).await.map(drop).map_err(|_| "its socket is open")).await;
}

//! The dialer against mock agents: each says its name over TLS, on a pipe or on a port of loopback.

use std::net::Ipv4Addr;

use client::tunnel::{self, Accept};
use futures_util::FutureExt as _;
use kontiki_pki::{Authority, Leaf, tls};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, duplex},
    net::TcpListener,
    task::JoinHandle,
};
use tokio_rustls::TlsAcceptor;

use super::*;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const DEADLINE: Duration = Duration::from_secs(30);

struct Cluster {
    authority: Authority,
    tunnels: Arc<Tunnels>,
    /// The node's own address. Connections to it get no response unless a test accepts them.
    port: TcpListener,
}

impl Cluster {
    async fn start() -> Self {
        let authority = Authority::generate("cluster").unwrap();
        let direct = DirectDialer::new(client::tls::client_config(authority.cert().as_bytes(), None).unwrap());
        Self { authority, tunnels: Tunnels::new(direct), port: TcpListener::bind((LOOPBACK, 0)).await.unwrap() }
    }

    /// An agent with the certificate of `name`, which says `text`.
    fn agent(&self, name: &str, text: &'static str) -> Arc<Accept> {
        let leaf = Leaf { common_name: name.into(), dns_names: vec![name.into()], server: true, ..Leaf::default() };
        let (config, _) = tls::server_config(
            tls::ClientVerifier::new(self.authority.cert()).expect("a CA"),
            self.authority.cert(),
            &self.authority.issue(&leaf).unwrap(),
        )
        .unwrap();
        Arc::new(move |stream: Box<dyn Socket>| {
            let accepted = TlsAcceptor::from(config.clone()).accept(stream);
            let serve = async move {
                let mut stream = accepted.await?;
                stream.write_all(text.as_bytes()).await?;
                stream.shutdown().await
            };
            serve.map(drop).boxed()
        })
    }

    /// Opens a tunnel as w1. Returns the node's end.
    async fn open(&self, agent: Arc<Accept>, nat: Option<IpAddr>) -> JoinHandle<io::Error> {
        let ((master, node), tunnels) = (duplex(1 << 16), self.tunnels.clone());
        let mut tunnel = tunnels.node("w1").tunnel.subscribe();
        tokio::spawn(async move { tunnels.hold("w1", Box::new(master), nat).await });
        let node = tokio::spawn(tunnel::serve(Box::new(node), agent));
        tunnel.changed().await.unwrap();
        node
    }

    async fn call(&self, name: &str) -> io::Result<String> {
        let mut text = String::new();
        let mut connection = self.tunnels.connect(name, LOOPBACK, self.port.local_addr()?.port()).await?;
        connection.read_to_string(&mut text).await?;
        Ok(text)
    }

    /// Probes as the agent of w1 does, until a tunnel is wanted.
    async fn probe_until_wanted(&self) {
        let mut ticks = tokio::time::interval(Duration::from_millis(20));
        while !self.tunnels.note_offer("w1", LOOPBACK) {
            ticks.tick().await;
        }
    }

    fn was_dialed(&self) -> bool {
        self.port.accept().now_or_never().is_some()
    }
}

#[tokio::test]
async fn a_node_behind_nat_is_never_dialed_and_its_newest_tunnel_counts() {
    let cluster = Cluster::start().await;
    let first = cluster.open(cluster.agent("w1", "first"), Some(LOOPBACK)).await;
    assert_eq!(cluster.call("w1").await.unwrap(), "first");
    let second = cluster.open(cluster.agent("w1", "second"), Some(LOOPBACK)).await;
    timeout(DEADLINE, first).await.unwrap().unwrap();
    assert_eq!(cluster.call("w1").await.unwrap(), "second");
    assert_eq!(cluster.tunnels.count.get(), 1);

    cluster.tunnels.clone().close_after(std::future::ready(Ok(())).boxed()).await.unwrap();
    timeout(DEADLINE, second).await.unwrap().unwrap();
    let error = cluster.call("w1").await.unwrap_err().to_string();
    assert!(error.contains("no tunnel to this master"), "{error}");
    assert!(cluster.tunnels.is_behind_nat("w1") && !cluster.was_dialed());
    assert!(!cluster.tunnels.note_offer("w1", [192, 0, 2, 1].into()) && !cluster.tunnels.is_behind_nat("w1"));
}

#[tokio::test]
async fn a_tunnel_must_lead_to_the_certificate_of_its_node() {
    let cluster = Cluster::start().await;
    let _node = cluster.open(cluster.agent("w2", "other"), Some(LOOPBACK)).await;
    let error = cluster.call("w1").await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
    assert!(!cluster.tunnels.is_behind_nat("w2") && !cluster.tunnels.node("w2").has_tunnel());
}

#[tokio::test]
async fn a_call_to_a_closed_port_asks_for_a_tunnel_and_goes_through_it() {
    let cluster = Cluster::start().await;
    assert!(!cluster.tunnels.note_offer("w1", LOOPBACK), "no call is waiting");
    let agent = async {
        cluster.probe_until_wanted().await;
        Some(cluster.open(cluster.agent("w1", "tunnel"), None).await)
    };
    let (said, _node) = timeout(DEADLINE, async { tokio::join!(cluster.call("w1"), agent) }).await.unwrap();
    assert_eq!(said.unwrap(), "tunnel");
    assert!(cluster.was_dialed() && !cluster.tunnels.is_behind_nat("w1"));
    assert_eq!(cluster.call("w1").await.unwrap(), "tunnel");
    assert!(!cluster.was_dialed(), "the next call does not try the port first");
}

#[tokio::test]
async fn an_agent_that_offers_no_tunnel_is_dialed_and_gets_the_error_of_that() {
    let cluster = Cluster::start().await;
    for (certificate, is_reached) in [("w1", true), ("w2", false)] {
        let agent =
            async { cluster.agent(certificate, "direct")(Box::new(cluster.port.accept().await.unwrap().0)).await };
        let (said, ()) = timeout(DEADLINE, async { tokio::join!(cluster.call("w1"), agent) }).await.unwrap();
        let said = said.unwrap_or_else(|error| error.to_string());
        assert!(said.contains(if is_reached { "direct" } else { "certificate" }), "{said}");
    }
}

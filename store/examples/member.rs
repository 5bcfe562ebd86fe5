//! Embeds the store as one member, and serves etcd's v3 API until Ctrl-C.
//!
//! `docs/reference/etcd-api.md` shows how to create its certificates and add more members.

use std::{collections::BTreeMap, error::Error, fs, net::SocketAddr, path::Path, time::SystemTime};

use store::{Config, Limits, Start, Store, Timing, Tls};

const USAGE: &str = "usage: member init|join|restart DIR MEMBER_ID PEER_IP:PORT CLIENT_IP:PORT";
/// A real program picks a random ID for each cluster.
const CLUSTER_ID: u64 = 0xc1;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_env_filter("store=info").init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // Both ports are served from here on. The handle also has `put`, `range`, `txn` and `watch`, which need no client.
    let store = Store::start(config(&arguments)?).await.map_err(|error| error.to_string())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted?,
        () = store.stopped() => return Err("the member has stopped; its log says why".into()),
    }
    store.shutdown().await;
    Ok(())
}

/// Reads the command line, and the certificates in `DIR`.
pub(crate) fn config(arguments: &[String]) -> Result<Config, String> {
    let [start, dir, id, peer, client] = arguments else { return Err(USAGE.into()) };
    let start = match start.as_str() {
        "init" => Start::Init,
        "join" => Start::Join,
        "restart" => Start::Restart,
        _ => return Err(USAGE.into()),
    };
    let address = |text: &str| text.parse::<SocketAddr>().map_err(|_| format!("{text} must be IP:PORT"));
    let read = |file| fs::read_to_string(Path::new(dir).join(file)).map_err(|error| format!("{dir}/{file}: {error}"));
    Ok(Config {
        dir: Path::new(dir).join("data"),
        cluster_id: CLUSTER_ID,
        member_id: u64::from_str_radix(id, 16).map_err(|_| format!("{id} must be 1 to 16 hexadecimal digits"))?,
        name: format!("member-{id}"),
        peer_listen: address(peer)?,
        client_listen: address(client)?,
        peer_url: format!("https://{peer}"),
        client_url: format!("https://{client}"),
        tls: Tls {
            ca_pem: read("ca.crt")?,
            cert_pem: read("member.crt")?,
            key_pem: read("member.key")?,
            clock: SystemTime::now,
        },
        start,
        introduced: BTreeMap::new(),
        timing: Timing::default(),
        limits: Limits::default(),
    })
}

//! A snapshot reaches a member over connections of which none lasts long enough for it.

use std::net::SocketAddr;

use rand::{RngExt as _, SeedableRng as _, distr::Alphanumeric, rngs::SmallRng};
use store::Limits;
use tokio::{
    io::{AsyncReadExt as _, copy},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use crate::cluster::{Cluster, put, until};

/// Passes connections on, and cuts each after so many bytes.
async fn brittle_link(listener: TcpListener, to: SocketAddr, bytes: u64) {
    let mut connections = JoinSet::new();
    loop {
        let (mut near, _) = listener.accept().await.unwrap();
        connections.spawn(async move {
            let mut far = TcpStream::connect(to).await?;
            let ((asked, mut answer), (mut answered, mut ask)) = (near.split(), far.split());
            let mut asked = asked.take(bytes);
            tokio::select! {
                ended = copy(&mut asked, &mut ask) => ended,
                ended = copy(&mut answered, &mut answer) => ended,
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_goes_on_where_its_connection_broke() {
    let mut cluster = Cluster::new();
    cluster.limits = Limits { log_bytes_max: 256 << 10, log_bytes_keep: 128 << 10, ..Limits::default() };
    cluster.init_with_learner().await;
    cluster.until_equal().await;
    cluster.kill(2).await;
    // 8 MB that pack to no less than 6, and of which the log has lost the beginning.
    let mut letters = SmallRng::seed_from_u64(1).sample_iter(Alphanumeric).map(char::from);
    for key in 0..80 {
        put(cluster.store(1), &key.to_string(), &letters.by_ref().take(100_000).collect::<String>()).await.unwrap();
    }
    until(async || cluster.store(1).status().log_bytes < 6_000_000).await;

    let link = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = &mut cluster.nodes.get_mut(&2).unwrap().config;
    (config.peer_listen, config.peer_url) =
        (testing::free_address(), format!("https://{}", link.local_addr().unwrap()));
    tokio::spawn(brittle_link(link, config.peer_listen, 2_000_000));
    cluster.restart(2).await;
    cluster.until_equal().await;
}

//! A client that holds a lease, like a lock holder, and renews it through any member.
//!
//! It relies on the lease for one TTL from when it sent the last successful renewal.

use std::time::Duration;

use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, lease_client::LeaseClient};
use store::env::PeerChannel;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{cluster::Cluster, network::Place, rng::Rng};

const HOLDER: Place = 3000;
/// Shorter than most cuts and pauses.
const TTL: Duration = Duration::from_secs(2);
/// Then it turns to another member.
const TIMEOUT: Duration = Duration::from_millis(300);

/// Holds one lease after the other until told to stop. An error when one ended early, or none was ever renewed.
pub(crate) async fn hold(cluster: Cluster, rng: Rng, stop: CancellationToken) -> Result<(), String> {
    let (mut held, mut renewals) = (None, 0);
    while !stop.is_cancelled() {
        sleep(rng.millis(200..500)).await;
        let mut client = LeaseClient::new(cluster.net.client(HOLDER, *rng.pick(&cluster.places())));
        let asked = Instant::now();
        let Some((id, until)) = held else {
            let grant = client.lease_grant(LeaseGrantRequest { id: 0, ttl: TTL.as_secs().cast_signed() });
            if let Ok(Ok(granted)) = timeout(TIMEOUT, grant).await {
                held = Some((granted.into_inner().id, asked + TTL));
            }
            continue;
        };
        match timeout(TIMEOUT, renew(client, id)).await {
            Ok(Some(0)) if Instant::now() < until => {
                return Err(format!("a lease lives as long as it was granted: {id:x} ended {:?} early", until - asked));
            }
            Ok(Some(0)) => held = None,
            Ok(Some(_)) => (held, renewals) = (Some((id, asked + TTL)), renewals + 1),
            Ok(None) | Err(_) => {}
        }
    }
    if renewals == 0 { Err("leases are renewed: none was".to_owned()) } else { Ok(()) }
}

/// The time to live that the member tells, which is 0 of a lease that has ended.
async fn renew(mut client: LeaseClient<PeerChannel>, id: i64) -> Option<i64> {
    let mut answers =
        client.lease_keep_alive(tokio_stream::once(LeaseKeepAliveRequest { id })).await.ok()?.into_inner();
    Some(answers.message().await.ok()??.ttl)
}

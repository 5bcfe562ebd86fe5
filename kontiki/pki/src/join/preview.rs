//! What a machine learns of a cluster before it joins, so that a join that cannot work changes nothing on either side.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use kontiki_host::networks;
use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, task::JoinSet, time::timeout};

use super::{
    client::{self, Refused},
    token::{Role, Token},
};
use crate::overlaps::Ranges;

/// Where a machine with a token, or a node with its certificate, gets a [`Preview`].
pub const PATH: &str = "/kontiki/v1/join/preview";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The request for a [`Preview`].
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The join token, which is not used up. A node leaves it empty.
    pub token: String,
    /// What the machine is, or wants to be.
    pub role: Role,
}

/// What a machine must be able to live with.
#[derive(Serialize, Deserialize)]
pub struct Preview {
    /// The cluster's address ranges.
    pub ranges: Ranges,
    /// Where it will dial the masters, as `host:port`: their API for a node, and Raft for a master.
    pub masters: Vec<String>,
    /// The addresses of the machine that responds.
    pub addresses: Vec<IpAddr>,
    /// For a master: who belongs to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Roster>,
    /// For a machine with a master's token: the settings that the masters share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_settings: Option<serde_json::Value>,
}

/// What tells a master whether it has lost its place, as a quorum has confirmed it.
#[derive(Serialize, Deserialize)]
pub struct Roster {
    /// The IDs of this cluster and of those whose place it has taken, in hexadecimal.
    pub clusters: Vec<String>,
    /// The IDs of the store's members.
    pub members: Vec<u64>,
}

/// The cluster at `--join` does not respond, or refuses the token.
#[derive(Debug, thiserror::Error)]
#[error("cannot check that this master belongs to the cluster at --join: {0:#}")]
pub struct NoRoster(anyhow::Error);

/// The roster of the cluster at `url`, after one request. `None` from a master of 0.5.0.
pub async fn roster(url: &str, token: &Token, role: Role) -> Result<Option<Roster>, NoRoster> {
    let request = Request { token: token.to_string(), role };
    let preview: Preview = client::post_once(url, PATH, Some(token), &request).await.map_err(NoRoster)?;
    Ok(preview.roster)
}

/// Fails if the cluster's ranges overlap this machine's networks, if the master has this machine's `address` too, or if this machine
/// reaches none of the masters' own addresses nor one of `more_masters`.
///
/// Returns `None` if the master refuses the token. The join itself judges that, since a repeated one needs no further use of it.
pub async fn check(
    url: &str,
    token: &Token,
    role: Role,
    address: Option<IpAddr>,
    more_masters: &[SocketAddr],
) -> Result<Option<Ranges>> {
    let request = Request { token: token.to_string(), role };
    let Preview { ranges, mut masters, addresses, .. } = match client::post(url, PATH, token, &request).await {
        Err(error) if error.is::<Refused>() => return Ok(None),
        preview => preview?,
    };

    if let Some(overlap) = ranges.harmful_overlap(&networks::read().await?) {
        bail!("the cluster's {overlap}: {}", overlap.fix());
    }

    masters.extend(more_masters.iter().map(ToString::to_string));
    ensure!(
        any_accepts(&masters).await,
        "{url} responds, but the masters advertise {}, which this machine cannot reach: give each master an \
         --advertise-address that the other machines reach (behind NAT: --external-address), or open that port in its firewall",
        masters.join(", ")
    );

    if let Some(address) = address.filter(|address| addresses.contains(address)) {
        let flag = if role == Role::Node { "--node-address" } else { "--advertise-address" };
        let toward_master = client::probe(url, token).await?;
        let is_same_machine = addresses.contains(&toward_master);
        ensure!(
            is_same_machine,
            "the master has the address {address} too, so it cannot reach this machine there: give {flag} {toward_master}"
        );
    }
    Ok(Some(ranges))
}

async fn any_accepts(addresses: &[String]) -> bool {
    let connect = |address: &String| timeout(CONNECT_TIMEOUT, TcpStream::connect(address.clone()));
    let mut attempts: JoinSet<_> = addresses.iter().map(connect).collect();
    while let Some(attempt) = attempts.join_next().await {
        if matches!(attempt, Ok(Ok(Ok(_)))) {
            return true;
        }
    }
    false
}

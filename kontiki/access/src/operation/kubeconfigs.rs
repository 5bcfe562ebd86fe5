//! Issues a user's certificate, with all else that a kubeconfig needs from the cluster.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::percent::encode;
use kontiki_api::node_identity::NODE_PREFIX;
use kontiki_host::flags::long_duration;
use kontiki_pki::{
    Pair,
    records::{self, MASTERS},
};
use serde::{Deserialize, Serialize};

use crate::{admin::Admin, api_access::host_and_port, vip_record};

const NAME_BYTES_MAX: usize = 1024;
const GROUP_BYTES_MAX: usize = 256;
const GROUPS_MAX: usize = 32;

/// Whom a certificate is for.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The user's name.
    pub user: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// How long it is valid.
    pub seconds: u64,
    /// A signing request (PEM), of which only the public key counts.
    pub csr: String,
}

/// The response. Certificates are PEM.
#[derive(Serialize, Deserialize)]
pub struct Issued {
    /// The user's certificate.
    pub certificate: String,
    /// The cluster's CAs.
    pub authority: String,
    /// The name and API URL of each master.
    pub masters: Vec<(String, String)>,
    /// The `--api-vip` address, or else the responding master's.
    pub address: SocketAddr,
    /// That master's serving certificate.
    pub serving: String,
}

impl Request {
    /// Fails unless it is within the limits.
    pub fn check(&self) -> Result<()> {
        ensure!((1..=NAME_BYTES_MAX).contains(&self.user.len()), "a user's name has 1 to {NAME_BYTES_MAX} bytes");
        ensure!(
            !self.user.starts_with(NODE_PREFIX),
            "a node gets its certificate by joining: see `kontiki token create`"
        );
        ensure!(self.groups.len() <= GROUPS_MAX, "a user has at most {GROUPS_MAX} groups");
        let is_name = |group: &String| (1..=GROUP_BYTES_MAX).contains(&group.len());
        ensure!(self.groups.iter().all(is_name), "a group's name has 1 to {GROUP_BYTES_MAX} bytes");
        long_duration(&format!("{}s", self.seconds)).map(drop).map_err(anyhow::Error::msg).context("the lifetime")
    }

    pub(super) fn query(&self) -> String {
        let groups: String = self.groups.iter().map(|group| format!("&group={}", encode(group))).collect();
        format!("user={}{groups}&seconds={}", encode(&self.user), self.seconds)
    }
}

pub(super) async fn issue(admin: &Admin, request: &Request) -> Result<Issued> {
    request.check()?;
    let lifetime = Duration::from_secs(request.seconds);
    let certificate = admin.client_authority()?.sign_user(&request.csr, &request.user, &request.groups, lifetime)?;
    admin.exempt(&certificate).await?;

    let own = &admin.via.master;
    let vip = admin.get(&vip_record::row(own.member_id)).await?.and_then(|row| vip_record::decode(&row.value));
    Ok(Issued {
        certificate,
        authority: admin.keys().cluster_bundle(),
        masters: masters(admin).await?,
        address: SocketAddr::new(vip.unwrap_or(own.address), own.ports.api),
        serving: Pair::load(&admin.via.dir.join("pki"), "apiserver")?.cert,
    })
}

/// The name and API URL of every master that serves. One that is down has no record, and is taken to use this master's port.
async fn masters(admin: &Admin) -> Result<Vec<(String, String)>> {
    #[derive(Deserialize)]
    struct Record {
        name: String,
        address: IpAddr,
        port: u16,
        external_address: Option<IpAddr>,
    }
    let own = &admin.via.master;
    let mut masters: BTreeMap<SocketAddr, String> = BTreeMap::new();
    for member in admin.access.serving_members(&admin.url()).await? {
        let address = member.client_urls.first().and_then(|url| host_and_port(url).ok()?.0.parse::<IpAddr>().ok());
        masters.extend(address.map(|address| (SocketAddr::new(address, own.ports.api), member.name)));
    }
    for row in admin.range(records::all(MASTERS)).await? {
        let record: Record = serde_json::from_slice(&row.value).context("a master's record is damaged")?;
        masters.retain(|address, name| (address.ip(), &*name) != (record.address, &record.name));
        if let Some(external) = record.external_address {
            masters.insert(SocketAddr::new(external, record.port), format!("{}-external", record.name));
        }
        masters.insert(SocketAddr::new(record.address, record.port), record.name);
    }
    // Two masters may have the same host name.
    let is_unique = |name: &String| masters.values().filter(|other| *other == name).count() == 1;
    let entry = |(address, name): (&SocketAddr, &String)| {
        (if is_unique(name) { name.clone() } else { address.to_string() }, format!("https://{address}"))
    };
    Ok(masters.iter().map(entry).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_beyond_the_limits_is_refused() {
        let check = |user: &str, groups: usize, seconds: u64| {
            let groups = vec!["dev".to_owned(); groups];
            Request { user: user.to_owned(), groups, seconds, csr: String::new() }.check()
        };
        check("alice", GROUPS_MAX, 3650 * 24 * 3600).unwrap();
        for (user, groups, seconds) in
            [("", 0, 1), ("system:node:w1", 0, 1), ("a", GROUPS_MAX + 1, 1), ("a", 0, 0), ("a", 0, u64::MAX)]
        {
            assert!(check(user, groups, seconds).is_err(), "{user:?} {groups} {seconds}");
        }
    }
}

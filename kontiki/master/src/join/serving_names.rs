//! Which names and addresses a node's serving certificate may have.
//!
//! It is of the CA that clients of the API trust, so it must have nothing that they take for a master. What becomes a master's only
//! later cannot be known here; each name is recorded, so that such a master can say so.

use std::{collections::BTreeSet, net::IpAddr};

use anyhow::Result;
use apimachinery::cidr::Cidr;
use kontiki_api::revocation::Certificate;
use kontiki_host::files::Format;
use kontiki_pki::{
    identity::Master,
    records::{self, MASTER_STATUS, MASTERS, MasterStatus, api_addresses},
};
use serde::{Deserialize, Serialize};
use store::{View, etcdserverpb::RequestOp};

use super::JoinService;

/// A [`Holder`] for each name and address that a node was given. Deleting the Node leaves it: clients check no revocations.
const HOLDERS: &str = "/kontiki/credentials/serving-names/";

/// The last node that got a name or address.
#[derive(Serialize, Deserialize)]
struct Holder {
    format: Format,
    node: String,
    /// The key ID of the CA that signed.
    issuer: String,
}

/// What belongs to the masters.
pub(crate) struct Reserved {
    names: BTreeSet<String>,
    addresses: BTreeSet<IpAddr>,
    services: Vec<Cidr>,
}

impl Reserved {
    /// According to the local replica: learners, masters that are down, and former masters' names too.
    pub(crate) fn of(service: &JoinService) -> Result<Self> {
        let view = service.store.view();
        let rows = |prefix: &str| records::rows(&view, prefix);
        let (mut names, mut hosts) = (BTreeSet::new(), api_addresses(&rows(MASTERS)?, service.api_address)?);
        for member in service.store.members() {
            names.insert(member.name);
            hosts.extend(member.peer_urls.into_iter().chain(member.client_urls));
        }
        let statuses = rows(MASTER_STATUS)?;
        let statuses = statuses.iter().filter_map(|row| serde_json::from_slice::<MasterStatus>(&row.value).ok());
        names.extend(statuses.flat_map(|status| status.extra_names.into_iter().chain([status.name])));
        let services = kontiki_pki::ranges::services(&service.settings)?;
        Ok(Self::new(names, &hosts, services))
    }

    /// `urls` may also be `host:port`.
    fn new(names: BTreeSet<String>, urls: &[String], services: Vec<Cidr>) -> Self {
        let addresses = names.iter().filter_map(|name| Some(name.parse::<IpAddr>().ok()?.to_canonical())).collect();
        let mut reserved = Self { names: names.iter().map(|name| canonical(name)).collect(), addresses, services };
        for url in urls.iter().filter_map(|url| url.parse::<http::Uri>().ok()) {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            match host.parse::<IpAddr>() {
                Ok(address) => reserved.addresses.insert(address.to_canonical()),
                Err(_) => reserved.names.insert(canonical(host)),
            };
        }
        reserved
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        let name = canonical(name);
        // Some clients take such a name for an address.
        let is_numeric = name.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
        let in_wildcard = name.split_once('.').is_some_and(|(_, parent)| self.names.contains(&format!("*.{parent}")));
        is_numeric
            || in_wildcard
            || matches!(name.split('.').next(), Some("kubernetes" | "localhost"))
            || self.names.contains(&name)
    }

    /// The same for a canonical name that may be a wildcard.
    pub(crate) fn is_covered_by(&self, name: &str) -> bool {
        // `*.default.svc` is valid for `kubernetes.default.svc`.
        let is_of_service = name.strip_prefix("*.").is_some_and(|parent| parent.split('.').next() == Some("default"));
        is_of_service || self.has_name(name) || self.names.iter().any(|own| covers(name, own))
    }

    /// Whether no node may get a certificate for this address.
    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_loopback()
            || address.is_unspecified()
            || self.services.iter().any(|range| range.contains(address))
            || self.addresses.contains(&address)
    }
}

/// A DNS name in lower case, without a trailing dot.
pub(crate) fn canonical(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether a certificate for `pattern`, which may be a wildcard, is valid for `name`. Both are canonical.
pub(crate) fn covers(pattern: &str, name: &str) -> bool {
    pattern == name || name.split_once('.').is_some_and(|(_, parent)| pattern.strip_prefix("*.") == Some(parent))
}

/// The write that records that the CA with the key ID `issuer` gave `node` this name or address.
pub(crate) fn record(name: &str, node: &str, issuer: &str) -> Result<RequestOp> {
    let holder = Holder { format: Format, node: node.to_owned(), issuer: issuer.to_owned() };
    Ok(records::put(&format!("{HOLDERS}{name}"), serde_json::to_vec(&holder)?))
}

/// Warns if a node has a certificate of a trusted CA for this master's name or address.
pub(crate) fn warn_if_given_away(master: &Master, view: &View, bundle: &str) {
    let authorities = Certificate::all_in(bundle);
    let own = [master.name.clone(), master.address.to_canonical().to_string()];
    let own: Vec<String> = own.into_iter().chain(master.extra_names.clone()).collect();
    let wildcards = own.iter().filter_map(|name| Some(format!("*.{}", name.split_once('.')?.1)));
    for name in wildcards.chain(own.clone()) {
        let row = view.get(format!("{HOLDERS}{name}").as_bytes());
        if let Some(Holder { node, issuer, .. }) = row.and_then(|row| serde_json::from_slice(&row.value).ok())
            && authorities.iter().any(|authority| authority.key == issuer)
        {
            tracing::warn!(
                node,
                name,
                "a node got a certificate for this master's name or address earlier, and can pose as it: unless you trust that \
                 node, run `kontiki rotate ca`"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_what_a_master_answers_to_is_reserved() {
        let urls = ["https://10.0.0.1:2380", "10.0.0.2:6443", "[fd00::3]:6443", "https://Peer.Example.:2380"];
        let reserved = Reserved::new(
            ["m1", "*.api.example", "10.9.9.9"].map(str::to_owned).into(),
            &urls.map(str::to_owned),
            vec!["10.96.0.0/16".parse().unwrap()],
        );
        for name in [
            "m1",
            "M1.",
            "eu.api.example",
            "peer.example",
            "kubernetes",
            "kubernetes.default.svc.example",
            "localhost",
            "10.96.0.1",
            "127.1",
        ] {
            assert!(reserved.has_name(name), "{name}");
        }
        for name in ["w1", "m10", "kubernetes-worker-1", "10.example"] {
            assert!(!reserved.has_name(name), "{name}");
        }
        for (name, expected) in [
            ("*.example", true),
            ("*.api.example", true),
            ("*.default.svc", true),
            ("*.0.0.1", true),
            ("m1", true),
            ("*.vault.svc", false),
            ("web.default.svc", false),
        ] {
            assert_eq!(reserved.is_covered_by(name), expected, "{name}");
        }
        for address in [
            "10.9.9.9",
            "10.0.0.1",
            "::ffff:10.0.0.2",
            "fd00::3",
            "127.0.0.9",
            "::1",
            "0.0.0.0",
            "10.96.0.1",
            "::ffff:10.96.7.7",
        ] {
            assert!(reserved.has_address(address.parse().unwrap()), "{address}");
        }
        for address in ["10.0.0.11", "fd00::11"] {
            assert!(!reserved.has_address(address.parse().unwrap()), "{address}");
        }
    }
}

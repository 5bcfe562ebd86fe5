//! The ConfigMap that has the claims of hosts until an upgrade is committed. `ingress/src/compat/claims.rs` has its format.

use apimachinery::view::core::v1::ConfigMap;
use kontiki_api::host_claim::{Claimant, Role};

/// Its namespace and name. While it exists, HostClaims do not count.
pub(crate) const RECORD: (&str, &str) = ("kube-system", "kontiki-ingress-hosts");

/// The claimants of a host, without the times at which they left.
pub(crate) fn claimants(record: ConfigMap<'_>, host: &str) -> Option<Vec<Claimant>> {
    let mut lines = record.data().get("hosts")?.lines();
    let words = lines.find_map(|line| line.trim().strip_prefix(host)?.strip_prefix(' '))?.split_whitespace();
    let marks = [("+", Role::Guest), ("=", Role::PermanentGuest), ("?", Role::Waiting), ("", Role::Holder)];
    let claimant = |word: &str| {
        let (rest, role) = marks.into_iter().find_map(|(mark, role)| Some((word.strip_prefix(mark)?, role)))?;
        Some(Claimant::new(rest.split('@').next()?, role))
    };
    Some(words.filter_map(claimant).collect())
}

//! Decides where the unmatched requests of a host go: only to less specific rules of namespaces that may serve it.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::collect::CollectMap as _;

use super::{Builder, Route, wildcard_over};
use crate::route_table::Host;

/// What follows the routes of a host.
pub(super) enum Rest<'r, 'a> {
    /// The proxy goes on to the less specific hosts.
    All,
    /// Copies of some of their routes, and then 404.
    Only(Vec<&'r Route<'a>>),
}

/// The rest of each host. Copies count toward the share of the host's holder; if they exceed it, there are none.
pub(super) fn rests<'r, 'a>(
    hosts: &'r super::Hosts<'a>,
    builder: &mut Builder<'a, '_>,
) -> BTreeMap<&'r Host, Rest<'r, 'a>> {
    let general = hosts.iter().filter(|(host, _)| !matches!(host, Host::Exact(_)));
    let namespaces: BTreeMap<&Host, BTreeSet<&str>> = general
        .map(|(host, routes)| (host, routes.values().map(|route| route.owner.namespace.as_str()).collect()))
        .collect_map();
    let (owners, mut rests) = (builder.owners, BTreeMap::new());
    let mut selections: BTreeMap<_, Vec<&Route<'a>>> = BTreeMap::new();
    // A wildcard comes before its hosts.
    for (host, own) in hosts.iter().rev() {
        let claim = owners.claim_of(host);
        let wider = wildcard_over(host).into_iter().chain([Host::Any]);
        let wider: Vec<Host> = wider.filter(|wider| wider != host && hosts.contains_key(wider)).collect();
        let (permitted, excluded): (BTreeSet<&str>, BTreeSet<&str>) =
            wider.iter().flat_map(|wider| &namespaces[wider]).partition(|it| owners.permits(&claim, it));
        if excluded.is_empty() && wider.iter().all(|wider| matches!(rests.get(wider), Some(Rest::All))) {
            rests.insert(host, Rest::All);
            continue;
        }
        let holder = owners.holder(&claim).unwrap_or_default();
        let mut copies: Vec<&Route<'a>> = Vec::new();
        if !permitted.is_empty() && !builder.budget.is_spent(holder) {
            for wider in &wider {
                let routes = hosts[wider].values().filter(|route| permitted.contains(route.owner.namespace.as_str()));
                copies.extend_from_slice(
                    selections.entry((wider.clone(), permitted.clone())).or_insert_with(|| routes.collect()),
                );
            }
        }
        if !permitted.is_empty() && !builder.budget.charge(holder, copies.iter().map(|route| route.bytes).sum()) {
            copies.clear();
            if let Some(route) = own.values().find(|route| route.owner.namespace == holder) {
                let message = format!("Unmatched requests get 404: {}", builder.budget.refusal(holder));
                builder.warn(route.owner, "TableFull", message);
            }
        }
        rests.insert(host, Rest::Only(copies));
    }
    rests
}

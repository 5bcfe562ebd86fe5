//! The owners of hosts: from the ConfigMap that records them, or else from the proxy's table, to HostClaims.

use ::ingress::migration::{claims_of_ingresses, claims_of_record, claims_of_table};
use ::ingress::translation::ingress::{Claims, Ingress};
use client::Key;
use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_api::host_claim::HostClaim;

use super::{Remaining, SYSTEM};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{CONFIG_MAPS, HOST_CLAIMS, INGRESSES};
use crate::framework::plan::Deletion;
use crate::ingress::class::Classes;
use crate::ingress::hosts::Record;
use crate::ingress::proxy::Proxy;
use crate::ingress::proxy_key;

const CONFIG_MAP: &str = "kontiki-ingress-hosts";
const ENTRY: &str = "hosts";

pub(super) fn remaining(caches: &Caches) -> Remaining {
    // While the ConfigMap exists, it is the record. HostClaims beside it are those of an interrupted migration.
    let config_map = caches.typed::<ConfigMap>(&Key::new(SYSTEM, CONFIG_MAP));
    if let Some(config_map) = config_map.filter(|it| it.metadata.deletion_timestamp.is_none()) {
        let text = config_map.data.unwrap_or_default().remove(ENTRY).unwrap_or_default();
        let deletion = Deletion::new(CONFIG_MAPS, &config_map.metadata, "its claims have become HostClaims");
        return Remaining {
            copies: Record::of(caches).update(&claims_of_record(&text)),
            removals: vec![deletion.into()],
        };
    }

    let copies = served_claims(caches).map(|claims| Record::of(caches).update(&claims));
    Remaining { copies: copies.unwrap_or_default(), removals: Vec::new() }
}

/// The claims that follow from the proxy's table, unless the cluster has a record of its own.
fn served_claims(caches: &Caches) -> Option<Claims> {
    // Only the Ingress controller gives a claim a status.
    let stored: Vec<HostClaim> =
        caches.of(&HOST_CLAIMS).list().iter().filter_map(|entry| entry.decode().ok()).collect();
    if stored.iter().any(|claim| claim.status.is_some()) {
        return None;
    }

    let table = Proxy { caches, key: proxy_key() }.published_table()?;
    let served = claims_of_table(&table).unwrap_or_else(|_| {
        let classes = Classes::of(caches);
        let mut ingresses: Vec<Ingress> =
            caches.of(&INGRESSES).list().iter().filter_map(|entry| entry.decode().ok()).collect();
        ingresses.retain(|ingress| classes.proxy_of(ingress).is_some());
        claims_of_ingresses(&ingresses)
    });

    // An interrupted migration of the table has left nothing but a part of these claims.
    let wanted = Vec::from_iter(served.objects());
    stored.iter().all(|claim| wanted.iter().any(|it| it.spec == claim.spec)).then_some(served)
}

//! `kontiki.io/object-bytes`: the stored size of a namespace's objects.

use api::kind::Kind;
use apimachinery::quantity::Quantity;
use store::View;

use super::{Quota, scope};
use crate::{error::Result, registry::storage::Storage, response::encode};

pub(crate) const NAME: &str = "kontiki.io/object-bytes";

/// Others write a namespace's Events, and a quota's own size changes with the usage in its status.
pub(crate) fn counts(kind: &Kind) -> bool {
    super::counts(kind) && !matches!((kind.group, kind.plural), ("", "events" | "resourcequotas"))
}

pub(crate) fn amount(bytes: u64) -> Quantity {
    bytes.to_string().parse().unwrap_or_default()
}

/// Adds up the objects in a quota's scopes. Without scopes, none is decoded.
pub(super) fn count(storage: &Storage, view: &View, namespace: &str, quota: &Quota) -> Result<Quantity> {
    let mut bytes = 0;
    for resource in storage.resources().iter().filter(|resource| counts(resource.kind)) {
        for row in view.prefix(resource.prefix(namespace).as_bytes(), b"", usize::MAX, 0)?.kvs {
            let decode = || encode::decode(&resource, &storage.decode(&resource, &row)?);
            if quota.is_unscoped() || scope::matches(quota.spec(), resource.kind, &decode()?) {
                bytes += row.value.len() as u64;
            }
        }
    }
    Ok(amount(bytes))
}

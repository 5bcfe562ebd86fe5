//! Divides the right to write a ResourceClaim's status: the allocation belongs to schedulers, and a device's status to its driver.

use apimachinery::{
    Object,
    validation::{Errors, Path},
    view::{
        View as _,
        resource::v1::{ResourceClaim, ResourceClaimStatus},
    },
};

use super::Change;
use crate::{access::authorization::Attributes, error::Result, request::user::SERVICE_ACCOUNT_PREFIX};

const GROUP: &str = "resource.k8s.io";
const CLAIMS: &str = "resourceclaims";
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

pub(super) fn admit(change: &Change<'_>, claim: &Object) -> Result<()> {
    let is_status = change.subresource == "status" && change.kind.group == GROUP && change.kind.plural == CLAIMS;
    let Some(old) = change.old.filter(|_| is_status) else { return Ok(()) };
    let mut errors = Errors::new();
    let path = Path::STATUS;
    let new = ResourceClaim::like(claim).status();
    let old = ResourceClaim::like(old).status();
    let is_rebound = new.allocation() != old.allocation() || new.reserved_for().iter().ne(old.reserved_for());
    if is_rebound
        && let Some(why) = refusal(change, &[""], Attributes { subresource: "binding", ..Attributes::default() })
    {
        errors.forbidden(&path.field("allocation"), format!("changing status.allocation or status.reservedFor: {why}"));
    }
    let prefixes: &[&str] =
        if is_on_its_node(change, new) { &["associated-node:", "arbitrary-node:"] } else { &["arbitrary-node:"] };
    for name in changed_drivers(new, old) {
        let asked = Attributes { subresource: "driver", namespace: change.namespace, name, ..Attributes::default() };
        if let Some(why) = refusal(change, prefixes, asked) {
            errors.forbidden(&path.field("devices"), format!("changing the status of devices of {name}: {why}"));
        }
    }
    change.refuse_invalid(claim, &errors)
}

/// Why the caller may not, unless it has `update` or `patch` behind one of the prefixes.
fn refusal(change: &Change<'_>, prefixes: &[&str], asked: Attributes<'_>) -> Option<String> {
    let asked = Attributes { is_resource: true, group: GROUP, resource: CLAIMS, ..asked };
    let verbs: Vec<String> =
        prefixes.iter().flat_map(|prefix| [format!("{prefix}update"), format!("{prefix}patch")]).collect();
    if verbs.iter().any(|verb| change.authorizer.allows(change.user, &Attributes { verb, ..asked })) {
        return None;
    }
    let why = Attributes { verb: verbs.first()?.as_str(), ..asked }.refusal(change.user);
    Some(format!("{CLAIMS}.{GROUP} is forbidden: {why}"))
}

/// Whoever deallocates a claim may remove the status of its devices.
fn changed_drivers<'a>(new: ResourceClaimStatus<'a>, old: ResourceClaimStatus<'a>) -> Vec<&'a str> {
    let now = new.devices().to_vec();
    let before = old.devices().to_vec();
    let stays_allocated = new.allocation().is_set() && old.allocation().is_set();
    let removed = before.iter().filter(|device| stays_allocated && !now.contains(device));
    let changed = now.iter().filter(|device| !before.contains(device)).chain(removed);
    let mut drivers: Vec<&str> = changed.map(|device| device.driver()).collect();
    drivers.sort_unstable();
    drivers.dedup();
    drivers
}

/// Whether the caller is a service account whose token is bound to the only node of the allocation.
fn is_on_its_node(change: &Change<'_>, status: ResourceClaimStatus<'_>) -> bool {
    let Some([node]) = change.user.extra.get(NODE_NAME).map(Vec::as_slice) else { return false };
    let [term] = status.allocation().node_selector().node_selector_terms().to_vec()[..] else { return false };
    let [field] = term.match_fields().to_vec()[..] else { return false };
    change.user.name.starts_with(SERVICE_ACCOUNT_PREFIX)
        && (field.key(), field.operator()) == ("metadata.name", "In")
        && field.values().iter().eq([node.as_str()])
}

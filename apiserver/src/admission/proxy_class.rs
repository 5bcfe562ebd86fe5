//! Checks the classes of the built-in proxies: which nodes get their keys, and who shares an address. Kubernetes has no such plugin.

use api::{
    Object, names,
    status::Status,
    validation::{Errors, Path},
};

use super::{Change, Operation, kontiki_kinds::is_committed, node_restriction::is_own_label};
use crate::error::Result;

pub(super) const CONTROLLER: &str = "kontiki.io/ingress-controller";
pub(super) const SEPARATE_CONTROLLER: &str = "kontiki.io/separate-ingress-controller";
const BUILT_IN: &str = "kontiki";
const NODES: &str = "kontiki.io/proxy-nodes";
const SHARED: &str = "kontiki.io/shared-address";

pub(super) async fn admit(change: &Change<'_>, class: &Object) -> Result<()> {
    let is_for_ingresses = change.is("networking.k8s.io", "ingressclasses");
    if !is_for_ingresses && !change.is("gateway.networking.k8s.io", "gatewayclasses") {
        return Ok(());
    }
    let controller = class.str_at("spec.controller");
    let has_proxy = !is_for_ingresses || class.name() == BUILT_IN || controller == SEPARATE_CONTROLLER;
    let is_new = change.operation == Operation::Create;
    if is_new && !has_proxy && controller == CONTROLLER && class.annotation(SHARED) != Some("true") {
        change.warnings.add(format!(
            "the hosts of this class also answer at the address of IngressClass {BUILT_IN}: for an address of its own, create \
             it with the controller {SEPARATE_CONTROLLER}; otherwise annotate it with {SHARED}=true"
        ));
    }
    // A value that is stored already stops no other change.
    let stored = change.old.and_then(|old| old.annotation(NODES));
    let Some(label) = class.annotation(NODES).filter(|label| stored != Some(*label)) else { return Ok(()) };
    let is_valid =
        |(key, value): &(&str, &str)| names::qualified_name(key).is_empty() && names::label_value(value).is_empty();
    let why = match label.split_once('=').filter(is_valid) {
        _ if !has_proxy => "belongs on the class that has the proxy: annotate IngressClass kontiki",
        Some((key, _)) if !is_own_label(key) => {
            if is_committed(change).await? {
                return Ok(());
            }
            "would be ignored by a leader of 0.2.0: run `kontiki upgrade --commit` first"
        }
        _ => "must be one label that a node cannot give itself, such as node-restriction.kubernetes.io/edge=true",
    };
    let mut errors = Errors::default();
    errors.invalid(&Path::Root.field("metadata.annotations").key(NODES), label, why);
    Err(Status::invalid(change.kind.grouped_kind(), class.name(), &errors).into())
}

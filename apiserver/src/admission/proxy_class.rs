//! Checks the classes of the built-in proxies: which nodes get their keys, and who shares an address. Kubernetes has no such plugin.

use apimachinery::{
    Object,
    facts::class::{SHARED_ADDRESS, shares_address_unmarked},
    names,
    validation::{Errors, Path},
    view::{
        View as _,
        networking::v1::{Ingress, IngressClass},
    },
};
use kontiki_api::node_identity::is_own_label;

use super::{Change, Operation, node_restriction::PROXY_LABEL};
use crate::{error::Result, registry::storage::object_of};

pub(super) const CONTROLLER: &str = "kontiki.io/ingress-controller";
pub(super) const SEPARATE_CONTROLLER: &str = "kontiki.io/separate-ingress-controller";
const BUILT_IN: &str = "kontiki";
const NODES: &str = "kontiki.io/proxy-nodes";
const CONTROLLERS_USER: &str = "system:kube-controller-manager";

pub(super) fn admit(change: &Change<'_>, class: &Object) -> Result<()> {
    if change.is("networking.k8s.io", "ingresses") {
        warn_of_two_classes(change, class);
    }
    let is_for_ingresses = change.is("networking.k8s.io", "ingressclasses");
    if !is_for_ingresses && !change.is("gateway.networking.k8s.io", "gatewayclasses") {
        return Ok(());
    }
    let controller = IngressClass::like(class).spec().controller();
    let has_proxy = !is_for_ingresses || class.name() == BUILT_IN || controller == SEPARATE_CONTROLLER;
    let is_new = change.operation == Operation::Create;
    if is_new && !has_proxy && shares_address_unmarked(class.name(), controller, |key| class.annotation(key)) {
        change.warnings.add(format!(
            "this class is not served, because its hosts would answer at the address of IngressClass {BUILT_IN}: for an address \
             of its own, create it with the controller {SEPARATE_CONTROLLER}; otherwise annotate it with {SHARED_ADDRESS}=true"
        ));
    }
    if is_new && controller.starts_with("kontiki.io/") && ![CONTROLLER, SEPARATE_CONTROLLER].contains(&controller) {
        change.warnings.add(format!("no controller serves this class: use {CONTROLLER} or {SEPARATE_CONTROLLER}"));
    }
    // A value that is stored already stops no other change.
    let stored = change.old.and_then(|old| old.annotation(NODES));
    let Some(label) = class.annotation(NODES).filter(|label| stored != Some(*label)) else { return Ok(()) };
    let is_valid =
        |(key, value): &(&str, &str)| names::qualified_name(key).is_empty() && names::label_value(value).is_empty();
    let why = match label.split_once('=').filter(is_valid) {
        _ if !has_proxy => "belongs on the class that has the proxy: annotate IngressClass kontiki",
        Some((key, _)) if !is_own_label(key) => return Ok(()),
        _ => "must be one label that a node cannot give itself, such as node-restriction.kubernetes.io/edge=true",
    };
    let mut errors = Errors::default();
    errors.invalid(&Path::Root.field("metadata.annotations").key(NODES), label, why);
    change.refuse_invalid(class, &errors)
}

/// A class that was filled in by default would keep an Ingress public when it is moved by the annotation.
fn warn_of_two_classes(change: &Change<'_>, ingress: &Object) {
    let field = Ingress::like(ingress).spec().ingress_class_name().unwrap_or_default();
    let annotation = apimachinery::facts::class::INGRESS_CLASS_ANNOTATION;
    if !field.is_empty() && ingress.annotation(annotation).is_some_and(|class| class != field) {
        change.warnings.add(format!("the class stays {field} in spite of {annotation}: change spec.ingressClassName"));
    }
}

/// Refuses to delete what would come back without the operator's restrictions.
pub(super) fn guard_deletion(change: &Change<'_>) -> Result<()> {
    let Some(old) = change.old.filter(|_| change.user.name != CONTROLLERS_USER) else { return Ok(()) };
    if change.is("networking.k8s.io", "ingressclasses") && old.name() == BUILT_IN && old.annotation(NODES).is_some() {
        let why = format!(
            "it would come back without {NODES}, and any node could get the TLS keys: remove that annotation first"
        );
        return Err(change.forbidden(old.name(), &why));
    }
    if !change.is("", "services") || change.namespace != "kube-system" {
        return Ok(());
    }
    let Some(name) = old.name().strip_prefix("kontiki-ingress-") else { return Ok(()) };
    let Some(class) = change.storage.lookup("networking.k8s.io", "ingressclasses", "", name)? else { return Ok(()) };
    if old.label(PROXY_LABEL) == Some(old.name())
        && IngressClass::of(&object_of(&class, IngressClass::TYPE)?).spec().controller() == SEPARATE_CONTROLLER
    {
        let why = format!(
            "it would come back with any free address and for all clients: edit it, or delete IngressClass {name}"
        );
        return Err(change.forbidden(old.name(), &why));
    }
    Ok(())
}

//! DefaultIngressClass: an Ingress that names no class gets the default one.

use apimachinery::{
    Object,
    facts::class::{ingress_class, is_default_ingress_class},
    view::{
        View as _,
        networking::v1::{Ingress, IngressClass},
    },
};

use super::{Change, default_class};
use crate::error::Result;

const GROUP: &str = "networking.k8s.io";

pub(super) fn admit(change: &Change<'_>, ingress: &mut Object) -> Result<()> {
    if !change.creates(GROUP, "ingresses") {
        return Ok(());
    }
    if named(Ingress::like(&*ingress)).is_none()
        && let Some(class) = find(change)?
    {
        Ingress::edit(ingress).spec().ingress_class_name().set(class);
    }
    Ok(())
}

/// The class that an Ingress names.
pub(super) fn named(ingress: Ingress<'_>) -> Option<&str> {
    ingress_class(ingress.spec().ingress_class_name(), |key| ingress.metadata().annotations().get(key))
}

/// The name of the default class.
pub(super) fn find(change: &Change<'_>) -> Result<Option<String>> {
    let is_marked = |class: &Object| is_default_ingress_class(|key| class.annotation(key));
    default_class::find(change, IngressClass::TYPE, GROUP, "ingressclasses", is_marked)
}

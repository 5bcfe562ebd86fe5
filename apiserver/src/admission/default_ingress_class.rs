//! DefaultIngressClass: an Ingress that names no class gets the default one.

use api::{
    Object,
    view::{
        View as _,
        networking::v1::{Ingress, IngressClass},
    },
};

use super::{Change, Operation, default_class};
use crate::error::Result;

const GROUP: &str = "networking.k8s.io";
/// How Ingresses named their class before there was a field for it.
const OLD: &str = "kubernetes.io/ingress.class";
const MARK: &str = "ingressclass.kubernetes.io/is-default-class";

pub(super) fn admit(change: &Change<'_>, ingress: &mut Object) -> Result<()> {
    if !change.is(GROUP, "ingresses") || change.operation != Operation::Create {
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
    ingress.spec().ingress_class_name().or_else(|| ingress.metadata().annotations().get(OLD))
}

/// The name of the default class.
pub(super) fn find(change: &Change<'_>) -> Result<Option<String>> {
    default_class::find(change, IngressClass::TYPE, GROUP, "ingressclasses", &[MARK])
}

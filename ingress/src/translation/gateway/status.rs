//! The status of a Gateway, and of the listeners that it or a ListenerSet has.

use std::net::IpAddr;

use apimachinery::view::View as _;
use serde_json::{Value, json};

use super::conditions::{self, Condition, Fault};
use super::listeners::Listener;
use super::views::GatewayStatus;
use super::{Builder, GROUP, Input};
use crate::translation::Metadata;
use crate::translation::checks::quoted;

/// The CRD's limit.
const ADDRESSES_MAX: usize = 16;

impl<'a> Builder<'a> {
    pub(super) fn listeners_of<'s>(&'s self, owner: &'s Metadata) -> impl Iterator<Item = &'s Listener<'a>> {
        self.listeners.iter().filter(move |listener| std::ptr::eq(listener.owner.metadata, owner))
    }

    /// The Gateway's `Accepted`, and why it serves nothing if it does not.
    fn accepted(&self) -> (Condition, Option<Fault>) {
        let own: Vec<&Listener<'_>> = self.listeners_of(&self.input.gateway.metadata).collect();
        let broken =
            own.iter().filter_map(|it| Some(format!("listener {}: {}", quoted(&it.spec.name), it.fault()?.message)));
        let broken: Vec<String> = broken.collect();
        let message = if own.is_empty() { "there is no listener".to_owned() } else { broken.join("; ") };
        // The listeners of ListenerSets count as the Gateway's.
        let serves = self.listeners.iter().any(|listener| listener.fault().is_none());
        let invalid = (!serves).then(|| Fault::new("Invalid", message.as_str()));
        let has_any = self.listeners.iter().any(Listener::is_accepted);
        match &self.rejected {
            Some(fault) => {
                (Condition::unless("Accepted", Some(fault)), Some(Fault::new("Invalid", fault.message.as_str())))
            }
            None if has_any && own.iter().all(|it| it.is_accepted()) => (Condition::unless("Accepted", None), invalid),
            None => (Condition::new("Accepted", has_any, "ListenersNotValid", message), invalid),
        }
    }

    fn resolved_refs(&self) -> Condition {
        let listener = self.listeners_of(&self.input.gateway.metadata).find(|listener| !listener.is_resolved());
        let of_listener = listener.map(|it| {
            Fault::new("ListenersNotResolved", format!("listener {} has an invalid reference", quoted(&it.spec.name)))
        });
        Condition::unless("ResolvedRefs", self.scope.policies.identity.as_ref().err().or(of_listener.as_ref()))
    }

    pub(super) fn listener_statuses(&self, owner: &Metadata, old: &Value, pending: Option<&Fault>) -> Vec<Value> {
        let status = |listener: &Listener<'a>| {
            let known = GatewayStatus::of(old).listeners().iter().find(|old| old.name() == listener.spec.name);
            let old = known.unwrap_or_default().conditions();
            let kinds: Vec<Value> = listener.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
            let new = listener.conditions(pending, &self.listeners);
            json!({
                "name": listener.spec.name, "supportedKinds": kinds, "attachedRoutes": listener.attached_routes,
                "conditions": conditions::merged(old, &new, owner.generation, self.input.now),
            })
        };
        self.listeners_of(owner).map(status).collect()
    }

    /// The Gateway's status, and that of each ListenerSet if it changes. `unusable` is a fault of its addresses.
    pub(super) fn statuses(&self, unusable: Option<Fault>) -> (Value, Vec<Option<Value>>) {
        let Input { gateway, proxy, now, .. } = *self.input;
        let (accepted, invalid) = self.accepted();
        let asks = gateway.spec.addresses.iter().any(|address| !address.value.is_empty());
        let why_no_address = proxy.why_no_address.as_deref().filter(|_| proxy.addresses.is_empty());
        let unusable = unusable.or(why_no_address.filter(|_| asks).map(|why| Fault::new("AddressNotUsable", why)));
        let unavailable = proxy.why_unavailable.as_deref().map(|why| Fault::new("Pending", why));
        let no_address = proxy.addresses.is_empty().then(|| {
            Fault::new("AddressNotAssigned", why_no_address.unwrap_or("the proxy's Service has no address yet"))
        });
        let pending = invalid.or(unusable).or(unavailable).or(no_address);
        let addresses = proxy.addresses.iter().take(ADDRESSES_MAX).map(|address| {
            let kind = if address.parse::<IpAddr>().is_ok() { "IPAddress" } else { "Hostname" };
            json!({"type": kind, "value": address})
        });
        let mut own = vec![accepted, Condition::unless("Programmed", pending.as_ref()), self.resolved_refs()];
        if gateway.spec.tls.frontend.all().any(|validation| validation.is_optional()) {
            let message = "clients without a valid certificate are served";
            own.push(Condition::new("InsecureFrontendValidationMode", true, "ConfigurationChanged", message));
        }
        let old = GatewayStatus::of(&gateway.status).conditions();
        let mut status = json!({
            "addresses": addresses.collect::<Vec<Value>>(),
            "conditions": conditions::merged(old, &own, gateway.metadata.generation, now),
            "listeners": self.listener_statuses(&gateway.metadata, &gateway.status, pending.as_ref()),
        });
        let (of_sets, attached): (_, Vec<bool>) =
            self.sets.iter().map(|set| self.set_status(set, pending.as_ref())).unzip();
        // Older CRDs lack the field.
        if attached.contains(&true) {
            let count = attached.iter().filter(|is_attached| **is_attached).count();
            GatewayStatus::edit(&mut status).attached_listener_sets().set_json(count);
        }
        (status, of_sets)
    }
}

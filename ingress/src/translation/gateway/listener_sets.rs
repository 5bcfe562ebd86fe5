//! ListenerSets: which of them a Gateway admits, in which order their listeners count, and their statuses.

use std::collections::BTreeSet;

use apimachinery::view::View as _;
use serde_json::{Value, json};

use super::conditions::{self, Condition, Fault};
use super::listeners::{self, Listener, Owner};
use super::objects::ListenerSet;
use super::views::GatewayStatus;
use super::{Builder, CONTROLLER_NAME, contained};
use crate::translation::RULE_BYTES;
use crate::translation::checks::quoted;

/// Of a Gateway and its ListenerSets together. Each port takes a node port.
const LISTENERS_MAX: usize = 1024;
const PORTS_MAX: usize = 128;
/// Every route and every other listener looks at a listener, also at one that is refused.
const LISTENER_STEPS: usize = 100_000;

impl<'a> Builder<'a> {
    /// Why the Gateway takes none of a set's listeners.
    pub(super) fn refusal(&self, set: &ListenerSet) -> Option<Fault> {
        let gateway = self.input.gateway;
        let (own, other) = (&gateway.metadata.namespace, &set.metadata.namespace);
        if !gateway.spec.allowed_listeners.namespaces.admit("None", own, other, self.input.cluster) {
            return Some(Fault::new("NotAllowed", "the Gateway's allowedListeners does not admit this namespace"));
        }
        if let Some(fault) = self.left_out.get(&(other.as_str(), set.metadata.name.as_str())) {
            return Some(fault.clone());
        }
        self.rejected.as_ref().map(|_| Fault::new("ParentNotAccepted", "the Gateway is not accepted: see its status"))
    }

    /// Adds the listeners of the sets after the Gateway's own, those of the oldest first.
    pub(super) fn add_listener_sets(&mut self) {
        let mut admitted: Vec<&'a ListenerSet> = self.sets.iter().filter(|set| self.refusal(set).is_none()).collect();
        admitted.sort_by_key(|set| set.metadata.seniority());
        let mut ports: BTreeSet<(u16, bool)> = self.listeners.iter().filter_map(|listener| listener.port).collect();
        let mut count = self.listeners.len();
        for set in admitted {
            let (owner, namespace) = (Owner { kind: "ListenerSet", metadata: &set.metadata }, &set.metadata.namespace);
            let new = |spec| Listener::new(self.input.gateway, owner, spec, &mut self.scope);
            let own = if self.budget.work(namespace, set.spec.listeners.len() * LISTENER_STEPS) {
                contained(owner.kind, owner.metadata, || set.spec.listeners.iter().map(new).collect::<Vec<_>>())
            } else {
                Err(Fault::new("TableFull", self.budget.refusal(namespace)))
            };
            self.budget.pay(namespace, self.scope.resolver.take_cost());
            let Ok(mut own) = own.map_err(|fault| self.left_out.insert((namespace, &set.metadata.name), fault)) else {
                continue;
            };
            if !self.budget.charge(namespace, own.len() * RULE_BYTES) {
                own.iter_mut().for_each(|it| it.reject(Fault::new("TableFull", self.budget.refusal(namespace))));
            }
            listeners::find_conflicts(&mut own, &self.listeners);
            for listener in &mut own {
                let Some(port) = listener.port else { continue };
                if count < LISTENERS_MAX && (ports.len() < PORTS_MAX || ports.contains(&port)) {
                    count += 1;
                    ports.insert(port);
                } else {
                    let message = format!(
                        "a Gateway can have {LISTENERS_MAX} listeners on {PORTS_MAX} ports: use another Gateway"
                    );
                    listener.reject(Fault::new("TooManyListeners", message));
                }
            }
            self.listeners.extend(own);
        }
    }

    /// A set's new status if that changes, and whether the set is attached.
    pub(super) fn set_status(&self, set: &ListenerSet, pending: Option<&Fault>) -> (Option<Value>, bool) {
        let own: Vec<&Listener<'_>> = self.listeners_of(&set.metadata).collect();
        let broken =
            own.iter().filter_map(|it| Some(format!("listener {}: {}", quoted(&it.spec.name), it.fault()?.message)));
        let broken: Vec<String> = broken.collect();
        let none_valid = || (broken.len() == own.len()).then(|| Fault::new("ListenersNotValid", broken.join("; ")));
        let refusal = self.refusal(set).or_else(none_valid);
        let accepted = match &refusal {
            Some(fault) => Condition::unless("Accepted", Some(fault)),
            None if broken.is_empty() => Condition::new("Accepted", true, "Accepted", mark()),
            None => Condition::new("Accepted", true, "ListenersNotValid", format!("{}; {}", mark(), broken.join("; "))),
        };
        let pending = pending.map(|_| Fault::new("Pending", "the Gateway is not programmed: see its status"));
        let new = [accepted, Condition::unless("Programmed", refusal.as_ref().or(pending.as_ref()))];
        let old = GatewayStatus::of(&set.status);
        let conditions = conditions::merged(old.conditions(), &new, set.metadata.generation, self.input.now);
        let listeners = Some(self.listener_statuses(&set.metadata, &set.status, pending.as_ref()));
        let listeners = json!(listeners.filter(|all| !all.is_empty()));
        let changes = conditions != old.conditions().to_json() || listeners != old.listeners().to_json();
        (changes.then(|| json!({"conditions": conditions, "listeners": listeners})), refusal.is_none())
    }
}

/// Begins the message of an accepted set, whose status has no field for its controller. It is a stored format and must not change.
fn mark() -> String {
    format!("attached by {CONTROLLER_NAME}")
}

impl ListenerSet {
    /// Its new status if this controller has accepted it, but does not serve its Gateway now.
    pub fn detached(&self, now: &str) -> Option<Value> {
        let old = GatewayStatus::of(&self.status).conditions();
        old.iter().find(|it| it.message().starts_with(&mark()))?;
        let fault = Fault::new("ParentNotAccepted", "the Gateway does not exist, or is no longer served");
        let new = ["Accepted", "Programmed"].map(|kind| Condition::unless(kind, Some(&fault)));
        Some(json!({"conditions": conditions::merged(old, &new, self.metadata.generation, now), "listeners": null}))
    }
}

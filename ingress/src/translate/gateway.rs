//! Translates one Gateway and the routes that name it to the table of its proxy, and to their statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::{Value, json};

use self::conditions::{Condition, Fault};
use self::listeners::Listener;
use self::matches::Rank;
pub use self::objects::{BackendTlsPolicy, Gateway, GatewayClass, Infrastructure, ReferenceGrant, Route};
use self::rules::Rules;
use super::budget::{self, Budget};
use super::checks::quoted;
use super::resolver::Resolver;
use super::{Cluster, Configuration, Reference};
use crate::table::{self, Host, Rule, ServerName, VirtualHost};

mod conditions;
mod filters;
mod listeners;
mod matches;
mod objects;
mod rules;

/// The API group.
pub const GROUP: &str = "gateway.networking.k8s.io";
/// The `controllerName` of the built-in implementation.
pub const CONTROLLER_NAME: &str = "kontiki.io/gateway-controller";

/// Everything that one translation reads.
pub struct Input<'a> {
    /// The Gateway.
    pub gateway: &'a Gateway,
    /// Its class.
    pub class: &'a GatewayClass,
    /// The routes whose spec or status names it.
    pub routes: &'a [Route],
    /// All ReferenceGrants.
    pub grants: &'a [ReferenceGrant],
    /// All BackendTLSPolicies.
    pub policies: &'a [BackendTlsPolicy],
    /// Services, Secrets and namespaces.
    pub cluster: &'a dyn Cluster,
    /// The state of its proxy.
    pub proxy: &'a ProxyState,
    /// The time in RFC 3339.
    pub now: &'a str,
}

/// How far a proxy has come.
#[derive(Clone, Debug, Default)]
pub struct ProxyState {
    /// The addresses of its Service.
    pub addresses: Vec<String>,
    /// Why its Service has no address, if that is known.
    pub why_no_address: Option<String>,
    /// Why no pod is ready, if none is.
    pub why_unavailable: Option<String>,
}

/// The result of a translation.
#[derive(Debug)]
pub struct Output {
    /// What the proxy serves.
    pub configuration: Configuration,
    /// The ports of its Service. Without any, the Gateway needs no proxy.
    pub ports: BTreeSet<u16>,
    /// The addresses that the Gateway asks for.
    pub addresses: Vec<IpAddr>,
    /// The Gateway's `addresses`, `conditions` and `listeners`.
    pub status: Value,
    /// For each route of the input, its new `status.parents` if that changes.
    pub route_parents: Vec<Option<Vec<Value>>>,
}

/// What references are resolved against.
struct Scope<'a> {
    resolver: Resolver<'a>,
    grants: &'a [ReferenceGrant],
    policies: &'a [BackendTlsPolicy],
}

impl Scope<'_> {
    /// Checked before the object is looked up, so that a status does not reveal what another namespace holds.
    fn permit(&self, kind: &str, namespace: &str, to: &Reference) -> Result<(), Fault> {
        if to.namespace == namespace || self.grants.iter().any(|grant| grant.permits(kind, namespace, to)) {
            return Ok(());
        }
        let Reference { kind: to_kind, namespace: to_namespace, name } = to;
        let message = format!(
            "{to_kind} {to_namespace}/{name} needs a ReferenceGrant in its namespace, from {kind} in {namespace}"
        );
        Err(Fault::new("RefNotPermitted", message))
    }
}

struct Builder<'a> {
    input: &'a Input<'a>,
    scope: Scope<'a>,
    budget: &'a mut Budget,
    listeners: Vec<Listener<'a>>,
    rejected: Option<Fault>,
    /// By the index of the listener, with the oldest route first.
    hosts: BTreeMap<(usize, Host), Vec<(Rank, Rule)>>,
}

/// Translates a Gateway of a built-in class.
pub fn translate(input: &Input<'_>) -> Output {
    budget::fit(|budget| translate_within(input, budget), |output| &output.configuration)
}

fn translate_within(input: &Input<'_>, budget: &mut Budget) -> Output {
    let mut scope = Scope { resolver: Resolver::new(input.cluster), grants: input.grants, policies: input.policies };
    let listeners = listeners::validate(input.gateway, &mut scope);
    // The listeners' certificates do not count toward the share of a route's namespace.
    scope.resolver.take_bytes();
    let addresses = addresses(input.gateway);
    let rejected = rejection(input).or_else(|| addresses.as_ref().err().cloned());
    let mut builder = Builder { input, scope, budget, listeners, rejected, hosts: BTreeMap::new() };
    let mut by_age: Vec<(usize, &Route)> = input.routes.iter().enumerate().collect();
    by_age.sort_by(|(_, one), (_, other)| one.metadata.seniority().cmp(&other.metadata.seniority()));
    let mut route_parents = vec![None; input.routes.len()];
    let (namespace, name) = (&input.gateway.metadata.namespace, &input.gateway.metadata.name);
    for (index, route) in by_age {
        route_parents[index] = with_entries(route, namespace, name, builder.attach(route), input.now);
    }
    let ports =
        builder.listeners.iter().filter(|_| builder.rejected.is_none()).filter_map(|listener| listener.port).collect();
    let status = builder.status();
    let served = builder.served();
    let configuration = builder.scope.resolver.finish(served);
    Output { configuration, ports, addresses: addresses.unwrap_or_default(), status, route_parents }
}

/// The new `status.parents` of a route, without this controller's entries for a Gateway that it no longer serves.
pub fn detached(route: &Route, namespace: &str, name: &str) -> Option<Vec<Value>> {
    with_entries(route, namespace, name, Vec::new(), "")
}

/// The `conditions` of a built-in class.
pub fn class_conditions(class: &GatewayClass, now: &str) -> Value {
    let accepted = Condition::unless("Accepted", class_fault(class).as_ref());
    conditions::merged(&class.status["conditions"], &[accepted], class.metadata.generation, now)
}

/// The `conditions` of a Gateway or a class that is no longer served.
pub fn unserved_conditions(old: &Value, generation: i64, now: &str, why: &str) -> Value {
    let fault = Fault::new("Pending", why);
    let present = |kind: &&str| old.as_array().into_iter().flatten().any(|condition| condition["type"] == *kind);
    let kinds = ["Accepted"].into_iter().chain(["Programmed"].into_iter().filter(present));
    let new: Vec<Condition> = kinds.map(|kind| Condition::unless(kind, Some(&fault))).collect();
    conditions::merged(old, &new, generation, now)
}

fn class_fault(class: &GatewayClass) -> Option<Fault> {
    let message = "a GatewayClass takes no parameters: remove parametersRef";
    (!class.spec.parameters_ref.is_null()).then(|| Fault::new("InvalidParameters", message))
}

fn rejection(input: &Input<'_>) -> Option<Fault> {
    let spec = &input.gateway.spec;
    let unsupported = |field: &str| Some(Fault::new("Invalid", format!("{field} is not supported: remove it")));
    if !spec.infrastructure.parameters_ref.is_null() {
        Some(Fault::new("InvalidParameters", "a Gateway takes no parameters: remove infrastructure.parametersRef"))
    } else if !spec.tls.is_empty() {
        unsupported("spec.tls (client certificates)")
    } else if spec.allowed_listeners["namespaces"]["from"].as_str().is_some_and(|from| from != "None") {
        unsupported("spec.allowedListeners (ListenerSets)")
    } else if spec.default_scope.as_deref().is_some_and(|scope| scope != "None") {
        unsupported("spec.defaultScope")
    } else {
        class_fault(input.class)
    }
}

fn addresses(gateway: &Gateway) -> Result<Vec<IpAddr>, Fault> {
    let unsupported = |message: String| Fault::new("UnsupportedAddress", message);
    let mut wanted: Vec<IpAddr> = Vec::new();
    for address in &gateway.spec.addresses {
        if let Some(kind) = address.r#type.as_deref().filter(|kind| *kind != "IPAddress") {
            return Err(unsupported(format!("address type {} is not supported: use IPAddress", quoted(kind))));
        }
        if address.value.is_empty() {
            continue;
        }
        let parsed: IpAddr = address
            .value
            .parse()
            .map_err(|_| unsupported(format!("{} is not an IP address", quoted(&address.value))))?;
        if wanted.iter().any(|other| other.is_ipv6() == parsed.is_ipv6()) {
            return Err(unsupported("a Gateway can have only one address of each IP family".to_owned()));
        }
        wanted.push(parsed);
    }
    Ok(wanted)
}

/// Replaces this controller's entries for one Gateway in place, and leaves all others as they are.
fn with_entries(
    route: &Route,
    namespace: &str,
    name: &str,
    mut own: Vec<(&Value, Vec<Condition>)>,
    now: &str,
) -> Option<Vec<Value>> {
    let entry = |parent: &Value, old: &Value, new: &[Condition]| {
        let conditions = conditions::merged(old, new, route.metadata.generation, now);
        json!({"parentRef": parent, "controllerName": CONTROLLER_NAME, "conditions": conditions})
    };
    let mut parents = Vec::new();
    for old in route.parent_statuses() {
        if old["controllerName"] != CONTROLLER_NAME || route.parent(&old["parentRef"], namespace, name).is_none() {
            parents.push(old.clone());
        } else if let Some(index) = own.iter().position(|(parent, _)| **parent == old["parentRef"]) {
            let (parent, new) = own.remove(index);
            parents.push(entry(parent, &old["conditions"], &new));
        }
    }
    parents.extend(own.iter().map(|(parent, new)| entry(parent, &Value::Null, new)));
    (parents != route.parent_statuses()).then_some(parents)
}

impl Builder<'_> {
    /// Adds a route's rules. Returns the conditions for each of its references to this Gateway.
    fn attach<'r>(&mut self, route: &'r Route) -> Vec<(&'r Value, Vec<Condition>)> {
        let gateway = &self.input.gateway.metadata;
        let mut places: BTreeSet<(usize, Host)> = BTreeSet::new();
        let mut verdicts: Vec<(&Value, Option<Fault>)> = Vec::new();
        for written in &route.spec.parent_refs {
            let Some(parent) = route.parent(written, &gateway.namespace, &gateway.name) else { continue };
            if verdicts.iter().all(|(known, _)| *known != written) {
                verdicts.push((written, self.places(route, &parent).map(|found| places.extend(found)).err()));
            }
        }
        if verdicts.is_empty() {
            return Vec::new();
        }
        let rules = self.rules(route, places.len()).unwrap_or_else(|fault| {
            places.clear();
            for (_, verdict) in &mut verdicts {
                verdict.get_or_insert_with(|| fault.clone());
            }
            Rules::default()
        });
        let attached: BTreeSet<usize> = places.iter().map(|(index, _)| *index).filter(|_| rules.valid > 0).collect();
        for index in attached {
            self.listeners[index].attached_routes += 1;
        }
        for (index, host) in places {
            if self.listeners[index].receives(&host, &self.listeners) {
                self.hosts.entry((index, host)).or_default().extend(rules.ranked.iter().cloned());
            }
        }
        let invalid = rules.invalid.join("; ");
        let conditions = |fault: Option<Fault>| {
            let fault = fault.or_else(|| (rules.valid == 0).then(|| Fault::new("UnsupportedValue", invalid.as_str())));
            let mut conditions = vec![
                Condition::unless("Accepted", fault.as_ref()),
                Condition::unless("ResolvedRefs", rules.unresolved.as_ref()),
            ];
            if fault.is_none() && !invalid.is_empty() {
                conditions.push(Condition::new(
                    "PartiallyInvalid",
                    true,
                    "UnsupportedValue",
                    format!("Dropped Rule {invalid}"),
                ));
            }
            conditions
        };
        verdicts.into_iter().map(|(parent, fault)| (parent, conditions(fault))).collect()
    }

    /// A route's rules for so many hosts, unless they exceed its namespace's share of the table.
    fn rules(&mut self, route: &Route, copies: usize) -> Result<Rules, Fault> {
        if copies == 0 {
            let mut apart = Scope { resolver: Resolver::new(self.input.cluster), ..self.scope };
            return Ok(rules::translate(route, copies, &mut apart));
        }
        let namespace = &route.metadata.namespace;
        if !self.budget.is_spent(namespace) {
            let rules = rules::translate(route, copies, &mut self.scope);
            if self.budget.charge(namespace, rules.charge(copies) + self.scope.resolver.take_bytes()) {
                return Ok(rules);
            }
        }
        Err(Fault::new("TableFull", self.budget.refusal(namespace)))
    }

    /// The listeners and hosts that one parent reference attaches a route to.
    fn places(&self, route: &Route, parent: &objects::ObjectRef) -> Result<Vec<(usize, Host)>, Fault> {
        if let Some(fault) = &self.rejected {
            return Err(Fault::new("NoMatchingParent", format!("the Gateway is not accepted: {}", fault.message)));
        }
        let hosts = route.spec.hostnames.iter().map(|name| listeners::host(name)).collect::<Result<Vec<_>, _>>();
        let hosts = hosts.map_err(|why| Fault::new("UnsupportedValue", why))?;
        let hosts = if hosts.is_empty() { vec![Host::Any] } else { hosts };
        let mut candidates: Vec<_> = self.listeners.iter().enumerate().collect();
        candidates.retain(|(_, listener)| {
            parent.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
                && parent.port.is_none_or(|port| port == listener.spec.port)
        });
        if candidates.is_empty() {
            return Err(Fault::new("NoMatchingParent", "the Gateway has no listener with this sectionName and port"));
        }
        candidates.retain(|(_, listener)| listener.allows(self.input.gateway, route, &self.scope));
        if candidates.is_empty() {
            let message = "no listener's allowedRoutes admits this kind from this namespace";
            return Err(Fault::new("NotAllowedByListeners", message));
        }
        let mut places = Vec::new();
        for (index, listener) in candidates {
            places.extend(listener.intersection(&hosts).into_iter().map(|host| (index, host)));
        }
        if places.is_empty() {
            return Err(Fault::new(
                "NoMatchingListenerHostname",
                "none of the hostnames matches a listener's hostname",
            ));
        }
        Ok(places)
    }

    /// The listeners of the table. A host falls through to less specific ones only within its own listener.
    fn served(&mut self) -> Vec<table::Listener> {
        let mut ports: BTreeMap<u16, table::Listener> = BTreeMap::new();
        for (index, listener) in self.listeners.iter().enumerate() {
            let Some(port) = listener.port.filter(|_| self.rejected.is_none() && listener.fault().is_none()) else {
                continue;
            };
            let served =
                ports.entry(port).or_insert_with(|| table::Listener { port, tls: listener.tls, ..Default::default() });
            let name = |certificate: String| ServerName { host: listener.host.clone(), certificate };
            served.certificates.extend(listener.certificate.clone().map(name));
            self.hosts.entry((index, listener.host.clone())).or_default();
            for ((_, host), ranked) in self.hosts.iter_mut().filter(|((owner, _), _)| *owner == index) {
                ranked.sort_by_key(|(rank, _)| *rank);
                let rules = ranked.drain(..).map(|(_, rule)| rule).collect();
                served.hosts.push(VirtualHost { host: host.clone(), rules, fall_through: *host != listener.host });
            }
        }
        // Requests for a broken listener must not reach the routes of a wider one.
        for listener in self.listeners.iter().filter(|listener| listener.fault().is_some()) {
            if let Some(served) = listener.port.and_then(|port| ports.get_mut(&port))
                && served.hosts.iter().all(|known| known.host != listener.host)
            {
                served.hosts.push(VirtualHost { host: listener.host.clone(), ..VirtualHost::default() });
            }
        }
        ports.into_values().collect()
    }

    fn accepted(&self) -> (Condition, Option<Fault>) {
        let broken = self.listeners.iter().filter_map(|listener| {
            Some(format!("listener {}: {}", quoted(&listener.spec.name), listener.fault()?.message))
        });
        let broken: Vec<String> = broken.collect();
        let message = if self.listeners.is_empty() { "there is no listener".to_owned() } else { broken.join("; ") };
        let invalid = (broken.len() == self.listeners.len()).then(|| Fault::new("Invalid", message.as_str()));
        let accepted = self.listeners.iter().filter(|listener| listener.is_accepted()).count();
        match &self.rejected {
            Some(fault) => {
                (Condition::unless("Accepted", Some(fault)), Some(Fault::new("Invalid", fault.message.as_str())))
            }
            None if accepted > 0 && accepted == self.listeners.len() => (Condition::unless("Accepted", None), invalid),
            None => (Condition::new("Accepted", accepted > 0, "ListenersNotValid", message), invalid),
        }
    }

    fn status(&self) -> Value {
        let Input { gateway, proxy, now, .. } = *self.input;
        let (accepted, invalid) = self.accepted();
        let no_address = proxy.addresses.is_empty().then(|| {
            let asks = gateway.spec.addresses.iter().any(|address| !address.value.is_empty());
            let reason = if asks && proxy.why_no_address.is_some() { "AddressNotUsable" } else { "AddressNotAssigned" };
            Fault::new(reason, proxy.why_no_address.as_deref().unwrap_or("the proxy's Service has no address yet"))
        });
        let unavailable = proxy.why_unavailable.as_deref().map(|why| Fault::new("Pending", why));
        let pending = invalid.or(unavailable).or(no_address);
        let generation = gateway.metadata.generation;
        let listeners = self.listeners.iter().map(|listener| {
            let mut known = gateway.status["listeners"].as_array().into_iter().flatten();
            let old =
                known.find(|old| old["name"] == listener.spec.name).map_or(&Value::Null, |old| &old["conditions"]);
            let kinds: Vec<Value> = listener.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind})).collect();
            json!({
                "name": listener.spec.name, "supportedKinds": kinds, "attachedRoutes": listener.attached_routes,
                "conditions": conditions::merged(old, &listener.conditions(pending.as_ref()), generation, now),
            })
        });
        let listeners: Vec<Value> = listeners.collect();
        // The CRD allows 16.
        let addresses = proxy.addresses.iter().take(16).map(|address| {
            let kind = if address.parse::<IpAddr>().is_ok() { "IPAddress" } else { "Hostname" };
            json!({"type": kind, "value": address})
        });
        let addresses: Vec<Value> = addresses.collect();
        let own = [accepted, Condition::unless("Programmed", pending.as_ref())];
        let conditions = conditions::merged(&gateway.status["conditions"], &own, generation, now);
        json!({"addresses": addresses, "conditions": conditions, "listeners": listeners})
    }
}

#[cfg(test)]
mod tests;

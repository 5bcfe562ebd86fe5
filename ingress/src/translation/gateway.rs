//! Translates one Gateway, its ListenerSets and their routes to the table of its proxy, and to their statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use apimachinery::view::View as _;
use serde_json::{Value, json};

use self::conditions::{Condition, Fault};
pub use self::features::supported_features;
use self::listeners::{Listener, Owner, Protocol};
use self::matches::Rank;
pub use self::objects::{Gateway, GatewayClass, Infrastructure, ListenerSet, ReferenceGrant, Route};
pub use self::policies::BackendTlsPolicy;
use self::policies::Policies;
use self::rules::Rules;
use self::views::{ClassStatus, ParentStatus};
use super::budget::{self, Budget, ITEM_STEPS};
use super::checks::quoted;
use super::resolver::Resolver;
use super::{Cluster, Configuration, Metadata, Reference};
use crate::route_table::{self, Action, Guard, Host, Rule, ServerName, Transport, VirtualHost};

mod acme;
mod conditions;
mod features;
mod filters;
mod listener_sets;
mod listeners;
mod matches;
mod objects;
mod policies;
mod rules;
mod status;
pub mod views;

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
    /// The routes whose spec or status names it, or one of its ListenerSets.
    pub routes: &'a [Route],
    /// All ReferenceGrants.
    pub grants: &'a [ReferenceGrant],
    /// All BackendTLSPolicies.
    pub policies: &'a [BackendTlsPolicy],
    /// Services, Secrets, ConfigMaps and namespaces.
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
pub struct Translation {
    /// What the proxy serves.
    pub configuration: Configuration,
    /// The TCP ports of its Service. Without ports, the Gateway needs no proxy.
    pub ports: BTreeSet<u16>,
    /// The addresses that the Gateway asks for.
    pub addresses: Vec<IpAddr>,
    /// The Gateway's `addresses`, `conditions`, `listeners` and, if there are any, `attachedListenerSets`.
    pub status: Value,
    /// For each route of the input, its new `status.parents` if that changes.
    pub route_parents: Vec<Option<Vec<Value>>>,
    /// The UDP ports of the proxy's Service.
    pub udp_ports: BTreeSet<u16>,
    /// For each ListenerSet, its new status if that changes.
    pub set_statuses: Vec<Option<Value>>,
    /// For each policy of the input, its new `status.ancestors` if that changes.
    pub policy_ancestors: Vec<Option<Vec<Value>>>,
}

/// What references are resolved against.
struct Scope<'a> {
    resolver: Resolver<'a>,
    /// By namespace.
    grants: BTreeMap<&'a str, Vec<&'a ReferenceGrant>>,
    policies: Policies<'a>,
}

/// As [`super::contained`], with an Event, since these objects get no warnings otherwise.
fn contained<T>(kind: &str, about: &Metadata, work: impl FnOnce() -> T) -> Result<T, Fault> {
    super::contained(work).map_err(|why| {
        let Metadata { namespace, name, uid, resource_version, .. } = about;
        let metadata = json!({"namespace": namespace, "name": name, "uid": uid, "resourceVersion": resource_version});
        let object = json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": metadata});
        client::decode::report_skipped(object.to_string().as_bytes(), &why);
        Fault::new("InternalError", why)
    })
}

impl<'a> Scope<'a> {
    fn new(input: &Input<'a>, policies: &'a [BackendTlsPolicy]) -> Self {
        let mut grants = BTreeMap::<_, Vec<_>>::new();
        for grant in input.grants {
            grants.entry(grant.namespace()).or_default().push(grant);
        }
        Self { resolver: Resolver::new(input.cluster), grants, policies: Policies::new(policies) }
    }

    /// Checked before the object is looked up, so that a status does not reveal what another namespace holds.
    fn permit(&mut self, kind: &str, namespace: &str, to: &Reference) -> Result<(), Fault> {
        let mut grants =
            self.grants.get(to.namespace.as_str()).into_iter().flatten().inspect(|_| self.resolver.count_items(1));
        if to.namespace == namespace || grants.any(|grant| grant.permits(kind, namespace, to)) {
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
    sets: &'a [ListenerSet],
    scope: Scope<'a>,
    /// For the routes that attach nowhere, and only get a status.
    apart: Scope<'a>,
    /// The ListenerSets that were not translated, by namespace and name.
    left_out: BTreeMap<(&'a str, &'a str), Fault>,
    budget: &'a mut Budget,
    /// In their order of precedence.
    listeners: Vec<Listener<'a>>,
    rejected: Option<Fault>,
    /// By the index of the listener, with the oldest route first.
    hosts: BTreeMap<(usize, Host), Vec<(Rank, Rule)>>,
}

/// Translates a Gateway of a built-in class, and the ListenerSets that name it.
pub fn translate(input: &Input<'_>, sets: &[ListenerSet]) -> Translation {
    budget::fit(|budget| translate_within(input, sets, budget), |translation| &translation.configuration)
}

fn translate_within(input: &Input<'_>, sets: &[ListenerSet], budget: &mut Budget) -> Translation {
    let Input { gateway, now, .. } = *input;
    let (mut scope, apart) = (Scope::new(input, input.policies), Scope::new(input, &[]));
    let owner = Owner { kind: "Gateway", metadata: &gateway.metadata };
    let identity = gateway.spec.tls.backend.client_certificate_ref.as_ref();
    scope.policies.identity =
        identity.map(|to| listeners::secret(owner, to, "InvalidClientCertificateRef", &mut scope)).transpose();
    let new = |spec| Listener::new(gateway, owner, spec, &mut scope);
    let mut listeners: Vec<_> = gateway.spec.listeners.iter().map(new).collect();
    listeners::find_conflicts(&mut listeners, &[]);
    // The Gateway's own certificates do not count toward the share of a namespace.
    scope.resolver.take_cost();
    let (mut addresses, unsupported) = addresses(gateway).map_or_else(|why| (Vec::new(), Some(why)), |it| (it, None));
    let rejected = rejection(input).or(unsupported);
    let mut builder = Builder {
        input,
        sets,
        scope,
        apart,
        left_out: BTreeMap::new(),
        budget,
        listeners,
        rejected,
        hosts: BTreeMap::new(),
    };
    builder.add_listener_sets();

    let of_sets = sets.iter().map(|set| Reference::new("ListenerSet", &set.metadata.namespace, &set.metadata.name));
    let own = Reference::new("Gateway", &gateway.metadata.namespace, &gateway.metadata.name);
    let parents: BTreeSet<Reference> = of_sets.chain([own]).collect();
    let mut by_age: Vec<(usize, &Route)> = input.routes.iter().enumerate().collect();
    by_age.sort_by(|(_, one), (_, other)| one.metadata.seniority().cmp(&other.metadata.seniority()));
    let mut route_parents = vec![None; input.routes.len()];
    for (index, route) in by_age {
        let own = contained(&route.kind, &route.metadata, || builder.attach(route, &parents));
        route_parents[index] =
            with_entries(route, &parents, own.unwrap_or_else(|fault| refused(route, &parents, &fault)), now);
    }

    let claimed = builder.listeners.iter().filter(|_| builder.rejected.is_none()).filter_map(|listener| listener.port);
    let of_kind =
        |wanted: bool| claimed.clone().filter(|(_, is_udp)| *is_udp == wanted).map(|(port, _)| port).collect();
    let (ports, udp_ports) = (of_kind(false), of_kind(true));
    let unusable = drop_surplus(&mut addresses);
    let (status, set_statuses) = builder.statuses(unusable);
    let served = builder.served();
    let Scope { mut resolver, policies, .. } = builder.scope;
    let policy_ancestors = policies.ancestors(&gateway.metadata, &mut resolver, now);
    let configuration = resolver.finish(served);
    Translation { configuration, ports, addresses, status, route_parents, udp_ports, set_statuses, policy_ancestors }
}

/// The new `status.parents` of a route, without this controller's entries for a Gateway that it no longer serves.
pub fn detached(route: &Route, namespace: &str, name: &str) -> Option<Vec<Value>> {
    detached_from(route, Reference::new("Gateway", namespace, name))
}

/// The same for a Gateway or a ListenerSet.
pub fn detached_from(route: &Route, parent: Reference) -> Option<Vec<Value>> {
    with_entries(route, &BTreeSet::from([parent]), Vec::new(), "")
}

/// The `conditions` of a built-in class.
pub fn class_conditions(class: &GatewayClass, now: &str) -> Value {
    let accepted = Condition::unless("Accepted", class_fault(class).as_ref());
    conditions::merged(ClassStatus::of(&class.status).conditions(), &[accepted], class.metadata.generation, now)
}

/// The `conditions` of a Gateway or a class that is no longer served.
pub fn unserved_conditions(old: &Value, generation: i64, now: &str, why: &str) -> Value {
    let fault = Fault::new("Pending", why);
    let old = views::Conditions::of(old);
    let present = |kind: &&str| old.iter().any(|condition| condition.type_() == *kind);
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
    } else if !spec.backend_tls.is_null() {
        Some(Fault::new("Invalid", "spec.backendTLS is not supported: use spec.tls.backend, of newer CRDs"))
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
        wanted.push(parsed);
    }
    Ok(wanted)
}

/// Keeps the first address of each family. Returns why the Gateway is not programmed if it asks for more.
fn drop_surplus(addresses: &mut Vec<IpAddr>) -> Option<Fault> {
    let (count, mut families) = (addresses.len(), BTreeSet::new());
    addresses.retain(|address| families.insert(address.is_ipv6()));
    let message = "a Gateway can have only one address of each IP family: remove the others";
    (addresses.len() < count).then(|| Fault::new("AddressNotUsable", message))
}

/// Replaces this controller's entries for these parents in place, and leaves all others as they are.
fn with_entries(
    route: &Route,
    served: &BTreeSet<Reference>,
    mut own: Vec<(&Value, Vec<Condition>)>,
    now: &str,
) -> Option<Vec<Value>> {
    let entry = |parent: &Value, old: views::Conditions<'_>, new: &[Condition]| {
        let conditions = conditions::merged(old, new, route.metadata.generation, now);
        json!({"parentRef": parent, "controllerName": CONTROLLER_NAME, "conditions": conditions})
    };
    let mut parents = Vec::new();
    for old in route.parent_statuses().iter().map(ParentStatus::of) {
        let written = old.parent_ref().as_json().unwrap_or(&Value::Null);
        let is_served = route.parent(written).is_some_and(|(parent, _)| served.contains(&parent));
        if old.controller_name() != CONTROLLER_NAME || !is_served {
            parents.push(old.to_json());
        } else if let Some(index) = own.iter().position(|(parent, _)| *parent == written) {
            let (parent, new) = own.remove(index);
            parents.push(entry(parent, old.conditions(), &new));
        }
    }
    parents.extend(own.iter().map(|(parent, new)| entry(parent, views::Conditions::default(), new)));
    (parents != route.parent_statuses()).then_some(parents)
}

/// The conditions of a route that is not translated.
fn refused<'r>(route: &'r Route, parents: &BTreeSet<Reference>, fault: &Fault) -> Vec<(&'r Value, Vec<Condition>)> {
    let own = route.spec.parent_refs.iter().filter(|it| route.parent(it).is_some_and(|(it, _)| parents.contains(&it)));
    own.map(|parent| (parent, vec![Condition::unless("Accepted", Some(fault))])).collect()
}

impl Builder<'_> {
    /// Adds a route's rules. Returns the conditions for each of its references to one of `parents`.
    fn attach<'r>(&mut self, route: &'r Route, parents: &BTreeSet<Reference>) -> Vec<(&'r Value, Vec<Condition>)> {
        let mut places: BTreeSet<(usize, Host)> = BTreeSet::new();
        let mut verdicts: Vec<(&Value, Option<Fault>)> = Vec::new();
        for written in &route.spec.parent_refs {
            let Some((parent, section)) = route.parent(written).filter(|(it, _)| parents.contains(it)) else {
                continue;
            };
            if verdicts.iter().all(|(known, _)| *known != written) {
                let found = self
                    .work(route, self.listeners.len() * ITEM_STEPS)
                    .and_then(|()| self.places(route, &parent, &section));
                // Each place is compared with each listener.
                let found = found.and_then(|found| {
                    self.work(route, found.len() * (self.listeners.len() + 8 * ITEM_STEPS)).map(|()| found)
                });
                verdicts.push((written, found.map(|found| places.extend(found)).err()));
            }
        }
        if verdicts.is_empty() {
            return Vec::new();
        }
        let is_opened = |protocol| !matches!(protocol, Some(Protocol::TlsPassthrough | Protocol::Udp));
        self.scope.policies.apply = places.iter().any(|(index, _)| is_opened(self.listeners[*index].protocol));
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
        self.work(route, rules::steps(route))?;
        let scope = if copies == 0 { &mut self.apart } else { &mut self.scope };
        // What a route that panicked has left is not this one's to pay.
        scope.resolver.take_cost();
        let rules = rules::translate(route, copies, scope);
        let cost = scope.resolver.take_cost();
        if copies > 0 {
            self.budget.charge(&route.metadata.namespace, rules.charge(copies) + cost.bytes);
        }
        self.work(route, cost.steps + rules.charge(1)).map(|()| rules)
    }

    /// Fails if the route's namespace has exceeded either of its shares.
    fn work(&mut self, route: &Route, steps: usize) -> Result<(), Fault> {
        let namespace = &route.metadata.namespace;
        if self.budget.work(namespace, steps) {
            Ok(())
        } else {
            Err(Fault::new("TableFull", self.budget.refusal(namespace)))
        }
    }

    /// The listeners and hosts that one parent reference attaches a route to.
    fn places(
        &self,
        route: &Route,
        parent: &Reference,
        section: &objects::ObjectRef,
    ) -> Result<Vec<(usize, Host)>, Fault> {
        if let Some(fault) = &self.rejected {
            return Err(Fault::new("NoMatchingParent", format!("the Gateway is not accepted: {}", fault.message)));
        }
        let hosts = route.spec.hostnames.iter().map(|name| listeners::host(name)).collect::<Result<Vec<_>, _>>();
        let hosts = hosts.map_err(|why| Fault::new("UnsupportedValue", why))?;
        let hosts = if hosts.is_empty() { vec![Host::Any] } else { hosts };
        let mut candidates: Vec<_> = self.listeners.iter().enumerate().collect();
        candidates.retain(|(_, listener)| listener.owner.is(parent));
        if candidates.is_empty() && parent.kind == "ListenerSet" {
            return Err(Fault::new("NoMatchingParent", "the ListenerSet is not accepted: see its status"));
        }
        candidates.retain(|(_, listener)| {
            section.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
                && section.port.is_none_or(|port| port == listener.spec.port)
        });
        if candidates.is_empty() {
            let message = format!("the {} has no listener with this sectionName and port", parent.kind);
            return Err(Fault::new("NoMatchingParent", message));
        }
        candidates.retain(|(_, listener)| listener.allows(route, self.input.cluster));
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

    /// The listeners of the table, those for UDP last.
    fn served(&mut self) -> Vec<route_table::Listener> {
        let mut ports: BTreeMap<(bool, u16), Vec<usize>> = BTreeMap::new();
        for (index, listener) in self.listeners.iter().enumerate().filter(|_| self.rejected.is_none()) {
            if let Some((port, is_udp)) = listener.port {
                ports.entry((is_udp, port)).or_default().push(index);
            }
        }
        ports.into_iter().filter_map(|((_, port), indices)| self.port(port, &indices)).collect()
    }

    /// A host falls through to less specific ones only within its own listener. `None` if no listener serves.
    fn port(&mut self, port: u16, indices: &[usize]) -> Option<route_table::Listener> {
        let (valid, broken): (Vec<usize>, Vec<usize>) =
            indices.iter().partition(|index| self.listeners[**index].fault().is_none());
        let (transport, tls) = self.listeners[*valid.first()?].protocol?.wire();
        let mut served = route_table::Listener { port, transport, tls, ..route_table::Listener::default() };
        let refusal = || {
            let guards = vec![Guard::Stream { terminates: false }];
            vec![Rule { guards, action: Action::Respond(404), ..Rule::default() }]
        };
        for index in valid {
            let listener = &self.listeners[index];
            if listener.protocol == Some(Protocol::Https) {
                (served.detects_misdirection, served.client_validation) = (true, listener.clients.clone());
            }
            let name = |certificate: String| ServerName { host: listener.host.clone(), certificate };
            served.certificates.extend(listener.certificate.clone().map(name));
            let (guard, takes_streams) = (listener.guard(), listener.takes_streams());
            self.hosts.entry((index, listener.host.clone())).or_default();
            let own = self.hosts.range_mut((index, Host::Exact(String::new()))..=(index, Host::Any));
            for ((_, host), ranked) in own {
                ranked.sort_by_key(|(rank, _)| *rank);
                // Of the routes for the same connections, the oldest gets them all.
                let rules = ranked.drain(..).take(if takes_streams { 1 } else { usize::MAX });
                let guarded = |(_, rule): (Rank, Rule)| Rule { guards: guard.iter().cloned().collect(), ..rule };
                let rules: Vec<Rule> = rules.map(guarded).collect();
                let rules = if takes_streams && rules.is_empty() { refusal() } else { rules };
                served.hosts.push(VirtualHost { host: host.clone(), rules, fall_through: *host != listener.host });
            }
        }
        // What is meant for a broken listener must not reach the routes of a wider one.
        let broken = broken.iter().map(|index| &self.listeners[*index]).map(|it| (&it.host, it.takes_streams()));
        let has_only_streams = transport == Transport::Named && tls && !served.detects_misdirection;
        for (host, takes_streams) in broken.chain(has_only_streams.then_some((&Host::Any, true))) {
            if served.hosts.iter().all(|known| known.host != *host) {
                let rules = if takes_streams { refusal() } else { Vec::new() };
                served.hosts.push(VirtualHost { host: host.clone(), rules, fall_through: false });
            }
        }
        Some(served)
    }
}

#[cfg(test)]
mod tests;

//! The Gateway API controller: keeps the built-in class, a proxy for each Gateway, and the statuses of what is attached to it.
//!
//! It does nothing until the user has applied the CRDs, and uses whichever version of them is served.

use std::collections::BTreeMap;
use std::time::Duration;

use ::ingress::translation::gateway::views::{ClassStatus, GatewayStatus};
use ::ingress::translation::gateway::{
    self as api, BackendTlsPolicy, CONTROLLER_NAME, GROUP, Gateway, GatewayClass, Input, ListenerSet, ProxyState,
    ReferenceGrant, Route, Translation,
};
use ::ingress::translation::{Metadata, Reference};
use apimachinery::collect::CollectMap as _;
use apimachinery::view::View as _;
use apimachinery::view::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionVersion, JSONSchemaProps,
};
use client::built_in::Component;
use client::{Key, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::framework::caches::references::term;
use crate::framework::caches::resources::{
    CONFIG_MAPS, CUSTOM_RESOURCE_DEFINITIONS, DEPLOYMENTS, ENDPOINT_SLICES, NAMESPACES, NODES, ROLE_BINDINGS, ROLES,
    SECRETS, SERVICE_ACCOUNTS, SERVICES,
};
use crate::framework::caches::{Cached, Caches, Lookup};
use crate::framework::plan::{Action, Plan, PlannedRequest};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch};
use crate::ingress::challenges;
use crate::ingress::class::NAME as CLASS;
use crate::ingress::manifests::{MANAGED_BY_LABEL, NODES_ANNOTATION, Spec};
use crate::ingress::proxy::{Proxy, changes_release, deletion, event_subject};
use crate::ingress::references::{CachedCluster, touched_terms};
use crate::meta::{at_revision, fnv1a};
use crate::shared::refusals;

/// The resources of queue keys. Requests use the version that is served.
const GATEWAYS: Resource = Resource::new(GROUP, "v1", "gateways");
const GATEWAY_CLASSES: Resource = Resource::new(GROUP, "v1", "gatewayclasses");
const LISTENER_SETS: Resource = Resource::new(GROUP, "v1", "listenersets");
const ROUTES: [(&str, &str); 5] = [
    ("httproutes", "HTTPRoute"),
    ("grpcroutes", "GRPCRoute"),
    ("tlsroutes", "TLSRoute"),
    ("tcproutes", "TCPRoute"),
    ("udproutes", "UDPRoute"),
];
const GRANTS: &str = "referencegrants";
const POLICIES: &str = "backendtlspolicies";
const NAME_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
const LABEL_BYTES_MAX: usize = 63;
const DISCOVERY_WAIT: Duration = Duration::from_millis(500);
/// More would hold up the next change of the table. The writes wake the Gateway again.
const STATUSES_PER_PLAN: usize = 64;
const DISABLED: &str = "the built-in implementation is switched off by --disable gateway";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "gateway",
    component: "gateway-controller",
    workers: 4,
    watches: &[
        Watch { resource: None, keys: of_gateway_api },
        Watch::of(CUSTOM_RESOURCE_DEFINITIONS, of_definition),
        Watch::of(NAMESPACES, of_namespace),
        Watch::of(NODES, of_node),
        Watch::of(SERVICES, of_referenced),
        Watch::of(ENDPOINT_SLICES, of_referenced),
        Watch::of(SECRETS, of_referenced),
        Watch::of(CONFIG_MAPS, of_config_map),
        Watch::of(DEPLOYMENTS, of_owned),
        Watch::of(SERVICE_ACCOUNTS, of_owned),
        Watch::of(ROLES, of_owned),
        Watch::of(ROLE_BINDINGS, of_owned),
    ],
    reconcile,
};

/// The objects of a kind of Gateway API that have an index term, or all of them.
fn entries(caches: &Caches, plural: &str, term: Option<&str>) -> Vec<Cached> {
    let Some(resource) = caches.served_resource(GROUP, plural) else { return Vec::new() };
    let cache = caches.of(&resource);
    term.map_or_else(|| cache.list(), |term| cache.by_term(term))
}

fn find(caches: &Caches, plural: &str, key: &Key) -> Option<(Resource, Cached)> {
    let resource = caches.served_resource(GROUP, plural)?;
    caches.get(&resource, key).map(|entry| (resource, entry))
}

/// Whether an object is known not to exist. It is not while its CRD serves no version, or a new one has not been listed.
fn is_absent(caches: &Caches, plural: &str, key: &Key) -> bool {
    match caches.served_resource(GROUP, plural) {
        Some(resource) => matches!(caches.find(&resource, key), Lookup::Absent),
        None => definition(caches, plural).is_none(),
    }
}

fn wake_gateways(caches: &Caches, term: Option<&str>, wake: &mut Waker<'_>) {
    wake.all(GATEWAYS, entries(caches, &GATEWAYS.plural, term));
}

fn wake_listener_sets(caches: &Caches, term: Option<&str>, wake: &mut Waker<'_>) {
    wake.all(LISTENER_SETS, entries(caches, &LISTENER_SETS.plural, term));
}

fn wake_gateway(gateway: Reference, wake: &mut Waker<'_>) {
    wake.key(GATEWAYS, Key::new(gateway.namespace, gateway.name));
}

fn wake_gateway_of(set: &Cached, wake: &mut Waker<'_>) {
    if let Some(parent) = set.decode::<ListenerSet>().ok().and_then(|set| set.parent()) {
        wake_gateway(parent, wake);
    }
}

fn wake_parents(caches: &Caches, route: &Cached, wake: &mut Waker<'_>) {
    for parent in route.decode::<Route>().map_or_default(|route| route.references()) {
        if parent.kind == "Gateway" {
            wake_gateway(parent, wake);
        } else if parent.kind == "ListenerSet" {
            let key = Key::new(parent.namespace, parent.name);
            if let Some((_, set)) = find(caches, &LISTENER_SETS.plural, &key) {
                wake_gateway_of(&set, wake);
            }
            wake.key(LISTENER_SETS, key);
        }
    }
}

fn of_gateway_api(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.resource.group != GROUP {
        return;
    }
    let (caches, key) = (occurrence.caches, occurrence.key);
    match &*occurrence.resource.plural {
        "gateways" => {
            wake.key(GATEWAYS, key.clone());
            wake_listener_sets(caches, Some(&term("Gateway", &key.namespace, &key.name)), wake);
        }
        "listenersets" => {
            wake.key(LISTENER_SETS, key.clone());
            occurrence.both().for_each(|set| wake_gateway_of(set, wake));
        }
        "gatewayclasses" => {
            wake.key(GATEWAY_CLASSES, key.clone());
            wake_gateways(caches, None, wake);
            wake_listener_sets(caches, None, wake);
        }
        GRANTS => wake_gateways(caches, None, wake),
        POLICIES => {
            wake_gateways(caches, None, wake);
            // Those that were deleted while no leader ran.
            let policy = occurrence.after.and_then(|entry| entry.decode::<BackendTlsPolicy>().ok());
            policy.iter().flat_map(BackendTlsPolicy::ancestors).for_each(|gateway| wake_gateway(gateway, wake));
        }
        plural if ROUTES.iter().any(|(routes, _)| *routes == plural) => {
            occurrence.both().for_each(|route| wake_parents(caches, route, wake));
        }
        _ => {}
    }
}

fn of_definition(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.key.name.ends_with(GROUP) {
        wake.named(GATEWAY_CLASSES, CLASS);
        wake.all(GATEWAY_CLASSES, entries(occurrence.caches, &GATEWAY_CLASSES.plural, None));
        wake_gateways(occurrence.caches, None, wake);
    }
}

fn of_config_map(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if challenges::is_key(occurrence.key) {
        return wake_gateways(occurrence.caches, None, wake);
    }
    let term = term("ConfigMap", &occurrence.key.namespace, &occurrence.key.name);
    let concerns_policy = !entries(occurrence.caches, POLICIES, Some(&term)).is_empty();
    wake_gateways(occurrence.caches, (!concerns_policy).then_some(&term), wake);
}

fn of_namespace(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let changed = |(before, after): (&Cached, &Cached)| before.object.header().labels != after.object.header().labels;
    if occurrence.before.zip(occurrence.after).is_none_or(changed) {
        wake_gateways(occurrence.caches, None, wake);
    }
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if changes_release(occurrence) {
        wake_gateways(occurrence.caches, None, wake);
    }
}

/// Also a user's object that had the name of one of a proxy's.
fn of_owned(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let Key { namespace, name } = occurrence.key;
    if !name.contains("-kontiki") {
        return;
    }
    for gateway in entries(occurrence.caches, &GATEWAYS.plural, None) {
        let header = gateway.object.header();
        if *header.namespace == **namespace && name.starts_with(&proxy_name(&header.name)) {
            wake.key(GATEWAYS, Key::of(&gateway.object));
        }
    }
}

fn of_referenced(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.caches.served_resource(GROUP, &GATEWAYS.plural).is_none() {
        return;
    }
    of_owned(occurrence, wake);
    for term in touched_terms(occurrence) {
        wake_gateways(occurrence.caches, Some(&term), wake);
        entries(occurrence.caches, &LISTENER_SETS.plural, Some(&term))
            .iter()
            .for_each(|set| wake_gateway_of(set, wake));
        for route in ROUTES.iter().flat_map(|(plural, _)| entries(occurrence.caches, plural, Some(&term))) {
            wake_parents(occurrence.caches, &route, wake);
        }
    }
}

/// `NAME-kontiki`, or a hash where that could not be the name of a Service.
fn proxy_name(gateway: &str) -> String {
    let plain = format!("{gateway}-kontiki");
    if apimachinery::names::dns1035_label(&plain).is_empty() {
        plain
    } else {
        format!("gateway-{:08x}-kontiki", fnv1a(&[gateway.as_bytes()]))
    }
}

fn definition(caches: &Caches, plural: &str) -> Option<Value> {
    caches.named(&CUSTOM_RESOURCE_DEFINITIONS, format!("{plural}.{GROUP}"))?.decode().ok()
}

fn served_versions(definition: &Value) -> impl Iterator<Item = CustomResourceDefinitionVersion<'_>> {
    CustomResourceDefinition::of(definition).spec().versions().iter().filter(|version| version.served())
}

/// Whether every kind whose CRD serves a version is in the caches. A table without one of them would drop traffic.
pub(crate) fn is_complete(caches: &Caches) -> bool {
    let others = ["gatewayclasses", "gateways", "listenersets", GRANTS, POLICIES];
    others.into_iter().chain(ROUTES.map(|(plural, _)| plural)).all(|plural| {
        caches.served_resource(GROUP, plural).is_some_and(|resource| caches.of(&resource).has_synced())
            || definition(caches, plural).is_none_or(|definition| served_versions(&definition).next().is_none())
    })
}

/// `status.supportedFeatures`, unless the CRD lacks the field or has its earlier form, a list of strings.
fn supported_features(caches: &Caches, classes: &Resource) -> Option<Value> {
    let definition = definition(caches, &classes.plural)?;
    let version = served_versions(&definition).find(|version| version.name() == classes.version)?;
    let status = version.schema().open_api_v3_schema().properties().get("status")?;
    let features = status.properties().get("supportedFeatures")?;
    if JSONSchemaProps::like(features.items()).type_() != "object" {
        return None;
    }
    let names = api::supported_features(|plural| caches.served_resource(GROUP, plural).is_some());
    Some(names.into_iter().map(|name| json!({"name": name})).collect())
}

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    if !is_complete(context.caches) {
        return Some(Plan::wait(DISCOVERY_WAIT));
    }
    let now = context.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    if item.resource == GATEWAY_CLASSES {
        reconcile_class(context.caches, &item.key, &now)
    } else if item.resource == LISTENER_SETS {
        reconcile_listener_set(context, &item.key, &now)
    } else {
        reconcile_gateway(context, &item.key, &now)
    }
}

fn status_patch(resource: &Resource, metadata: &Metadata, status: &Value) -> PlannedRequest {
    let patch = at_revision(json!({"status": status}), metadata.resource_version.as_deref());
    let key = Key::new(metadata.namespace.as_str(), metadata.name.as_str());
    Action::patch_status(resource.clone(), key, patch).into()
}

/// The status writes of one plan. They begin at a random one, so that those that are refused do not always take the others' place.
fn batch(context: &Context<'_>, mut requests: Vec<PlannedRequest>) -> Vec<PlannedRequest> {
    if requests.len() > STATUSES_PER_PLAN {
        let first = usize::try_from(context.seed).unwrap_or_default() % requests.len();
        requests.rotate_left(first);
        requests.truncate(STATUSES_PER_PLAN);
    }
    requests
}

fn reconcile_class(caches: &Caches, key: &Key, now: &str) -> Option<Plan> {
    let mut plan = Plan::default();
    let disabled = caches.is_disabled(Component::Gateway);
    let resource = caches.served_resource(GROUP, &GATEWAY_CLASSES.plural)?;
    let Some(entry) = caches.get(&resource, key) else {
        let definition = caches.named(&CUSTOM_RESOURCE_DEFINITIONS, resource.to_string())?;
        if &*key.name == CLASS && !disabled && !definition.object.header().deleting {
            let body = json!({
                "apiVersion": resource.api_version(), "kind": "GatewayClass",
                "metadata": {"name": CLASS, "labels": {MANAGED_BY_LABEL: "kontiki"}},
                "spec": {"controllerName": CONTROLLER_NAME},
            });
            plan.request(Action::Create { resource, body });
        }
        return Some(plan);
    };
    let class = entry.decode::<GatewayClass>().ok().filter(GatewayClass::is_built_in)?;
    let header = entry.object.header();
    if disabled && &*key.name == CLASS && header.label(MANAGED_BY_LABEL) == Some("kontiki") && !header.deleting {
        plan.request(deletion(&resource, &entry, DISABLED));
        return Some(plan);
    }
    let old = ClassStatus::of(&class.status);
    let conditions = if disabled {
        api::unserved_conditions(&old.conditions().to_json(), class.metadata.generation, now, DISABLED)
    } else {
        api::class_conditions(&class, now)
    };
    let features = supported_features(caches, &resource).filter(|_| !disabled).unwrap_or_default();
    if conditions != old.conditions().to_json() || features != old.supported_features().to_json() {
        let status = json!({"conditions": conditions, "supportedFeatures": features});
        plan.request(status_patch(&resource, &class.metadata, &status));
    }
    Some(plan)
}

/// Objects of one kind or of several, each with its resource.
struct Objects<T> {
    objects: Vec<T>,
    resources: Vec<Resource>,
}

impl<T: DeserializeOwned> Objects<T> {
    fn of(caches: &Caches, plural: &str, found: impl IntoIterator<Item = Cached>) -> Self {
        let resource = caches.served_resource(GROUP, plural);
        let (objects, resources) =
            found.into_iter().filter_map(|entry| entry.decode().ok().zip(resource.clone())).unzip();
        Self { objects, resources }
    }

    /// `statuses` has the new status of each object, where it changes.
    fn patches(
        &self,
        metadata: fn(&T) -> &Metadata,
        statuses: impl Iterator<Item = Option<Value>>,
    ) -> Vec<PlannedRequest> {
        let all = self.objects.iter().zip(&self.resources).zip(statuses);
        all.filter_map(|((object, resource), status)| Some(status_patch(resource, metadata(object), &status?)))
            .collect()
    }
}

impl Objects<Route> {
    /// The routes whose spec or status names a parent with one of these index terms.
    fn naming(caches: &Caches, terms: &[String]) -> Self {
        let mut routes = Self { objects: Vec::new(), resources: Vec::new() };
        for (plural, kind) in ROUTES {
            let found = terms.iter().flat_map(|term| entries(caches, plural, Some(term)));
            let distinct: BTreeMap<Key, Cached> = found.map(|entry| (Key::of(&entry.object), entry)).collect_map();
            let Self { objects, resources } = Self::of(caches, plural, distinct.into_values());
            routes.objects.extend(objects.into_iter().map(|mut route| {
                kind.clone_into(&mut route.kind);
                route
            }));
            routes.resources.extend(resources);
        }
        routes
    }

    fn statuses(&self, parents: impl IntoIterator<Item = Option<Vec<Value>>>) -> Vec<PlannedRequest> {
        self.patches(|route| &route.metadata, parents.into_iter().map(|new| Some(json!({"parents": new?}))))
    }
}

impl Objects<BackendTlsPolicy> {
    fn statuses(&self, ancestors: impl IntoIterator<Item = Option<Vec<Value>>>) -> Vec<PlannedRequest> {
        self.patches(|policy| &policy.metadata, ancestors.into_iter().map(|new| Some(json!({"ancestors": new?}))))
    }
}

/// The objects whose status a Gateway concerns.
struct Attached {
    sets: Objects<ListenerSet>,
    routes: Objects<Route>,
    policies: Objects<BackendTlsPolicy>,
}

impl Attached {
    fn to(caches: &Caches, gateway: &Key) -> Self {
        let own = term("Gateway", &gateway.namespace, &gateway.name);
        let sets = entries(caches, &LISTENER_SETS.plural, Some(&own));
        let sets = Objects::<ListenerSet>::of(caches, &LISTENER_SETS.plural, sets);
        let of_sets = sets.objects.iter().map(|set| term("ListenerSet", &set.metadata.namespace, &set.metadata.name));
        let routes = Objects::naming(caches, &of_sets.chain([own]).collect::<Vec<_>>());
        Self { sets, routes, policies: Objects::of(caches, POLICIES, entries(caches, POLICIES, None)) }
    }
}

/// Whether a Gateway is served, or will be once the built-in class has been created again.
fn is_served(caches: &Caches, gateway: &Key) -> bool {
    let entry = find(caches, &GATEWAYS.plural, gateway).filter(|(_, entry)| !entry.object.header().deleting);
    let Some(gateway) = entry.and_then(|(_, entry)| entry.decode::<Gateway>().ok()) else { return false };
    !caches.is_disabled(Component::Gateway)
        && match find(caches, &GATEWAY_CLASSES.plural, &Key::new("", gateway.class())) {
            Some((_, class)) => class.decode::<GatewayClass>().is_ok_and(|class| class.is_built_in()),
            None => gateway.class() == CLASS,
        }
}

/// The proxy of a Gateway that is served.
pub(crate) fn proxy_of(caches: &Caches, gateway: &Key) -> Option<Key> {
    is_served(caches, gateway).then(|| Key::new(gateway.namespace.clone(), proxy_name(&gateway.name)))
}

/// Takes back the statuses of a ListenerSet and its routes, unless its Gateway keeps them.
fn reconcile_listener_set(context: &Context<'_>, key: &Key, now: &str) -> Option<Plan> {
    let caches = context.caches;
    let entry = find(caches, &LISTENER_SETS.plural, key).map(|(_, entry)| entry);
    let sets = Objects::<ListenerSet>::of(caches, &LISTENER_SETS.plural, entry);
    let parent = sets.objects.first().and_then(ListenerSet::parent);
    if parent.is_some_and(|parent| is_served(caches, &Key::new(parent.namespace, parent.name))) {
        return None;
    }
    let routes = Objects::naming(caches, &[term("ListenerSet", &key.namespace, &key.name)]);
    let own = Reference { kind: "ListenerSet", namespace: key.namespace.to_string(), name: key.name.to_string() };
    let mut requests = routes.statuses(routes.objects.iter().map(|route| api::detached_from(route, own.clone())));
    requests.extend(sets.patches(|set| &set.metadata, sets.objects.iter().map(|set| set.detached(now))));
    Some(Plan::of(batch(context, requests)))
}

fn reconcile_gateway(context: &Context<'_>, key: &Key, now: &str) -> Option<Plan> {
    let caches = context.caches;
    let proxy = Proxy { caches, key: Key::new(key.namespace.clone(), proxy_name(&key.name)) };
    let attached = Attached::to(caches, key);
    // Without a Gateway, the proxy is left to the garbage collector, which has the store confirm that its owner is gone.
    let Some((resource, entry)) = find(caches, &GATEWAYS.plural, key) else {
        return is_absent(caches, &GATEWAYS.plural, key).then(|| detach(context, Plan::default(), key, &attached));
    };
    let mut plan = Plan::default();
    if entry.object.header().deleting {
        plan.together(proxy.removal());
        return Some(detach(context, plan, key, &attached));
    }

    let gateway: Gateway = entry.decode().ok()?;
    let class_key = Key::new("", gateway.class());
    let class = find(caches, &GATEWAY_CLASSES.plural, &class_key);
    if class.is_none() && !is_absent(caches, &GATEWAY_CLASSES.plural, &class_key) {
        return None;
    }
    let class: Option<GatewayClass> = class.map(|(_, entry)| entry.decode()).transpose().ok()?;
    let disabled = caches.is_disabled(Component::Gateway);
    let report = |why: &str| Vec::from_iter(unserved_status(&resource, &gateway, now, why).filter(|_| proxy.exists()));
    match &class {
        Some(class) if !class.is_built_in() => plan.together(proxy.removal()),
        _ if disabled => {
            plan.together(report(DISABLED));
            plan.together(proxy.removal());
        }
        Some(class) => return Some(serve(context, &proxy, (&resource, &gateway, class), &attached, now)),
        // The class is about to be created again, and the Gateway must not lose its address meanwhile.
        None if gateway.class() == CLASS => return None,
        None => {
            plan.together(report("the GatewayClass does not exist"));
            plan.together([proxy.retirement()]);
        }
    }
    Some(detach(context, plan, key, &attached))
}

/// The write that tells why a Gateway is no longer served, unless its status says so already.
fn unserved_status(resource: &Resource, gateway: &Gateway, now: &str, why: &str) -> Option<PlannedRequest> {
    let old = GatewayStatus::of(&gateway.status).conditions().to_json();
    let conditions = api::unserved_conditions(&old, gateway.metadata.generation, now, why);
    if conditions == old {
        return None;
    }
    let status = json!({"conditions": conditions, "addresses": null, "listeners": null, "attachedListenerSets": null});
    Some(status_patch(resource, &gateway.metadata, &status))
}

/// Ends a plan with the removal of a Gateway from the statuses of routes and policies.
fn detach(context: &Context<'_>, mut plan: Plan, gateway: &Key, attached: &Attached) -> Plan {
    let Attached { routes, policies, .. } = attached;
    let parents = routes.objects.iter().map(|route| api::detached(route, &gateway.namespace, &gateway.name));
    let ancestors = policies.objects.iter().map(|policy| policy.detached(&gateway.namespace, &gateway.name));
    let mut requests = routes.statuses(parents);
    requests.extend(policies.statuses(ancestors));
    plan.together(batch(context, requests));
    plan
}

fn serve(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    (resource, gateway, class): (&Resource, &Gateway, &GatewayClass),
    Attached { sets, routes, policies }: &Attached,
    now: &str,
) -> Plan {
    let caches = context.caches;
    let grants: Vec<ReferenceGrant> =
        entries(caches, GRANTS, None).iter().filter_map(|entry| entry.decode().ok()).collect();
    let cluster = CachedCluster::new(caches);
    let translate = |proxy: &ProxyState| {
        let (routes, policies) = (routes.objects.as_slice(), policies.objects.as_slice());
        let input = Input { gateway, class, routes, grants: &grants, policies, cluster: &cluster, proxy, now };
        api::translate(&input, &sets.objects)
    };
    let state = proxy.state();
    let mut output = translate(&state);
    let mut plan = Plan::default();
    if output.ports.is_empty() && output.udp_ports.is_empty() {
        plan.branch(proxy.retirement());
    } else {
        let about = event_subject(&resource.api_version(), "Gateway", &gateway.metadata);
        let spec = spec(proxy, resource, gateway, class, &output);
        let obstacle = match proxy.ensure(&spec, std::mem::take(&mut output.configuration), Some(&about)) {
            Ok(writes) => refusals::attempt(context, &mut plan, writes)
                .map(|refusal| format!("the proxy cannot be deployed: {refusal}")),
            Err(why) => Some(why),
        };
        if let Some(why) = obstacle {
            output = translate(&ProxyState { why_unavailable: Some(why), ..state });
        }
    }
    let mut requests = routes.statuses(output.route_parents);
    requests.extend(sets.patches(|set| &set.metadata, output.set_statuses.into_iter()));
    requests.extend(policies.statuses(output.policy_ancestors));
    let mut requests = batch(context, requests);
    let [new, old] = [&output.status, &gateway.status]
        .map(GatewayStatus::of)
        .map(|it| [it.addresses(), it.attached_listener_sets(), *it.conditions(), *it.listeners()]);
    if new.into_iter().zip(old).any(|(new, old)| new != old && (old.is_set() || new.to_json() != json!([]))) {
        // Only an explicit null removes it.
        GatewayStatus::edit(&mut output.status).attached_listener_sets().make_json();
        requests.push(status_patch(resource, &gateway.metadata, &output.status));
    }
    plan.together(requests);
    plan
}

fn spec(proxy: &Proxy<'_>, resource: &Resource, gateway: &Gateway, class: &GatewayClass, output: &Translation) -> Spec {
    let Metadata { name, uid, .. } = &gateway.metadata;
    let mut labels = gateway.infrastructure().labels.clone();
    if name.len() <= LABEL_BYTES_MAX {
        labels.insert(NAME_LABEL.to_owned(), name.clone());
    }
    let owner =
        json!({"apiVersion": resource.api_version(), "kind": "Gateway", "name": name, "uid": uid, "controller": true});
    Spec {
        key: proxy.key.clone(),
        owners: vec![owner],
        labels,
        annotations: gateway.infrastructure().annotations.clone(),
        ports: output.ports.clone(),
        udp_ports: output.udp_ports.clone(),
        addresses: output.addresses.clone(),
        critical: false,
        has_node_ports: true,
        nodes: class.metadata.annotations.get(NODES_ANNOTATION).cloned(),
    }
}

#[cfg(test)]
mod tests;

//! The Gateway API controller: keeps the built-in class, a proxy for each Gateway, and the statuses of routes.
//!
//! It does nothing until the user has applied the CRDs, and uses whichever version of them is served.

use std::time::Duration;

use ::ingress::translate::Metadata;
use ::ingress::translate::gateway::{
    self as api, BackendTlsPolicy, CONTROLLER_NAME, GROUP, Gateway, GatewayClass, Input, Output, ProxyState,
    ReferenceGrant, Route,
};
use client::built_in::Component;
use client::{Key, Resource};
use serde_json::{Value, json};

use crate::framework::caches::references::term;
use crate::framework::caches::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, DEPLOYMENTS, ENDPOINT_SLICES, NAMESPACES, NODES, ROLE_BINDINGS, ROLES, SECRETS,
    SERVICE_ACCOUNTS, SERVICES,
};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::{Act, Action, Pace, Plan, Step};
use crate::framework::{Context, Controller, Item, Occurrence, Watch};
use crate::ingress::class::NAME as CLASS;
use crate::ingress::manifests::{MANAGED_BY_LABEL, Spec};
use crate::ingress::proxy::{Proxy, changes_release, deletion, event_subject};
use crate::ingress::references::{CachedCluster, touched_terms};
use crate::meta::{at_revision, fnv1a};

/// The resources of queue keys. Requests use the version that is served.
const GATEWAYS: Resource = Resource::new(GROUP, "v1", "gateways");
const GATEWAY_CLASSES: Resource = Resource::new(GROUP, "v1", "gatewayclasses");
const ROUTES: [(&str, &str); 2] = [("httproutes", "HTTPRoute"), ("grpcroutes", "GRPCRoute")];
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
        Watch { resource: Some(CUSTOM_RESOURCE_DEFINITIONS), keys: of_definition },
        Watch { resource: Some(NAMESPACES), keys: of_namespace },
        Watch { resource: Some(NODES), keys: of_node },
        Watch { resource: Some(SERVICES), keys: of_referenced },
        Watch { resource: Some(ENDPOINT_SLICES), keys: of_referenced },
        Watch { resource: Some(SECRETS), keys: of_referenced },
        Watch { resource: Some(DEPLOYMENTS), keys: of_owned },
        Watch { resource: Some(SERVICE_ACCOUNTS), keys: of_owned },
        Watch { resource: Some(ROLES), keys: of_owned },
        Watch { resource: Some(ROLE_BINDINGS), keys: of_owned },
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

fn wake_gateways(caches: &Caches, term: Option<&str>, wake: &mut dyn FnMut(Item)) {
    for entry in entries(caches, &GATEWAYS.plural, term) {
        wake(Item::new(GATEWAYS, Key::of(&entry.object)));
    }
}

fn wake_parents(route: &Cached, wake: &mut dyn FnMut(Item)) {
    let references = route.decode::<Route>().map(|route| route.references()).unwrap_or_default();
    for parent in references.into_iter().filter(|reference| reference.kind == "Gateway") {
        wake(Item::new(GATEWAYS, Key::new(parent.namespace, parent.name)));
    }
}

fn of_gateway_api(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    if occurrence.resource.group != GROUP {
        return;
    }
    match &*occurrence.resource.plural {
        "gateways" => wake(Item::new(GATEWAYS, occurrence.key.clone())),
        "httproutes" | "grpcroutes" => occurrence.both().for_each(|route| wake_parents(route, wake)),
        "gatewayclasses" => {
            wake(Item::new(GATEWAY_CLASSES, occurrence.key.clone()));
            wake_gateways(occurrence.caches, None, wake);
        }
        GRANTS | POLICIES => wake_gateways(occurrence.caches, None, wake),
        _ => {}
    }
}

fn of_definition(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    if occurrence.key.name.ends_with(GROUP) {
        wake(Item::new(GATEWAY_CLASSES, Key::new("", CLASS)));
        wake_gateways(occurrence.caches, None, wake);
    }
}

fn of_namespace(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    let changed = |(before, after): (&Cached, &Cached)| before.object.header().labels != after.object.header().labels;
    if occurrence.before.zip(occurrence.after).is_none_or(changed) {
        wake_gateways(occurrence.caches, None, wake);
    }
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    if changes_release(occurrence) {
        wake_gateways(occurrence.caches, None, wake);
    }
}

/// Also a user's object that had the name of one of a proxy's.
fn of_owned(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    let Key { namespace, name } = occurrence.key;
    if !name.contains("-kontiki") {
        return;
    }
    for gateway in entries(occurrence.caches, &GATEWAYS.plural, None) {
        let header = gateway.object.header();
        if *header.namespace == **namespace && name.starts_with(&proxy_name(&header.name)) {
            wake(Item::new(GATEWAYS, Key::of(&gateway.object)));
        }
    }
}

fn of_referenced(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    if occurrence.caches.served_resource(GROUP, &GATEWAYS.plural).is_none() {
        return;
    }
    of_owned(occurrence, wake);
    for term in touched_terms(occurrence) {
        wake_gateways(occurrence.caches, Some(&term), wake);
        for (plural, _) in ROUTES {
            entries(occurrence.caches, plural, Some(&term)).iter().for_each(|route| wake_parents(route, wake));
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

/// Whether every kind that has a CRD is in the caches. A table without one of them would drop traffic.
fn is_complete(caches: &Caches) -> bool {
    ["gatewayclasses", "gateways", ROUTES[0].0, ROUTES[1].0, GRANTS, POLICIES].into_iter().all(|plural| {
        caches.get(&CUSTOM_RESOURCE_DEFINITIONS, &Key::new("", format!("{plural}.{GROUP}"))).is_none()
            || caches.served_resource(GROUP, plural).is_some_and(|resource| caches.of(&resource).has_synced())
    })
}

fn reconcile(context: &Context<'_>, item: &Item) -> Plan {
    if !is_complete(context.caches) {
        return Plan { wake_after: Some(DISCOVERY_WAIT), ..Plan::default() };
    }
    let now = context.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let plan = if item.resource == GATEWAY_CLASSES {
        reconcile_class(context.caches, &item.key, &now)
    } else {
        reconcile_gateway(context, &item.key, &now)
    };
    plan.unwrap_or_default()
}

fn status_patch(resource: &Resource, metadata: &Metadata, status: &Value) -> Act {
    let patch = at_revision(json!({"status": status}), metadata.resource_version.as_deref());
    let key = Key::new(metadata.namespace.as_str(), metadata.name.as_str());
    Action::Patch { resource: resource.clone(), key, subresource: "status", patch }.into()
}

fn reconcile_class(caches: &Caches, key: &Key, now: &str) -> Option<Plan> {
    let mut plan = Plan::default();
    let disabled = caches.is_disabled(Component::Gateway);
    let resource = caches.served_resource(GROUP, &GATEWAY_CLASSES.plural)?;
    let Some(entry) = caches.get(&resource, key) else {
        let definition = caches.get(&CUSTOM_RESOURCE_DEFINITIONS, &Key::new("", resource.to_string()))?;
        if &*key.name == CLASS && !disabled && !definition.object.header().deleting {
            let body = json!({
                "apiVersion": resource.api_version(), "kind": "GatewayClass",
                "metadata": {"name": CLASS, "labels": {MANAGED_BY_LABEL: "kontiki"}},
                "spec": {"controllerName": CONTROLLER_NAME},
            });
            plan.act(Action::Create { resource, body });
        }
        return Some(plan);
    };
    let class = entry.decode::<GatewayClass>().ok().filter(GatewayClass::is_built_in)?;
    let header = entry.object.header();
    if disabled && &*key.name == CLASS && header.label(MANAGED_BY_LABEL) == Some("kontiki") && !header.deleting {
        plan.act(deletion(&resource, &entry));
        return Some(plan);
    }
    let conditions = if disabled {
        api::unserved_conditions(&class.status["conditions"], class.metadata.generation, now, DISABLED)
    } else {
        api::class_conditions(&class, now)
    };
    if conditions != class.status["conditions"] {
        plan.act(status_patch(&resource, &class.metadata, &json!({"conditions": conditions})));
    }
    Some(plan)
}

/// The routes whose spec or status names a Gateway.
struct Routes {
    objects: Vec<Route>,
    resources: Vec<Resource>,
}

impl Routes {
    fn of(caches: &Caches, gateway: &Key) -> Self {
        let mut routes = Self { objects: Vec::new(), resources: Vec::new() };
        let term = term("Gateway", &gateway.namespace, &gateway.name);
        for (plural, kind) in ROUTES {
            let Some(resource) = caches.served_resource(GROUP, plural) else { continue };
            for mut route in caches.of(&resource).by_term(&term).iter().filter_map(|entry| entry.decode::<Route>().ok())
            {
                kind.clone_into(&mut route.kind);
                routes.objects.push(route);
                routes.resources.push(resource.clone());
            }
        }
        routes
    }

    /// `parents` has the new `status.parents` of each route, where it changes.
    fn statuses(&self, parents: Vec<Option<Vec<Value>>>) -> Vec<Act> {
        let all = self.objects.iter().zip(&self.resources).zip(parents);
        let acts = all.filter_map(|((route, resource), parents)| {
            parents.map(|parents| status_patch(resource, &route.metadata, &json!({"parents": parents})))
        });
        acts.take(STATUSES_PER_PLAN).collect()
    }
}

fn reconcile_gateway(context: &Context<'_>, key: &Key, now: &str) -> Option<Plan> {
    let caches = context.caches;
    let proxy = Proxy { caches, key: Key::new(key.namespace.clone(), proxy_name(&key.name)) };
    let routes = Routes::of(caches, key);
    let found = find(caches, &GATEWAYS.plural, key).filter(|(_, entry)| !entry.object.header().deleting);
    let Some((resource, entry)) = found else { return Some(withdraw(&proxy, key, &routes, None)) };
    let gateway: Gateway = entry.decode().ok()?;
    let class = find(caches, &GATEWAY_CLASSES.plural, &Key::new("", gateway.class()));
    let class: Option<GatewayClass> = class.map(|(_, entry)| entry.decode()).transpose().ok()?;
    let disabled = caches.is_disabled(Component::Gateway);
    let why = match &class {
        Some(class) if !class.is_built_in() => return Some(withdraw(&proxy, key, &routes, None)),
        Some(class) if !disabled => return Some(serve(context, &proxy, (&resource, &gateway, class), &routes, now)),
        // The class is about to be created again, and the Gateway must not lose its address meanwhile.
        None if !disabled && gateway.class() == CLASS => return None,
        _ if disabled => DISABLED,
        _ => "the GatewayClass does not exist",
    };
    let conditions = api::unserved_conditions(&gateway.status["conditions"], gateway.metadata.generation, now, why);
    let status = json!({"conditions": conditions, "addresses": null, "listeners": null});
    Some(withdraw(&proxy, key, &routes, Some(status_patch(&resource, &gateway.metadata, &status))))
}

/// Removes the proxy and the routes' statuses. `last_status` is written only if there was a proxy.
fn withdraw(proxy: &Proxy<'_>, gateway: &Key, routes: &Routes, last_status: Option<Act>) -> Plan {
    let mut plan = Plan::default();
    let removal = proxy.removal();
    plan.step(Pace::Together, last_status.into_iter().filter(|_| !removal.is_empty()).collect());
    plan.step(Pace::Together, removal);
    let parents = routes.objects.iter().map(|route| api::detached(route, &gateway.namespace, &gateway.name));
    plan.step(Pace::Together, routes.statuses(parents.collect()));
    plan
}

fn serve(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    (resource, gateway, class): (&Resource, &Gateway, &GatewayClass),
    routes: &Routes,
    now: &str,
) -> Plan {
    let caches = context.caches;
    let grants: Vec<ReferenceGrant> =
        entries(caches, GRANTS, None).iter().filter_map(|entry| entry.decode().ok()).collect();
    let policies: Vec<BackendTlsPolicy> =
        entries(caches, POLICIES, None).iter().filter_map(|entry| entry.decode().ok()).collect();
    let cluster = CachedCluster::new(caches);
    let translate = |state: &ProxyState| {
        let routes = routes.objects.as_slice();
        api::translate(&Input {
            gateway,
            class,
            routes,
            grants: &grants,
            policies: &policies,
            cluster: &cluster,
            proxy: state,
            now,
        })
    };
    let state = proxy.state();
    let mut output = translate(&state);
    let mut plan = Plan::default();
    if output.ports.is_empty() {
        plan.step(Pace::Together, proxy.removal());
    } else {
        let about = event_subject(&resource.api_version(), "Gateway", &gateway.metadata);
        let spec = spec(proxy, resource, gateway, &output);
        if let Err(why) = proxy.ensure(&mut plan, &spec, &output.configuration, Some(&about)) {
            output = translate(&ProxyState { why_unavailable: Some(why), ..state });
        }
    }
    let mut acts = routes.statuses(output.route_parents);
    let differs = |field: &str| {
        let (new, old) = (&output.status[field], &gateway.status[field]);
        new != old && !(old.is_null() && *new == json!([]))
    };
    if ["addresses", "conditions", "listeners"].into_iter().any(differs) {
        acts.push(status_patch(resource, &gateway.metadata, &output.status));
    }
    if !acts.is_empty() {
        plan.steps.push(Step { acts, pace: Pace::Together, always: true });
    }
    plan
}

fn spec(proxy: &Proxy<'_>, resource: &Resource, gateway: &Gateway, output: &Output) -> Spec {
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
        addresses: output.addresses.clone(),
        critical: false,
    }
}

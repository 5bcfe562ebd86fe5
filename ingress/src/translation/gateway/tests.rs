//! Gateway API's objects in; statuses, and responses of a real proxy, out. The cases cover the API's core features.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use expect_test::{Expect, expect};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::*;
use crate::translation::testing::{Given, Served};

mod listener_sets;
mod mirrors;
mod routing;
mod streams;
mod tls;

const NOW: &str = "2026-02-02T00:00:00Z";
const TIMEOUT: Duration = Duration::from_secs(30);
const HTTP: &str = "listeners: [{name: http, port: 80, protocol: HTTP}]";

struct Case {
    gateway: Gateway,
    routes: Vec<Route>,
    output: Translation,
    /// The new statuses of ListenerSets and policies, by name.
    others: Vec<(String, Value)>,
}

impl Case {
    /// The Gateway `a/gw` with this spec, and other objects. A route without `parentRefs` names the Gateway.
    fn new(spec: &str, objects: &str) -> Self {
        let mut given =
            Given::new(&format!("[{{kind: Gateway, metadata: {{name: gw}}, spec: {{{spec}}}}}, {objects}]"));
        for object in given.0.iter_mut().filter(|object| object["spec"]["parentRefs"].is_null()) {
            object["spec"]["parentRefs"] = json!([{"name": "gw", "namespace": "a"}]);
        }
        let gateway: Gateway = given.all("Gateway").remove(0);
        let routes: Vec<Route> = given.all("Route");
        let (sets, policies) = (given.all::<ListenerSet>("ListenerSet"), given.all::<BackendTlsPolicy>("TLSPolicy"));
        let input = Input {
            gateway: &gateway,
            class: &GatewayClass::default(),
            routes: &routes,
            grants: &given.all::<ReferenceGrant>("ReferenceGrant"),
            policies: &policies,
            cluster: &given,
            proxy: &ProxyState { addresses: vec!["192.0.2.1".to_owned()], ..ProxyState::default() },
            now: NOW,
        };
        let output = translate(&input, &sets);
        let of_sets = sets.iter().map(|set| &set.metadata).zip(output.set_statuses.clone());
        let of_policies = output.policy_ancestors.iter().cloned().map(|entries| entries?.pop());
        let others = of_sets.chain(policies.iter().map(|policy| &policy.metadata).zip(of_policies));
        let others = others.filter_map(|(about, status)| Some((about.name.clone(), status?))).collect();
        Self { gateway, routes, output, others }
    }

    /// One HTTPRoute with these rules, on a plain listener.
    fn of_rules(rules: &str) -> Self {
        Self::new(HTTP, &format!("{{kind: HTTPRoute, metadata: {{name: route}}, spec: {{rules: [{rules}]}}}}"))
    }

    async fn served(&self) -> Served {
        Served::new(&self.output.configuration).await
    }

    /// With TLS, and with these endpoints for some Services.
    async fn served_by(&self, endpoints: &[(&str, SocketAddr)]) -> Served {
        let mut served = Served::empty(|_| {});
        served.apply(&self.output.configuration, endpoints).await;
        served
    }

    async fn serves(&self, cases: &str) {
        self.served().await.expect(cases).await;
    }

    /// A line for each object, listener and parent of a route, with the conditions that are not the good ones.
    fn statuses(&self) -> String {
        let faults = |status: &Value| {
            let mut text = String::new();
            for condition in status["conditions"].as_array().unwrap() {
                let field = |name: &str| condition[name].as_str().unwrap();
                if field("reason") != field("type") && field("reason") != "NoConflicts" {
                    write!(text, " {}={}/{}", field("type"), field("status"), field("reason")).unwrap();
                }
            }
            if text.is_empty() { " ok".to_owned() } else { text }
        };
        let mut text = String::new();
        let others = self.others.iter().map(|(name, status)| (name.as_str(), status));
        for (name, status) in [("gateway", &self.output.status)].into_iter().chain(others) {
            writeln!(text, "{name}{}", faults(status)).unwrap();
            for listener in status["listeners"].as_array().into_iter().flatten() {
                let name = listener["name"].as_str().unwrap();
                writeln!(text, "listener {name} ({}){}", listener["attachedRoutes"], faults(listener)).unwrap();
            }
        }
        for (route, parents) in self.routes.iter().zip(&self.output.route_parents) {
            for parent in parents.iter().flatten() {
                writeln!(text, "{}{}", route.metadata.name, faults(parent)).unwrap();
            }
        }
        text
    }

    #[track_caller]
    fn reports(&self, expected: Expect) {
        expected.assert_eq(&self.statuses());
    }
}

/// An HTTPRoute that sends everything to the Service of its own name.
fn route(namespace: &str, name: &str, spec: &str) -> String {
    route_of("HTTPRoute", namespace, name, spec)
}

fn route_of(kind: &str, namespace: &str, name: &str, spec: &str) -> String {
    let rules = format!("rules: [{{backendRefs: [{{name: {name}, port: 80}}]}}]");
    format!("{{kind: {kind}, metadata: {{name: {name}, namespace: {namespace}}}, spec: {{{rules}, {spec}}}}},")
}

async fn listen() -> (TcpListener, SocketAddr) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// What arrives until the connection ends or breaks.
async fn rest(mut stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap().ok();
    String::from_utf8(bytes).unwrap()
}

async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(timeout(TIMEOUT, stream.read_u8()).await.unwrap().unwrap().into());
    }
    text
}

fn grant(namespace: &str, from: &str, to: &str) -> String {
    let spec = format!("from: [{{group: {GROUP}, {from}}}], to: [{{group: '', {to}}}]");
    format!("{{kind: ReferenceGrant, metadata: {{name: grant, namespace: {namespace}}}, spec: {{{spec}}}}},")
}

#[tokio::test]
async fn a_route_attaches_only_where_both_sides_agree() {
    let listeners = "listeners: [
        {name: same, port: 80, protocol: HTTP, hostname: same.test},
        {name: all, port: 81, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}},
        {name: some, port: 82, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: b}}}}},
        {name: grpc, port: 83, protocol: HTTP, allowedRoutes: {kinds: [{kind: GRPCRoute}]}}]";
    let parent = |more: &str| format!("parentRefs: [{{name: gw, namespace: a, {more}}}]");
    let routes = [
        route("a", "local", &parent("sectionName: same")),
        route("b", "intruder", &parent("sectionName: same")),
        route("b", "selected", &parent("port: 82")),
        route("c", "unselected", &parent("port: 82")),
        route("c", "anywhere", ""),
        route("a", "wrong-kind", &parent("sectionName: grpc")),
        route("a", "no-section", &parent("sectionName: other")),
        route("a", "wrong-port", &parent("sectionName: same, port: 81")),
        route("a", "wrong-host", &format!("hostnames: [other.test], {}", parent("port: 80"))),
        route("b", "other-gateway", "parentRefs: [{name: gw}]"),
        route("a", "mesh", "parentRefs: [{name: gw, group: '', kind: Service}]"),
    ];
    let case = Case::new(listeners, &routes.concat());
    case.reports(expect![[r"
        gateway ok
        listener same (1) ok
        listener all (1) ok
        listener some (1) ok
        listener grpc (0) ok
        local ok
        intruder Accepted=False/NotAllowedByListeners
        selected ok
        unselected Accepted=False/NotAllowedByListeners
        anywhere ok
        wrong-kind Accepted=False/NotAllowedByListeners
        no-section Accepted=False/NoMatchingParent
        wrong-port Accepted=False/NoMatchingParent
        wrong-host Accepted=False/NoMatchingListenerHostname
    "]]);
    assert_eq!(case.output.configuration.table.endpoints.len(), 3);
    case.serves(
        "same.test/ -> local\n x.test/ -> 404\n x.test:81/ -> anywhere\n x.test:82/ -> selected\n x.test:83/ -> 404",
    )
    .await;
}

#[tokio::test]
async fn a_backend_that_cannot_be_resolved_gets_500() {
    let to = |name: &str, backend: &str| {
        let spec = format!("hostnames: [{name}.test], rules: [{{backendRefs: [{{{backend}}}]}}]");
        format!("{{kind: HTTPRoute, metadata: {{name: {name}}}, spec: {{{spec}}}}},")
    };
    let objects = [
        to("absent", "name: missing, port: 80"),
        to("portless", "name: web"),
        to("kind", "name: web, port: 80, group: example.com, kind: Bucket"),
        to("granted", "name: shared, namespace: b, port: 80"),
        to("unnamed", "name: private, namespace: b, port: 80"),
        to("hidden", "name: missing, namespace: c, port: 80"),
        to("tls", "name: secure, port: 80"),
        grant("b", "kind: HTTPRoute, namespace: a", "kind: Service, name: shared"),
        grant("c", "kind: GRPCRoute, namespace: a", "kind: Service"),
        grant("c", "kind: HTTPRoute, namespace: b", "kind: Service"),
        grant("c", "kind: HTTPRoute, namespace: a", "kind: Secret"),
        grant("a", "kind: HTTPRoute, namespace: a", "kind: Service"),
        "{kind: BackendTLSPolicy, metadata: {name: p}, spec: {targetRefs: [{group: '', kind: Service, name: secure}]}}"
            .to_owned(),
    ];
    let case = Case::new(HTTP, &objects.concat());
    case.reports(expect![[r"
        gateway ok
        listener http (7) ok
        p Accepted=False/Invalid
        absent ResolvedRefs=False/BackendNotFound
        portless ResolvedRefs=False/BackendNotFound
        kind ResolvedRefs=False/InvalidKind
        granted ok
        unnamed ResolvedRefs=False/RefNotPermitted
        hidden ResolvedRefs=False/RefNotPermitted
        tls ResolvedRefs=False/UnsupportedProtocol
    "]]);
    case.serves(
        "granted.test/ -> shared\n absent.test/ -> 500\n kind.test/ -> 500\n unnamed.test/ -> 500\n tls.test/ -> 500",
    )
    .await;
}

#[tokio::test]
async fn a_faulty_listener_is_reported_and_the_others_serve() {
    let listeners = "listeners: [
        {name: good, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: cert}]}},
        {name: granted, port: 444, protocol: HTTPS, tls: {certificateRefs: [{name: cert, namespace: b}]}},
        {name: denied, port: 445, protocol: HTTPS, tls: {certificateRefs: [{name: cert, namespace: c}]}},
        {name: absent, port: 443, protocol: HTTPS, hostname: absent.test, tls: {certificateRefs: [{name: absent}]}},
        {name: garbage, port: 446, protocol: HTTPS, tls: {certificateRefs: [{name: garbage}]}},
        {name: kind, port: 447, protocol: HTTPS, tls: {certificateRefs: [{name: cert, kind: ConfigMap}]}},
        {name: bare, port: 448, protocol: HTTPS},
        {name: through, port: 449, protocol: HTTPS, tls: {mode: Passthrough, certificateRefs: [{name: cert}]}},
        {name: sctp, port: 22, protocol: SCTP},
        {name: admin, port: 10254, protocol: HTTP},
        {name: kinds, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: HTTPRoute}, {kind: TCPRoute}]}},
        {name: twin-1, port: 81, protocol: HTTP},
        {name: twin-2, port: 81, protocol: HTTP},
        {name: plain, port: 82, protocol: HTTP},
        {name: secure, port: 82, protocol: HTTPS, tls: {certificateRefs: [{name: cert}]}}]";
    let case = Case::new(
        listeners,
        &[route("a", "web", ""), grant("b", "kind: Gateway, namespace: a", "kind: Secret")].concat(),
    );
    case.reports(expect![[r"
        gateway Accepted=True/ListenersNotValid ResolvedRefs=False/ListenersNotResolved
        listener good (1) ok
        listener granted (1) ok
        listener denied (1) Programmed=False/Invalid ResolvedRefs=False/RefNotPermitted
        listener absent (1) Programmed=False/Invalid ResolvedRefs=False/InvalidCertificateRef
        listener garbage (1) Programmed=False/Invalid ResolvedRefs=False/InvalidCertificateRef
        listener kind (1) Programmed=False/Invalid ResolvedRefs=False/InvalidCertificateRef
        listener bare (1) Programmed=False/Invalid ResolvedRefs=False/InvalidCertificateRef
        listener through (1) Accepted=False/UnsupportedValue Programmed=False/Invalid
        listener sctp (0) Accepted=False/UnsupportedProtocol Programmed=False/Invalid
        listener admin (1) Accepted=False/PortUnavailable Programmed=False/Invalid
        listener kinds (1) ResolvedRefs=False/InvalidRouteKinds
        listener twin-1 (1) Accepted=False/HostnameConflict Programmed=False/HostnameConflict Conflicted=True/HostnameConflict
        listener twin-2 (1) Accepted=False/HostnameConflict Programmed=False/HostnameConflict Conflicted=True/HostnameConflict
        listener plain (1) Accepted=False/ProtocolConflict Programmed=False/ProtocolConflict Conflicted=True/ProtocolConflict
        listener secure (1) Accepted=False/ProtocolConflict Programmed=False/ProtocolConflict Conflicted=True/ProtocolConflict
        web ok
    "]]);
    let Configuration { table, credentials } = &case.output.configuration;
    assert_eq!(table.listeners.iter().map(|listener| listener.port).collect::<Vec<_>>(), [80, 443, 444]);
    assert_eq!(credentials.certificates.keys().collect::<Vec<_>>(), ["a/cert", "b/cert"]);
    case.serves("x.test:443/ -> web\n absent.test:443/ -> 404\n x.test/ -> web").await;
}

#[test]
fn a_gateway_that_cannot_be_honoured_gets_no_proxy() {
    for (spec, reason) in [
        (format!("{HTTP}, infrastructure: {{parametersRef: {{kind: X, name: x}}}}"), "InvalidParameters"),
        (format!("{HTTP}, backendTLS: {{}}"), "Invalid"),
        (format!("{HTTP}, defaultScope: All"), "Invalid"),
        (format!("{HTTP}, addresses: [{{type: Hostname, value: a.test}}]"), "UnsupportedAddress"),
        (format!("{HTTP}, addresses: [{{value: 192.0.2}}]"), "UnsupportedAddress"),
        ("listeners: [{name: udp, port: 53, protocol: UDP, hostname: a.test}]".to_owned(), "ListenersNotValid"),
        ("listeners: [{name: big, port: 65536, protocol: HTTP}]".to_owned(), "ListenersNotValid"),
        (String::new(), "ListenersNotValid"),
    ] {
        let case = Case::new(&spec, &route("a", "web", ""));
        let expected = format!("gateway Accepted=False/{reason} Programmed=False/Invalid\n");
        assert!(case.statuses().starts_with(&expected), "{spec}: {}", case.statuses());
        assert!(case.output.ports.is_empty() && case.output.configuration.table.listeners.is_empty(), "{spec}");
    }
}

#[test]
fn a_second_address_of_a_family_is_not_used() {
    let case = Case::new(&format!("{HTTP}, addresses: [{{value: 192.0.2.1}}, {{value: 192.0.2.2}}]"), "");
    assert!(case.statuses().starts_with("gateway Programmed=False/AddressNotUsable\n"));
    assert_eq!(json!(case.output.addresses), json!(["192.0.2.1"]));
}

#[test]
fn a_class_lists_only_the_features_whose_kinds_are_served() {
    let (all, few) = (supported_features(|_| true), supported_features(|plural| plural == "udproutes"));
    assert!(all.is_sorted_by(|one, other| one < other) && all.contains(&"HTTPRouteCORS") && !all.contains(&""));
    assert_eq!(few, ["UDPRoute"]);
}

#[tokio::test]
async fn a_rule_that_cannot_be_honoured_gets_500_and_is_named_in_the_status() {
    let modifier = |fields: &str| format!("{{type: RequestHeaderModifier, requestHeaderModifier: {{{fields}}}}}");
    let filters = [
        "{type: ExtensionRef, extensionRef: {kind: Auth, name: x}}".to_owned(),
        "{type: ExternalAuth}".to_owned(),
        "{type: RequestMirror, requestMirror: {backendRef: {name: web, port: 80}, percent: 101}}".to_owned(),
        "{type: URLRewrite}".to_owned(),
        "{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: 'a b'}}}".to_owned(),
        "{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /x}}}".to_owned(),
        "{type: RequestRedirect, requestRedirect: {scheme: https}}".to_owned(),
        modifier("set: [{name: Content-Length, value: '0'}]"),
        modifier(r#"set: [{name: x, value: "a\r\nb: c"}]"#),
        format!("{0}, {0}", modifier("remove: [x]")),
    ];
    let others = ["timeouts: {request: soon}", "retry: {attempts: 2}", "sessionPersistence: {type: Cookie}"];
    for fault in filters.iter().map(|filter| format!("filters: [{filter}]")).chain(others.map(str::to_owned)) {
        let bad = format!(
            "{{matches: [{{path: {{type: Exact, value: /admin}}}}], backendRefs: [{{name: admin, port: 80}}], {fault}}}"
        );
        let alone = Case::of_rules(&bad).statuses();
        assert!(alone.ends_with("(0) ok\nroute Accepted=False/UnsupportedValue\n"), "{fault}: {alone}");
        let case = Case::of_rules(&format!("{{backendRefs: [{{name: web, port: 80}}]}}, {bad}"));
        assert!(case.statuses().ends_with("route PartiallyInvalid=True/UnsupportedValue\n"), "{fault}");
        assert!(json!(case.output.route_parents).to_string().contains("Dropped Rule spec.rules[1]: "), "{fault}");
        case.serves("a.test/admin -> 500\n a.test/ -> web").await;
    }
}

#[test]
fn invalid_matches_and_huge_routes_are_refused() {
    for matches in [
        "{path: {value: relative}}",
        "{path: {value: /a/../b}}",
        "{path: {type: RegularExpression, value: 'a)|(b'}}",
        "{path: {type: Glob, value: /a}}",
        "{method: FETCH}",
        "{headers: [{name: 'a b', value: c}]}",
    ] {
        let case = Case::of_rules(&format!("{{matches: [{matches}]}}"));
        assert!(case.statuses().ends_with("route Accepted=False/UnsupportedValue\n"), "{matches}");
        assert!(case.output.configuration.table.listeners[0].hosts[0].rules.is_empty(), "{matches}");
    }
    let header = format!(
        "{{type: RequestHeaderModifier, requestHeaderModifier: {{set: [{{name: x, value: {}}}]}}}}",
        "v".repeat(100_000)
    );
    let case = Case::of_rules(&format!(
        "{{matches: [{}], filters: [{header}], backendRefs: [{{name: web, port: 80}}]}}",
        "{},".repeat(64)
    ));
    assert!(case.statuses().ends_with("route Accepted=False/UnsupportedValue\n"));
    assert!(json!(case.output.configuration.table).to_string().len() < 100_000);
}

#[test]
fn statuses_keep_other_controllers_entries_and_their_own_times() {
    let mut case = Case::new(HTTP, &route("a", "web", ""));
    let own = case.output.route_parents[0].clone().unwrap().remove(0);
    let foreign = json!({"parentRef": {"name": "gw"}, "controllerName": "example.com/other", "conditions": []});
    let sibling = json!({"parentRef": {"name": "second"}, "controllerName": CONTROLLER_NAME, "conditions": []});
    let stale = json!({"parentRef": {"name": "gw", "port": 1}, "controllerName": CONTROLLER_NAME, "conditions": []});
    case.routes[0].status = json!({"parents": [foreign, stale, own, sibling]});
    case.gateway.status = case.output.status.clone();
    case.gateway.status["conditions"].as_array_mut().unwrap().push(json!({"type": "example.com/Checked"}));
    let again = |case: &Case, proxy: &ProxyState| {
        let (gateway, routes, cluster) = (&case.gateway, case.routes.as_slice(), &Given(Vec::new()));
        let class = &GatewayClass::default();
        translate(&Input { gateway, class, routes, grants: &[], policies: &[], cluster, proxy, now: "later" }, &[])
    };
    let output = again(&case, &ProxyState { addresses: vec!["192.0.2.1".to_owned()], ..ProxyState::default() });
    assert_eq!(output.status, case.gateway.status);
    assert_eq!(json!(output.route_parents), json!([[foreign, own, sibling]]));
    assert_eq!(json!(detached(&case.routes[0], "a", "gw")), json!([foreign, sibling]));

    case.gateway.metadata.generation = 2;
    let conditions = again(&case, &ProxyState::default()).status["conditions"].clone();
    let summary =
        |at: usize| json!(["reason", "lastTransitionTime", "observedGeneration"].map(|field| &conditions[at][field]));
    assert_eq!([summary(0), summary(1)], [json!(["Accepted", NOW, 2]), json!(["AddressNotAssigned", "later", 2])]);
}

#[tokio::test]
async fn a_namespace_that_exceeds_its_share_of_the_table_loses_only_its_newest_routes() {
    let hostnames: Vec<String> = (0..16).map(|number| format!("h{number}.test")).collect();
    let large = |name: &str| {
        let matches = format!("[{{headers: [{{name: x, value: {}}}]}}]", "x".repeat(240 << 10));
        let spec = format!("hostnames: [{}], rules: [{{matches: {matches}}}]", hostnames.join(", "));
        format!("{{kind: HTTPRoute, metadata: {{name: {name}, namespace: b}}, spec: {{{spec}}}}},")
    };
    let routes = ["r1", "r2", "r3", "r4", "r5"].map(large).concat() + &route("c", "web", "hostnames: [c.test]");
    let listeners = "listeners: [{name: all, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]";
    let case = Case::new(listeners, &routes);
    assert!(case.statuses().ends_with("r4 ok\nr5 Accepted=False/TableFull\nweb ok\n"), "{}", case.statuses());
    case.serves("c.test/ -> web").await;
}

#[tokio::test]
async fn routes_that_panic_or_take_too_much_work_affect_no_other_namespace() {
    let route = |namespace: &str, rule: Value| {
        json!({"kind": "HTTPRoute", "metadata": {"namespace": namespace, "name": "r"}, "spec": {"rules": [rule]}})
            .to_string()
    };
    let to = |name: &str| json!({"backendRefs": [{"name": name, "port": 80}]});
    let costly = json!({"path": {"type": "RegularExpression", "value": r"(?i)[\s\S]".repeat(30)}});
    let routes =
        [route("odd", to("panics")), route("slow", json!({"matches": vec![costly; 64]})), route("a", to("web"))];
    let case = Case::new(
        "listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]",
        &routes.join(","),
    );
    let reasons = case.output.route_parents.iter().flatten().map(|parents| &parents[0]["conditions"][0]["reason"]);
    assert_eq!(reasons.collect::<Vec<_>>(), ["InternalError", "TableFull", "Accepted"]);
    assert!(client::decode::counts().contains(&("HTTPRoute".to_owned(), 1)));
    case.served().await.expect("a.test/ -> web").await;
}

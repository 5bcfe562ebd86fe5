//! The controller against caches in which its own writes come back.

use client::SourceEvent;

use super::*;
use crate::testing::{caches, configure, plan_for, see};

const NODES_YAML: &str = "
{apiVersion: v1, kind: Node, metadata: {name: n1}, status: {conditions: [{type: Ready, status: 'True'}], addresses: [{type: InternalIP, address: 10.0.0.1}]}}
---
{apiVersion: v1, kind: Node, metadata: {name: n2}, status: {conditions: [{type: Ready, status: 'True'}], addresses: [{type: InternalIP, address: 10.0.0.2}]}}
---
{apiVersion: v1, kind: Node, metadata: {name: n3}, status: {conditions: [{type: Ready, status: Unknown}], addresses: [{type: InternalIP, address: 10.0.0.3}]}}";

struct Cluster(Caches);

impl Cluster {
    fn new(pool: &str) -> Self {
        let mut cluster = Self(caches(NODES_YAML));
        cluster.set_pool(pool);
        cluster
    }

    fn set_pool(&mut self, pool: &str) {
        let chosen = Options { pool: pool.parse().unwrap(), master_ports: vec![6443] };
        configure(&mut self.0, |options| options.load_balancer = chosen);
    }

    fn stored(&self, name: &str) -> Value {
        let empty = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "a"},
            "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]},
        });
        self.0.typed_as(&SERVICES, &Key::new("a", name)).unwrap_or(empty)
    }

    fn store(&self, mut service: Value) {
        service["metadata"]["resourceVersion"] = (self.0.of(&SERVICES).revision().max(10) + 1).to_string().into();
        see(&self.0, service);
    }

    /// Creates or changes a Service, and returns what it gets.
    fn apply(&self, name: &str, spec: &Value) -> String {
        let mut service = self.stored(name);
        service["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        self.store(service);
        self.shown(name)
    }

    /// Replaces a Service's annotations, and returns the Event that this causes.
    fn annotate(&self, name: &str, annotations: Value) -> String {
        let mut service = self.stored(name);
        service["metadata"]["annotations"] = annotations;
        self.store(service);
        let requests = plan_for(&self.0, &CONTROLLER, "services all").into_requests();
        requests
            .filter_map(|request| request.on_success)
            .map(|it| format!("{:?} {}: {}", it.severity, it.reason, it.message))
            .collect()
    }

    fn delete(&self, name: &str) {
        let object = self.0.get(&SERVICES, &Key::new("a", name)).unwrap().object.clone();
        self.0.of(&SERVICES).apply(SourceEvent::Deleted(object, self.0.of(&SERVICES).revision() + 1));
    }

    /// A Service's addresses and condition, once the controller has nothing more to do.
    fn shown(&self, name: &str) -> String {
        for _ in 0..4 {
            let plan = plan_for(&self.0, &CONTROLLER, "services all");
            if plan.steps.is_empty() {
                let service: Service = serde_json::from_value(self.stored(name)).unwrap();
                let message = status::condition(&service).map_or("", |condition| &condition.message);
                return format!("{:?} {}: {message}", status::addresses(&service), status::reason(&service));
            }
            for request in plan.into_requests() {
                let Action::Patch { key, patch, .. } = request.action else { panic!("only statuses are written") };
                let mut service = self.stored(&key.name);
                service["status"] = patch["status"].clone();
                self.store(service);
            }
        }
        panic!("the controller does not come to rest");
    }
}

#[track_caller]
fn begins(shown: &str, expected: &str) {
    assert!(shown.starts_with(expected), "{shown}");
}

#[test]
fn without_a_pool_a_port_of_the_ready_nodes_has_one_service() {
    let cluster = Cluster::new("");
    begins(&cluster.apply("web", &json!({})), "[10.0.0.1, 10.0.0.2] NodeAddresses");
    // It sorts first, and still takes nothing.
    begins(
        &cluster.apply("blog", &json!({})),
        "[] PortInUse: Port 80/TCP of the nodes is used by Service a/web: choose",
    );
    begins(&cluster.apply("api", &json!({"ports": [{"port": 80, "protocol": "UDP"}]})), "[10.0.0.1, 10.0.0.2]");
    let both = json!({"ports": [{"port": 80, "protocol": "UDP"}, {"port": 80}]});
    begins(&cluster.apply("api", &both), "[10.0.0.1, 10.0.0.2] NodeAddresses: Port 80/TCP");
    cluster.delete("api");
    cluster.delete("web");
    begins(&cluster.shown("blog"), "[10.0.0.1, 10.0.0.2]");
    begins(&cluster.apply("fixed", &json!({"loadBalancerIP": "10.0.0.9"})), "[] AddressNotInPool");
}

#[test]
fn the_ports_of_ssh_masters_agents_and_node_ports_are_refused() {
    let cluster = Cluster::new("");
    assert_eq!(cluster.apply("old", &json!({"type": "NodePort", "ports": [{"port": 1, "nodePort": 30080}]})), "[] : ");
    for (port, user) in [(22, "SSH"), (6443, "the masters"), (10250, "the node agent"), (30080, "a node port of")] {
        let shown = cluster.apply("web", &json!({"ports": [{"port": 80}, {"port": port}]}));
        begins(&shown, &format!("[] PortInUse: Port {port}/TCP of the nodes is used by {user}"));
    }
    let shown = cluster.apply("web", &json!({"ports": [{"port": 51831, "protocol": "UDP"}]}));
    begins(&shown, "[] PortInUse: Port 51831/UDP of the nodes is used by WireGuard");
}

#[test]
fn a_local_service_is_published_where_its_endpoints_are_and_keeps_its_port_meanwhile() {
    let cluster = Cluster::new("");
    begins(&cluster.apply("web", &json!({"externalTrafficPolicy": "Local"})), "[] NoNodes");
    begins(&cluster.apply("blog", &json!({})), "[] PortInUse");
    let endpoint = |node, ready| json!({"addresses": ["10.244.0.2"], "nodeName": node, "conditions": {"ready": ready}});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "s", "namespace": "a", "labels": {SERVICE_NAME: "web"}},
        "endpoints": [endpoint("n1", false), endpoint("n2", true), endpoint("n3", true)],
    });
    see(&cluster.0, slice);
    begins(&cluster.shown("web"), "[10.0.0.2] NodeAddresses");
}

#[test]
fn a_pool_gives_each_service_its_own_address_until_it_is_empty() {
    let mut cluster = Cluster::new("10.0.0.3-10.0.0.5");
    assert_eq!(cluster.apply("web", &json!({})), "[10.0.0.4] PoolAddress: Assigned from the pool: 10.0.0.4");
    begins(&cluster.apply("blog", &json!({"ports": [{"port": 22}]})), "[10.0.0.5] PoolAddress");
    begins(&cluster.apply("api", &json!({})), "[] PoolExhausted: The pool has no free IPv4 address: add a range to");
    assert_eq!(cluster.apply("web", &json!({"type": "ClusterIP"})), "[] : ");
    begins(&cluster.shown("api"), "[10.0.0.4]");
    cluster.set_pool("");
    begins(&cluster.shown("api"), "[10.0.0.4]");
    cluster.set_pool("10.0.0.5-10.0.0.6");
    begins(&cluster.shown("api"), "[10.0.0.6]");
    begins(&cluster.shown("blog"), "[10.0.0.5]");
}

#[test]
fn an_address_is_given_on_request_if_it_is_free_and_in_the_pool() {
    let mut cluster = Cluster::new("10.0.0.0/28,fd00::/120");
    begins(&cluster.apply("web", &json!({"loadBalancerIP": "10.0.0.9"})), "[10.0.0.9]");
    for (address, expected) in [
        ("10.0.0.9", "[] AddressInUse: 10.0.0.9 is used by Service a/web"),
        ("10.0.0.1", "[] AddressInUse: 10.0.0.1 is used by a machine"),
        ("10.0.1.1", "[] AddressNotInPool"),
        ("fd00::1", "[] InvalidAddress"),
        ("ten", "[] InvalidAddress"),
    ] {
        begins(&cluster.apply("blog", &json!({"loadBalancerIP": address})), expected);
    }
    begins(&cluster.apply("web", &json!({"ipFamilies": ["IPv4", "IPv6"]})), "[10.0.0.9, fd00::1]");
    cluster.set_pool("10.0.0.0/28");
    begins(&cluster.shown("web"), "[10.0.0.9] PoolAddress: Assigned from the pool: 10.0.0.9 only. The pool has no");
}

#[test]
fn other_controllers_services_are_left_alone_and_disabling_withdraws_the_rest() {
    let mut cluster = Cluster::new("10.0.0.8/29");
    let mut foreign = cluster.stored("foreign");
    foreign["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.8"}]}});
    cluster.store(foreign);
    assert_eq!(cluster.apply("classed", &json!({"loadBalancerClass": "example.com/other"})), "[] : ");
    begins(&cluster.apply("web", &json!({"loadBalancerClass": CLASS})), "[10.0.0.9]");
    configure(&mut cluster.0, |options| options.disabled = Component::LoadBalancer.into());
    assert_eq!((cluster.shown("web").as_str(), cluster.shown("foreign").as_str()), ("[] : ", "[10.0.0.8] : "));
}

#[test]
fn a_port_that_another_namespace_has_at_an_external_ip_of_a_node_is_refused() {
    let cluster = Cluster::new("");
    begins(&cluster.apply("old", &json!({"ports": [{"port": 81}]})), "[10.0.0.1, 10.0.0.2]");
    for (name, address, ports) in [("node", "10.0.0.2", [80, 81]), ("elsewhere", "192.0.2.1", [82, 83])] {
        let spec = json!({"externalIPs": [address], "ports": ports.map(|port| json!({"port": port}))});
        let metadata = json!({"name": name, "namespace": "b"});
        cluster.store(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}));
    }
    let refusal = "[] PortInUse: Port 80/TCP of the nodes is used by an external IP of Service b/node";
    begins(&cluster.apply("web", &json!({})), refusal);
    begins(&cluster.apply("web", &json!({"ports": [{"port": 82}]})), "[10.0.0.1, 10.0.0.2]");
    begins(&cluster.shown("old"), "[10.0.0.1, 10.0.0.2]");
}

#[test]
fn metallb_s_annotations_ask_for_addresses() {
    for name in annotations::METALLB_ADDRESSES {
        let cluster = Cluster::new("10.0.0.8/29,fd00::/120");
        begins(&cluster.apply("web", &json!({"ipFamilies": ["IPv4", "IPv6"]})), "[10.0.0.8, fd00::1]");
        for (value, expected) in [
            ("10.0.0.12, fd00::7", "[10.0.0.12, fd00::7] PoolAddress"),
            ("10.0.0.13", "[10.0.0.13, fd00::7] PoolAddress"),
            ("ten", &format!("[] InvalidAddress: \"ten\" is not an IP address: correct {name}")),
        ] {
            cluster.annotate("web", json!({name: value}));
            begins(&cluster.shown("web"), expected);
        }
        cluster.annotate("blog", json!({name: "10.0.0.12"}));
        begins(&cluster.shown("blog"), "[10.0.0.12]");
        begins(&cluster.apply("blog", &json!({"loadBalancerIP": "10.0.0.14"})), "[] InvalidAddress: Two IPv4");
    }
}

#[test]
fn an_upgrade_moves_no_service_that_has_metallb_s_annotation() {
    let name = annotations::METALLB_ADDRESSES[0];
    let cluster = Cluster::new("10.0.0.8/29");
    let mut service = cluster.stored("web");
    let condition = json!({"type": CONDITION, "status": "True", "reason": POOL_ADDRESS, "message": "Assigned 10.0.0.9",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.0.0.9"}]}, "conditions": [condition]});
    cluster.store(service);
    begins(&cluster.annotate("web", json!({name: "10.0.0.12"})), "Warning PoolAddress: MetalLB's annotation");
    for value in ["ten", "192.0.2.1", "10.0.0.12"] {
        cluster.annotate("web", json!({name: value}));
        begins(&cluster.shown("web"), "[10.0.0.9] PoolAddress: MetalLB's annotation loadBalancerIPs is not honoured");
    }
    let mut service = cluster.stored("web");
    service["status"]["conditions"][0]["message"] = "in other words".into();
    cluster.store(service);
    begins(&cluster.shown("web"), "[10.0.0.9] PoolAddress: MetalLB's annotation");

    cluster.annotate("web", json!({name: "10.0.0.12", "kontiki.io/load-balancer-ips": "10.0.0.12"}));
    begins(&cluster.shown("web"), "[10.0.0.12] PoolAddress: Assigned");
    assert!(!cluster.stored("web").to_string().contains(migration::ADDRESS_KEPT));

    let cluster = Cluster::new("");
    begins(&cluster.apply("web", &json!({})), "[10.0.0.1, 10.0.0.2]");
    begins(&cluster.annotate("web", json!({name: "10.0.0.12"})), "Warning NodeAddresses");
    begins(&cluster.shown("web"), "[10.0.0.1, 10.0.0.2]");
    begins(&cluster.annotate("new", json!({name: "10.0.0.13"})), "Warning AddressNotInPool");
}

#[test]
fn services_with_one_sharing_key_have_one_address_while_they_fit_together() {
    let cluster = Cluster::new("10.0.0.8/29");
    let asks = |name: &str, key: &str| {
        cluster.annotate(name, json!({"metallb.io/allow-shared-ip": key, "metallb.io/loadBalancerIPs": "10.0.0.9"}));
        cluster.shown(name)
    };
    let refused = |fix: &str| format!("[] AddressInUse: 10.0.0.9 is used by Service a/tcp: {fix}");
    begins(&asks("tcp", "dns"), "[10.0.0.9]");
    begins(&asks("udp", "dns"), &refused("Services that share an address need different ports"));
    begins(&cluster.apply("udp", &json!({"ports": [{"port": 80, "protocol": "UDP"}]})), "[10.0.0.9]");
    begins(&asks("udp", "other"), &refused("to share it"));
    begins(&asks("udp", "dns"), "[10.0.0.9]");
    let local = |app: &str| json!({"externalTrafficPolicy": "Local", "selector": {"app": app}});
    begins(&cluster.apply("udp", &local("a")), &refused("Services that share an address need the same"));
    cluster.apply("tcp", &local("b"));
    begins(&cluster.shown("udp"), &refused("Services that share an address need the same"));
    begins(&cluster.apply("tcp", &local("a")), "[10.0.0.9]");
    begins(&cluster.shown("udp"), "[10.0.0.9]");
    let mut stranger = cluster.stored("udp");
    (stranger["metadata"]["namespace"], stranger["status"]) = (json!("b"), Value::Null);
    stranger["spec"]["ports"][0]["port"] = json!(81);
    cluster.delete("tcp");
    begins(&cluster.shown("udp"), "[10.0.0.9]");
    cluster.store(stranger);
    let event = cluster.annotate("udp", cluster.stored("udp")["metadata"]["annotations"].clone());
    begins(&event, "Warning AddressInUse: 10.0.0.9 is used by Service a/udp: to share it");
}

#[test]
fn an_event_names_the_annotations_that_are_not_honoured() {
    let cluster = Cluster::new("10.0.0.8/29");
    begins(&cluster.apply("web", &json!({})), "[10.0.0.8]");
    for (name, value, is_named) in [
        ("metallb.io/ip-allocated-from-pool", "first", false),
        ("service.beta.kubernetes.io/azure-load-balancer-internal", "false", false),
        ("service.beta.kubernetes.io/aws-load-balancer-scheme", "internet-facing", false),
        ("metallb.universe.tf/allow-shared-ip", "dns", true),
        ("metallb.io/address-pool", "private", true),
        ("metallb.io/loadBalancerIP", "10.0.0.9", true),
    ] {
        let event = cluster.annotate("web", json!({name: value}));
        let expected =
            format!("Warning AnnotationNotHonoured: Assigned from the pool: 10.0.0.8. {name} is not honoured");
        assert!(if is_named { event.starts_with(&expected) } else { event.is_empty() }, "{name}: {event}");
        begins(&cluster.shown("web"), "[10.0.0.8] PoolAddress");
    }
}

#[test]
fn an_internal_service_is_pending_until_it_names_its_clients() {
    let mut without_pool = Cluster::new("10.0.0.8/29");
    configure(&mut without_pool.0, |options| options.load_balancer = Options::default());
    for (cluster, name, value) in [
        (Cluster::new("10.0.0.8/29"), "service.beta.kubernetes.io/aws-load-balancer-internal", "0.0.0.0/0"),
        (without_pool, "networking.gke.io/load-balancer-type", "Internal"),
    ] {
        let served = cluster.apply("db", &json!({}));
        begins(&served, "[10.0.0.");

        let event = cluster.annotate("db", json!({name: value}));
        begins(&event, &format!("Warning NoSourceRanges: {name} asks for a private address"));
        begins(&cluster.shown("db"), "[] NoSourceRanges");

        assert_eq!(cluster.apply("db", &json!({"loadBalancerSourceRanges": ["10.0.0.0/8"]})), served);
    }
}

#[test]
fn an_assigned_address_stays_with_a_warning_while_a_node_reports_it() {
    let cluster = Cluster::new("10.0.0.4-10.0.0.6");
    let assigned = cluster.apply("web", &json!({}));
    let report = |version: &str, address: &str| {
        let status = json!({"addresses": [{"type": "ExternalIP", "address": address}]});
        see(
            &cluster.0,
            json!({"kind": "Node", "metadata": {"name": "n1", "resourceVersion": version}, "status": status}),
        );
    };
    report("11", "10.0.0.4");
    let event = cluster.annotate("web", json!({}));
    assert!(event.starts_with("Warning") && event.contains("10.0.0.4 is also reported by a machine"), "{event}");
    begins(&cluster.shown("web"), "[10.0.0.4]");
    report("12", "10.0.0.1");
    assert_eq!(cluster.shown("web"), assigned);
}

#[test]
fn a_separate_ingress_class_never_gets_the_addresses_of_the_nodes() {
    let mut cluster = Cluster::new("10.0.0.240-10.0.0.240");
    configure(&mut cluster.0, |options| options.load_balancer = Options::default());
    let mut service = cluster.stored("lan");
    service["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "name": "lan", "uid": "u"}]);
    cluster.store(service);
    assert!(cluster.shown("lan").starts_with("[] NoPool"), "{}", cluster.shown("lan"));
    cluster.set_pool("10.0.0.240-10.0.0.240");
    assert!(cluster.shown("lan").starts_with("[10.0.0.240]"), "{}", cluster.shown("lan"));
}

#[test]
fn a_refused_status_is_reported_and_holds_up_no_other_service() {
    let cluster = Cluster::new("192.0.2.0/28");
    ["first", "second"].into_iter().for_each(|name| cluster.store(cluster.stored(name)));

    let plan = plan_for(&cluster.0, &CONTROLLER, "services all");
    assert!(plan.despite("a/first").contains("a/second"));
    let complaint = plan.into_requests().find_map(|request| request.on_failure).unwrap();
    assert_eq!((complaint.reason.as_str(), complaint.about.name.as_deref()), ("SyncLoadBalancerFailed", Some("first")));
}

//! Allocation of ClusterIPs and node ports.

use serde_json::{Value, json};

use crate::harness::Fixture;

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, spec: Value) -> Value {
    let mut spec = spec;
    spec["ports"] = json!([{ "port": 80 }]);
    json!({ "metadata": { "name": name }, "spec": spec })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_is_given_once_and_returns_with_its_service() {
    let api = Fixture::start().await;
    let one = api.post(SERVICES, &service("one", json!({}))).await.expect(201);
    let address = one["spec"]["clusterIP"].as_str().unwrap().to_owned();
    assert!(address.starts_with("10.96.0."), "{address}");
    let wanted = service("two", json!({ "clusterIP": address }));
    let message = api.post(SERVICES, &wanted).await.refusal(422);
    assert!(message.contains("provided IP is already allocated"), "{message}");
    let outside = api.post(SERVICES, &service("out", json!({ "clusterIP": "10.1.1.1" }))).await.refusal(422);
    assert!(outside.contains("not in the valid range"), "{outside}");
    api.delete(&format!("{SERVICES}/one")).await.expect(200);
    assert_eq!(api.post(SERVICES, &wanted).await.expect(201)["spec"]["clusterIPs"][0], address);
    let headless = api.post(SERVICES, &service("headless", json!({ "clusterIP": "None" }))).await.expect(201);
    assert_eq!(headless["spec"]["clusterIPs"], json!(["None"]));
    assert_eq!(headless["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]), "nobody but its maker gives it endpoints");
    let other = if address == "10.96.0.250" { "10.96.0.251" } else { "10.96.0.250" };
    let moved = json!({ "spec": { "clusterIP": other } });
    let message = api.merge(&format!("{SERVICES}/two"), &moved).await.refusal(422);
    assert!(message.ends_with("may not change once set"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_ports_come_and_go_with_the_type() {
    let api = Fixture::start().await;
    let made = api.post(SERVICES, &service("np", json!({ "type": "NodePort" }))).await.expect(201);
    let port = made["spec"]["ports"][0]["nodePort"].as_i64().unwrap();
    assert!((30000..=32767).contains(&port));
    let moved = json!({ "spec": { "ports": [{ "port": 81 }] } });
    let moved = api.merge(&format!("{SERVICES}/np?dryRun=All"), &moved).await.expect(200);
    assert_eq!(moved["spec"]["ports"][0]["nodePort"], port);
    let mut other = service("other", json!({ "type": "NodePort" }));
    other["spec"]["ports"][0]["nodePort"] = port.into();
    let message = api.post(SERVICES, &other).await.refusal(422);
    assert!(message.contains("provided port is already allocated"), "{message}");
    let plain = api.merge(&format!("{SERVICES}/np"), &json!({ "spec": { "type": "ClusterIP" } })).await.expect(200);
    assert!(plain["spec"]["ports"][0]["nodePort"].is_null());
    assert_eq!(plain["spec"]["clusterIP"], made["spec"]["clusterIP"]);
    api.post(SERVICES, &other).await.expect(201);
}

fn at_node_port(name: &str, kind: &str, port: u16) -> Value {
    let mut service = service(name, json!({ "type": kind }));
    service["spec"]["ports"][0]["nodePort"] = port.into();
    service
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_keeps_its_node_ports_when_the_range_is_narrowed() {
    let api = Fixture::start().await;
    let mut old = at_node_port("old", "LoadBalancer", 32000);
    old["spec"]["externalTrafficPolicy"] = "Local".into();
    old["spec"]["healthCheckNodePort"] = 32001.into();
    api.post(SERVICES, &old).await.expect(201);

    let api = api.with_node_ports(30000..=30099).await;
    let path = format!("{SERVICES}/old");
    let added =
        json!({ "spec": { "ports": [{ "name": "a", "port": 80, "nodePort": 32000 }, { "name": "b", "port": 81 }] } });
    let spec = api.merge(&path, &added).await.expect(200)["spec"].take();
    assert_eq!([&spec["ports"][0]["nodePort"], &spec["healthCheckNodePort"]], [32000, 32001]);
    assert!((30016..=30099).contains(&spec["ports"][1]["nodePort"].as_i64().unwrap()), "{spec}");

    let moved = json!({ "spec": { "ports": [{ "port": 80, "nodePort": 32002 }] } });
    assert!(api.merge(&path, &moved).await.refusal(422).contains("30000-30099"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wide_range_leaves_the_machines_their_own_ports() {
    let first = Fixture::start().await;
    let api = first.with_node_ports(1..=65535).await;
    api.post(SERVICES, &at_node_port("broker", "NodePort", 1883)).await.expect(201);
    for (port, user) in [(22, "SSH"), (443, "Ingress"), (api.port, "masters"), (10250, "agent"), (51833, "WireGuard")] {
        let message = api.post(SERVICES, &at_node_port("taker", "NodePort", port)).await.refusal(422);
        assert!(message.contains(user), "{message}");
    }

    // Nothing checks the node port of this type, so the Service must not keep it as another type.
    let mut alias = at_node_port("alias", "ExternalName", 22);
    alias["spec"]["externalName"] = "example.com".into();
    api.post(SERVICES, &alias).await.expect(201);
    let opened = json!({ "spec": { "type": "NodePort", "externalName": null } });
    assert!(api.merge(&format!("{SERVICES}/alias"), &opened).await.refusal(422).contains("SSH"));

    let api = api.with_node_ports(22..=23).await;
    let drawn = api.post(SERVICES, &service("drawn", json!({ "type": "NodePort" }))).await.expect(201);
    assert_eq!(drawn["spec"]["ports"][0]["nodePort"], 23);
    api.post(SERVICES, &service("none-left", json!({ "type": "NodePort" }))).await.refusal(500);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_keeps_the_type_keeps_the_node_ports() {
    let api = Fixture::start().await;
    let mut alias = service("alias", json!({ "type": "ExternalName", "externalName": "example.com" }));
    alias["spec"]["ports"][0]["nodePort"] = 30080.into();
    api.post(SERVICES, &alias).await.expect(201);

    let labelled = json!({ "metadata": { "labels": { "a": "b" } } });
    let labelled = api.merge(&format!("{SERVICES}/alias"), &labelled).await.expect(200);
    assert_eq!(labelled["spec"]["ports"][0]["nodePort"], 30080);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lowest_node_ports_are_left_to_services_that_name_them() {
    let api = Fixture::start().await;
    let ports: Vec<Value> = (1..=100).map(|port| json!({ "name": format!("p{port}"), "port": port })).collect();
    for name in ["a", "b", "c", "d"] {
        let wide = json!({ "metadata": { "name": name }, "spec": { "type": "NodePort", "ports": ports } });
        let made = api.post(SERVICES, &wide).await.expect(201);
        let drawn = made["spec"]["ports"].as_array().unwrap().iter().map(|port| port["nodePort"].as_i64().unwrap());
        assert!(drawn.min().unwrap() > 30085);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_families_of_the_cluster_are_given() {
    let api = Fixture::start().await;
    for (spec, want) in [
        (
            json!({ "ipFamilies": ["IPv6"] }),
            "spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster",
        ),
        (
            json!({ "ipFamilyPolicy": "RequireDualStack" }),
            "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services",
        ),
        (
            json!({ "ipFamilies": ["IPv4", "IPv6"] }),
            "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified",
        ),
    ] {
        let message = api.post(SERVICES, &service("odd", spec)).await.refusal(422);
        assert!(message.ends_with(want), "{message}");
    }
    let prefers = service("prefers", json!({ "ipFamilyPolicy": "PreferDualStack" }));
    assert_eq!(api.post(SERVICES, &prefers).await.expect(201)["spec"]["ipFamilies"], json!(["IPv4"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_load_balancer_needs_comes_and_goes_with_the_type() {
    let api = Fixture::start().await;
    let spec = json!({
        "type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": true,
        "loadBalancerClass": "example.com/one",
    });
    let made = api.post(SERVICES, &service("lb", spec)).await.expect(201);
    let port = made["spec"]["healthCheckNodePort"].as_i64().unwrap();
    assert!((30000..=32767).contains(&port) && made["spec"]["ports"][0]["nodePort"] != port);
    let path = format!("{SERVICES}/lb");
    let labelled = api.merge(&path, &json!({ "metadata": { "labels": { "a": "b" } } })).await.expect(200);
    assert_eq!(labelled["spec"]["healthCheckNodePort"], port);
    let mut other = service("other", json!({ "type": "NodePort" }));
    other["spec"]["ports"][0]["nodePort"] = port.into();
    assert!(api.post(SERVICES, &other).await.refusal(422).contains("provided port is already allocated"));
    let plain = api.merge(&path, &json!({ "spec": { "type": "ClusterIP" } })).await.expect(200);
    for field in ["externalTrafficPolicy", "healthCheckNodePort", "allocateLoadBalancerNodePorts", "loadBalancerClass"]
    {
        assert!(plain["spec"][field].is_null(), "{field}");
    }
    api.post(SERVICES, &other).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_cidr_adds_addresses() {
    const RANGES: &str = "/apis/networking.k8s.io/v1/servicecidrs";
    let api = Fixture::start().await;
    let more = json!({ "metadata": { "name": "more" }, "spec": { "cidrs": ["10.97.0.0/29"] } });
    let made = api.post(RANGES, &more).await;
    made.expect(201);
    assert_eq!(made.warnings, [""; 0]);
    api.post(SERVICES, &service("chosen", json!({ "clusterIP": "10.97.0.3" }))).await.expect(201);
    let mut addresses = Vec::new();
    let refusal = loop {
        let made = api.post(SERVICES, &service(&format!("s{}", addresses.len()), json!({}))).await;
        match made.json()["spec"]["clusterIP"].as_str() {
            Some(address) => addresses.push(address.to_owned()),
            None => break made.refusal(500),
        }
    };
    assert!(refusal.contains("creating a ServiceCIDR"), "{refusal}");
    let is_added = |address: &&String| address.starts_with("10.97.0.");
    assert_eq!(addresses.iter().filter(is_added).count(), 4);
    assert_eq!(addresses.iter().rev().take_while(is_added).count(), 4, "the configured range is filled first");
    let is_static = |address: &String| (1..=16).any(|last| *address == format!("10.96.0.{last}"));
    assert!(!addresses[..238].iter().any(is_static), "the static band comes last: {addresses:?}");

    api.delete(&format!("{RANGES}/more")).await.expect(200);
    api.merge(&format!("{SERVICES}/chosen"), &json!({ "spec": { "sessionAffinity": "ClientIP" } })).await.expect(200);
    api.post(SERVICES, &service("late", json!({ "clusterIP": "10.97.0.1" }))).await.refusal(422);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_annotation_with_source_ranges_is_validated_like_the_field() {
    let api = Fixture::start().await;
    for (kind, annotation, field, code) in [
        ("LoadBalancer", " 10.0.0.0/8, 192.0.2.0/24", json!([]), 201),
        ("LoadBalancer", " ", json!([]), 201),
        ("LoadBalancer", "ignored", json!(["10.0.0.0/8"]), 201),
        ("LoadBalancer", "10.0.0.0/8,10.0.0.1", json!([]), 422),
        ("NodePort", "10.0.0.0/8", json!([]), 422),
    ] {
        let annotations = json!({ "service.beta.kubernetes.io/load-balancer-source-ranges": annotation });
        let spec = json!({ "type": kind, "ports": [{ "port": 80 }], "loadBalancerSourceRanges": field });
        let service = json!({ "metadata": { "name": "s", "annotations": annotations }, "spec": spec });
        api.post("/api/v1/namespaces/default/services?dryRun=All", &service).await.expect(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_protocols_of_one_port_share_a_node_port() {
    let api = Fixture::start().await;
    let ports = json!([
        { "name": "a", "port": 53, "protocol": "TCP" },
        { "name": "b", "port": 53, "protocol": "UDP" },
        { "name": "c", "port": 443, "protocol": "TCP" },
        { "name": "d", "port": 443, "protocol": "UDP", "nodePort": 30443 },
        { "name": "e", "port": 80, "protocol": "TCP" },
    ]);
    let service = json!({ "metadata": { "name": "dns" }, "spec": { "type": "NodePort", "ports": ports } });
    let created = api.post(SERVICES, &service).await.expect(201);

    let [a, b, c, d, e] = [0, 1, 2, 3, 4].map(|index| created["spec"]["ports"][index]["nodePort"].as_i64().unwrap());
    assert_eq!([b, c, d], [a, 30443, 30443]);
    assert!(a != c && e != a && e != c, "{created}");
}

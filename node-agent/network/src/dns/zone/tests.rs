use serde_json::{Value, json};

use super::*;

fn put(zone: &Zone, name: &str, spec: Value, slices: &[Value]) {
    let service: Service = serde_json::from_value(json!({ "spec": spec })).unwrap();
    let slices: Vec<EndpointSlice> =
        slices.iter().map(|slice| serde_json::from_value(slice.clone()).unwrap()).collect();
    zone.set(&("shop".to_owned(), name.to_owned()), &service, slices.iter());
}

/// A Service of each kind in the namespace `shop`.
fn zone() -> Zone {
    let zone = Zone::new("cluster.local");
    let ports = json!([{ "name": "http", "port": 80 }, { "name": "dns", "port": 53, "protocol": "UDP" }]);
    let named = json!({ "addresses": ["10.244.1.9"], "hostname": "web-0" });
    let slice = json!({ "addressType": "IPv4", "ports": [], "endpoints": [named] });
    put(&zone, "web", json!({ "clusterIP": "10.96.0.7", "ports": ports }), &[slice]);
    let endpoint = |address: &str, hostname: Option<&str>, ready: bool| json!({ "addresses": [address], "hostname": hostname, "conditions": { "ready": ready } });
    let slice = json!({
        "addressType": "IPv4", "ports": [{ "name": "pg", "port": 5432, "protocol": "TCP" }],
        "endpoints": [
            endpoint("10.244.1.2", Some("db-0"), true),
            endpoint("10.244.2.3", None, true),
            endpoint("10.244.2.4", Some("db-2"), false),
            { "addresses": ["240.0.1.1"], "nodeName": "simulated-1" },
        ],
    });
    put(&zone, "db", json!({ "clusterIP": "None" }), &[slice]);
    put(&zone, "outside", json!({ "type": "ExternalName", "externalName": "example.com" }), &[]);
    zone.complete();
    zone
}

/// The answer in one line, as `dig +short` would show it.
fn said(zone: &Zone, name: &str, kind: RecordType) -> String {
    match zone.find(&Name::from_ascii(name).unwrap(), kind) {
        Answer::Records { answers, further } => {
            let shown = |records: Vec<Record>| {
                records.iter().map(|record| record.data.to_string()).collect::<Vec<_>>().join(", ")
            };
            let (answers, further) = (shown(answers), shown(further));
            if further.is_empty() { answers } else { format!("{answers} + {further}") }
        }
        Answer::Alias(target) => format!("alias of {target}"),
        other => format!("{other:?}"),
    }
}

#[test]
fn names_are_answered_as_the_specification_says() {
    use RecordType::{A, AAAA, PTR, SRV, TXT};
    let zone = zone();
    for (name, kind, expected) in [
        ("web.shop.svc.cluster.local.", A, "10.96.0.7"),
        ("WEB.shop.SVC.cluster.LOCAL.", A, "10.96.0.7"),
        ("web.shop.svc.cluster.local.", AAAA, "NoData"),
        ("web.other.svc.cluster.local.", A, "NxDomain"),
        ("web-0.web.shop.svc.cluster.local.", A, "10.244.1.9"),
        ("web-1.web.shop.svc.cluster.local.", A, "NxDomain"),
        ("shop.svc.cluster.local.", A, "NoData"),
        ("_http._tcp.web.shop.svc.cluster.local.", SRV, "0 100 80 web.shop.svc.cluster.local. + 10.96.0.7"),
        ("_dns._udp.web.shop.svc.cluster.local.", SRV, "0 100 53 web.shop.svc.cluster.local. + 10.96.0.7"),
        ("_http._tcp.web.shop.svc.cluster.local.", A, "10.96.0.7"),
        ("_http._udp.web.shop.svc.cluster.local.", SRV, "NxDomain"),
        // Pods that are not ready are not there.
        ("db.shop.svc.cluster.local.", A, "10.244.1.2, 10.244.2.3"),
        ("db-0.db.shop.svc.cluster.local.", A, "10.244.1.2"),
        ("db-2.db.shop.svc.cluster.local.", A, "NxDomain"),
        ("10-244-2-3.db.shop.svc.cluster.local.", A, "10.244.2.3"),
        (
            "_pg._tcp.db.shop.svc.cluster.local.",
            SRV,
            "0 50 5432 db-0.db.shop.svc.cluster.local., 0 50 5432 10-244-2-3.db.shop.svc.cluster.local. \
             + 10.244.1.2, 10.244.2.3",
        ),
        ("outside.shop.svc.cluster.local.", A, "alias of example.com."),
        ("10-244-9-9.shop.pod.cluster.local.", A, "10.244.9.9"),
        ("nobody.shop.pod.cluster.local.", A, "NxDomain"),
        ("7.0.96.10.in-addr.arpa.", PTR, "web.shop.svc.cluster.local."),
        ("2.1.244.10.in-addr.arpa.", PTR, "db-0.db.shop.svc.cluster.local."),
        ("3.2.244.10.in-addr.arpa.", PTR, "Elsewhere"),
        ("96.10.in-addr.arpa.", PTR, "Elsewhere"),
        ("dns-version.cluster.local.", TXT, "1.1.0"),
        ("example.com.", A, "Elsewhere"),
        ("cluster.local.", A, "NoData"),
        ("nonsense.cluster.local.", A, "NxDomain"),
    ] {
        assert_eq!(said(&zone, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn a_name_without_a_port_has_the_srv_records_of_all_ports() {
    let zone = zone();
    let slice = |ports: Value| {
        let endpoints = json!([{ "addresses": ["10.244.3.1"], "hostname": "p" }]);
        [json!({ "addressType": "IPv4", "ports": ports, "endpoints": endpoints })]
    };
    put(&zone, "unnamed", json!({ "clusterIP": "None" }), &slice(json!([{ "name": "", "port": 4567 }])));
    put(&zone, "portless", json!({ "clusterIP": "None" }), &slice(json!([])));
    put(&zone, "empty", json!({ "clusterIP": "None" }), &[]);
    let ports = json!([{ "name": "a", "port": 53 }, { "name": "b", "port": 53, "protocol": "UDP" }]);
    put(&zone, "dns", json!({ "clusterIP": "10.96.0.9", "ports": ports }), &slice(json!([{ "port": 5353 }])));
    for (name, expected) in [
        ("db", "0 50 5432 db-0.db, 0 50 5432 10-244-2-3.db + 10.244.1.2, 10.244.2.3"),
        ("db-0.db", "0 100 5432 db-0.db + 10.244.1.2"),
        ("db-2.db", "NxDomain"),
        ("web", "0 50 80 web, 0 50 53 web + 10.96.0.7"),
        ("dns", "0 100 53 dns + 10.96.0.9"),
        ("p.dns", "0 100 5353 p.dns + 10.244.3.1"),
        ("unnamed", "0 100 4567 p.unnamed + 10.244.3.1"),
        ("_._tcp.unnamed", "NxDomain"),
        ("portless", "NoData"),
        ("empty", "NxDomain"),
        ("outside", "alias of example.com."),
    ] {
        let domain = ".shop.svc.cluster.local.";
        assert_eq!(said(&zone, &format!("{name}{domain}"), RecordType::SRV).replace(domain, ""), expected, "{name}");
    }
}

#[test]
fn each_family_has_its_records() {
    use RecordType::{A, AAAA, PTR, SRV};
    let zone = Zone::new("cluster.local");
    let ports = json!([{ "name": "http", "port": 80 }]);
    put(&zone, "both", json!({ "clusterIPs": ["fd43::7", "10.96.0.7"], "ports": ports }), &[]);
    put(&zone, "six", json!({ "clusterIP": "fd43::8" }), &[]);
    let slice = |family: &str, named: &str, other: &str| {
        let endpoints = json!([{ "addresses": [named], "hostname": "db-0" }, { "addresses": [other] }]);
        json!({ "addressType": family, "endpoints": endpoints })
    };
    let slices = [slice("IPv4", "10.244.1.2", "10.244.1.3"), slice("IPv6", "fd42::2", "fd42::3")];
    put(&zone, "db", json!({ "clusterIP": "None" }), &slices);
    zone.complete();
    for (name, kind, expected) in [
        ("both.shop.svc", A, "10.96.0.7"),
        ("both.shop.svc", AAAA, "fd43::7"),
        ("six.shop.svc", A, "NoData"),
        ("_http._tcp.both.shop.svc", SRV, "0 100 80 both.shop.svc.cluster.local. + 10.96.0.7, fd43::7"),
        ("db.shop.svc", AAAA, "fd42::2, fd42::3"),
        ("db-0.db.shop.svc", A, "10.244.1.2"),
        ("db-0.db.shop.svc", AAAA, "fd42::2"),
        ("fd42--3.db.shop.svc", AAAA, "fd42::3"),
        ("fd42--9.shop.pod", AAAA, "fd42::9"),
        ("fd42--9.shop.pod", A, "NoData"),
    ] {
        assert_eq!(said(&zone, &format!("{name}.cluster.local."), kind), expected, "{name} {kind}");
    }
    for (address, expected) in
        [("fd43::7", "both.shop.svc.cluster.local."), ("fd42::2", "db-0.db.shop.svc.cluster.local.")]
    {
        let name = Name::from(address.parse::<IpAddr>().unwrap());
        assert_eq!(said(&zone, &name.to_ascii(), PTR), expected);
    }
}

#[test]
fn what_is_gone_leaves_nothing_behind() {
    let zone = zone();
    let endpoint =
        || zone.find_endpoint_pointer(&Name::from_ascii("9.1.244.10.in-addr.arpa.").unwrap(), RecordType::PTR);
    assert_ne!(endpoint(), Answer::Elsewhere);
    zone.remove(&("shop".to_owned(), "web".to_owned()));
    assert_eq!(said(&zone, "web.shop.svc.cluster.local.", RecordType::A), "NxDomain");
    assert_eq!(said(&zone, "7.0.96.10.in-addr.arpa.", RecordType::PTR), "Elsewhere");
    put(&zone, "db", json!({ "clusterIP": "None" }), &[]);
    assert!(endpoint() == Answer::Elsewhere && zone.known.read().endpoints.is_empty());
    // Without a ready pod a headless Service has no name: the C library goes on with its list of domains.
    assert_eq!(said(&zone, "db.shop.svc.cluster.local.", RecordType::A), "NxDomain");
    assert_eq!(said(&zone, "2.1.244.10.in-addr.arpa.", RecordType::PTR), "Elsewhere");
}

#[test]
fn nothing_is_denied_before_everything_is_known() {
    let zone = Zone::new("cluster.local");
    assert_eq!(said(&zone, "web.shop.svc.cluster.local.", RecordType::A), "Unknown");
}

#[test]
fn the_largest_slice_keeps_all_addresses_and_a_bounded_number_of_srv_records() {
    let ports = Vec::from_iter((1..=20_000).map(|port| json!({ "name": format!("p{port}"), "port": port })));
    let endpoints =
        Vec::from_iter((0..1000).map(|n| json!({ "addresses": [format!("10.244.{}.{}", n / 256, n % 256)] })));
    let zone = zone();
    put(
        &zone,
        "db",
        json!({ "clusterIP": "None" }),
        &[json!({ "addressType": "IPv4", "ports": ports, "endpoints": endpoints })],
    );
    for (name, kind, count) in
        [("db", RecordType::A, 1000), ("db", RecordType::SRV, RECORDS_MAX), ("_p20000._tcp.db", RecordType::SRV, 5)]
    {
        let found = zone.find(&Name::from_ascii(format!("{name}.shop.svc.cluster.local.")).unwrap(), kind);
        assert!(matches!(found, Answer::Records { answers, .. } if answers.len() == count), "{name} {kind}");
    }
}

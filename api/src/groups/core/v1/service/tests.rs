use apimachinery::validation::Errors;

use super::KIND;
use crate::groups::kinds::testing::{created, defaulted, errors, row, update_errors};

#[test]
fn defaults_depend_on_the_type() {
    let plain = defaulted(&KIND, "spec: {ports: [{port: 80}]}");
    assert_eq!(plain.str_at("spec.type"), "ClusterIP");
    assert_eq!(plain.str_at("spec.sessionAffinity"), "None");
    assert_eq!(plain.str_at("spec.internalTrafficPolicy"), "Cluster");
    assert_eq!(plain.str_at("spec.externalTrafficPolicy"), "");
    assert_eq!(plain.body.i64_at("spec.ports.0.targetPort"), Some(80));
    assert_eq!(plain.str_at("spec.ports.0.protocol"), "TCP");
    let open = defaulted(
        &KIND,
        "spec: {type: LoadBalancer, sessionAffinity: ClientIP, ports: [{port: 80, targetPort: http}]}",
    );
    assert_eq!(open.str_at("spec.externalTrafficPolicy"), "Cluster");
    assert_eq!(open.body.i64_at("spec.sessionAffinityConfig.clientIP.timeoutSeconds"), Some(10800));
    assert_eq!(open.str_at("spec.ports.0.targetPort"), "http");
    let family = created(&KIND, "spec: {ports: [{port: 80}], clusterIP: 'fd00::1'}");
    assert_eq!(family.str_at("spec.ipFamilies.0"), "IPv6");
    assert_eq!(family.str_at("spec.clusterIPs.0"), "fd00::1");
}

#[test]
fn mistakes_are_told() {
    for (spec, want) in [
        ("{ports: []}", vec!["spec.ports: Required value"]),
        (
            "{ports: [{port: 80}, {port: 81}]}",
            vec!["spec.ports[0].name: Required value", "spec.ports[1].name: Required value"],
        ),
        (
            "{ports: [{port: 80, name: a}, {port: 80, name: b}]}",
            vec![
                r#"spec.ports[1]: Duplicate value: {"Name":"","Protocol":"TCP","AppProtocol":null,"Port":80,"TargetPort":0,"NodePort":0}"#,
            ],
        ),
        (
            "{ports: [{port: 80, nodePort: 30000}]}",
            vec!["spec.ports[0].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'"],
        ),
        ("{type: ExternalName}", vec!["spec.externalName: Required value"]),
        (
            "{type: Wrong, ports: [{port: 80}]}",
            vec![
                "spec.type: Unsupported value: \"Wrong\": supported values: \"ClusterIP\", \"ExternalName\", \"LoadBalancer\", \"NodePort\"",
            ],
        ),
        (
            "{type: NodePort, clusterIP: None, ports: [{port: 80}]}",
            vec!["spec.clusterIPs[0]: Invalid value: \"None\": may not be set to 'None' for NodePort services"],
        ),
        ("{clusterIP: None}", vec![]),
        (
            "{type: ExternalName, externalName: a.b, clusterIP: None, clusterIPs: [None]}",
            vec!["spec.clusterIPs: Forbidden: may not be set for ExternalName services"],
        ),
        (
            "{clusterIPs: [10.96.0.3], ports: [{port: 80}]}",
            vec!["spec.clusterIPs: Invalid value: [\"10.96.0.3\"]: must be empty when `clusterIP` is not specified"],
        ),
        (
            "{clusterIP: 10.96.0.3, clusterIPs: [10.96.0.3, 10.96.0.4], ipFamilyPolicy: Both, ports: [{port: 80}]}",
            vec![
                "spec.ipFamilyPolicy: Unsupported value: \"Both\": supported values: \"PreferDualStack\", \"RequireDualStack\", \"SingleStack\"",
                "spec.clusterIPs: Invalid value: [\"10.96.0.3\",\"10.96.0.4\"]: may specify no more than one IP for each IP family",
            ],
        ),
        (
            "{clusterIP: 10.96.0.3, ipFamilies: [IPv6], ports: [{port: 80}]}",
            vec![
                "spec.clusterIPs[0]: Invalid value: \"10.96.0.3\": expected an IPv6 value as indicated by `ipFamilies[0]`",
            ],
        ),
        (
            "{clusterIP: 10.96.0.300, ports: [{port: 80}]}",
            vec![
                "spec.clusterIPs[0]: Invalid value: \"10.96.0.300\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            ],
        ),
    ] {
        assert_eq!(errors(&KIND, &format!("spec: {spec}")), want, "{spec}");
    }
}

#[test]
fn what_only_another_type_has_is_refused() {
    let only = "Forbidden: may only be used when `type` is 'LoadBalancer'";
    for (part, want) in [
        (
            "externalTrafficPolicy: Local",
            "spec.externalTrafficPolicy: Invalid value: \"Local\": may only be set for externally-accessible services",
        ),
        (
            "healthCheckNodePort: 30000",
            "spec.healthCheckNodePort: Invalid value: 30000: may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'",
        ),
        ("loadBalancerSourceRanges: [10.0.0.0/8]", &format!("spec.LoadBalancerSourceRanges: {only}")),
        ("loadBalancerClass: example.com/one", &format!("spec.loadBalancerClass: {only}")),
        ("allocateLoadBalancerNodePorts: true", &format!("spec.allocateLoadBalancerNodePorts: {only}")),
        (
            "type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8, everyone]",
            "spec.LoadBalancerSourceRanges[1]: Invalid value: \"everyone\": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
        ),
        ("type: LoadBalancer, externalTrafficPolicy: Local", "spec.healthCheckNodePort: Required value"),
        (
            "trafficDistribution: Near",
            "spec.trafficDistribution: Unsupported value: \"Near\": supported values: \"PreferClose\", \"PreferSameZone\", \"PreferSameNode\"",
        ),
        (
            "externalIPs: [127.0.0.1]",
            "spec.externalIPs[0]: Invalid value: \"127.0.0.1\": may not be in the loopback range (127.0.0.0/8, ::1/128)",
        ),
        ("type: LoadBalancer, loadBalancerClass: example.com/one, externalIPs: [192.0.2.1]", ""),
    ] {
        let found = errors(&KIND, &format!("spec: {{ports: [{{port: 80}}], {part}}}"));
        assert_eq!(found.join("\n"), want, "{part}");
    }
    let found = errors(&KIND, "spec: {ports: [{port: 80, appProtocol: h2/}]}");
    assert_eq!(found[0], "spec.ports[0].appProtocol: Invalid value: \"h2/\": name part must be non-empty");
}

#[test]
fn a_given_address_stays() {
    let old = "spec: {clusterIP: 10.96.0.1, ports: [{port: 80}]}";
    assert_eq!(update_errors(&KIND, old, "spec: {ports: [{port: 80}]}"), [""; 0]);
    assert_eq!(
        update_errors(&KIND, old, "spec: {clusterIP: 10.96.0.9, ports: [{port: 80}]}"),
        ["spec.clusterIPs[0]: Invalid value: [\"10.96.0.9\"]: may not change once set"]
    );
    assert_eq!(update_errors(&KIND, old, "spec: {type: ExternalName, externalName: example.com}"), [""; 0]);
    let both = "spec: {clusterIP: 10.96.0.1, clusterIPs: [10.96.0.1, 'fd00::1'], ports: [{port: 80}]}";
    let found = update_errors(&KIND, both, &both.replace("::1", "::2"));
    assert!(found.concat().contains("spec.clusterIPs[1]: Invalid value"), "{found:?}");
}

#[test]
fn a_port_keeps_its_number_on_the_nodes() {
    let old = created(&KIND, "spec: {type: NodePort, ports: [{port: 80, nodePort: 30080}]}");
    let mut new = defaulted(&KIND, "spec: {type: NodePort, ports: [{port: 81}]}");
    KIND.prepare_for_update(&mut new, &old);
    assert_eq!(new.body.i64_at("spec.ports.0.nodePort"), Some(30080));
}

#[test]
fn rows() {
    let time = "metadata: {name: web, creationTimestamp: '2026-11-23T11:59:00Z'}\n";
    for (spec, want) in [
        (
            "spec: {type: ClusterIP, clusterIP: 10.96.0.1, selector: {b: '2', a: '1'}, ports: [{port: 80, protocol: TCP}, {port: 53, protocol: UDP}]}",
            "web | ClusterIP | 10.96.0.1 | <none> | 80/TCP,53/UDP | 60s | a=1,b=2",
        ),
        (
            "spec: {type: LoadBalancer, clusterIP: 10.96.0.1, ports: [{port: 80, nodePort: 30080, protocol: TCP}]}",
            "web | LoadBalancer | 10.96.0.1 | <pending> | 80:30080/TCP | 60s | <none>",
        ),
        ("spec: {type: ExternalName, externalName: a.b}", "web | ExternalName | <none> | a.b | <none> | 60s | <none>"),
    ] {
        assert_eq!(row(&KIND, &format!("{time}{spec}")), want);
    }
}

#[test]
fn the_addresses_of_a_load_balancer_are_checked() {
    for (point, is_valid) in [
        ("{ip: 192.0.2.1, ipMode: Proxy}", true),
        ("{hostname: lb.example.com}", true),
        ("{ip: lb.example.com}", false),
        ("{ip: 192.0.2.1, ipMode: Direct}", false),
        ("{hostname: lb.example.com, ipMode: VIP}", false),
        ("{hostname: 192.0.2.1}", false),
    ] {
        let service = defaulted(
            &KIND,
            &format!("spec: {{type: LoadBalancer}}\nstatus: {{loadBalancer: {{ingress: [{point}]}}}}"),
        );
        let mut found = Errors::default();
        (KIND.check_status_update)(&service, &defaulted(&KIND, "{}"), &mut found);
        assert_eq!(found.is_empty(), is_valid, "{point}");
    }
}

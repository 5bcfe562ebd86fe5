//! ListenerSets: who may add listeners, and whose listener wins.

use super::*;

fn set(namespace: &str, name: &str, listeners: &str) -> String {
    let spec = format!("parentRef: {{name: gw, namespace: a}}, listeners: [{listeners}]");
    format!("{{kind: ListenerSet, metadata: {{name: {name}, namespace: {namespace}}}, spec: {{{spec}}}}},")
}

fn http(name: &str, port: u16) -> String {
    format!("{{name: {name}, port: {port}, protocol: HTTP, hostname: {name}.test}},")
}

fn route_on(namespace: &str, name: &str, set: &str) -> String {
    route(namespace, name, &format!("parentRefs: [{{kind: ListenerSet, name: {set}}}]"))
}

#[tokio::test]
async fn the_gateway_and_then_the_oldest_admitted_set_have_a_hostname() {
    let allowed = "allowedListeners: {namespaces: {from: Selector, selector: {matchLabels: {team: b}}}}";
    let tls = "{name: tls, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: cert, namespace: a}]}}";
    let objects = [
        set("c", "foreign", &http("one", 80)),
        set("b", "older", &(http("one", 80) + &http("own", 80))),
        set("b", "newer", &(http("one", 80) + &http("two", 81) + "{name: tcp, port: 80, protocol: TCP}")),
        set("b", "borrower", tls),
        grant("a", "kind: Gateway, namespace: b", "kind: Secret"),
        route("a", "of-gateway", ""),
        route_on("c", "of-foreign", "foreign"),
        route_on("b", "of-newer", "newer"),
        route_on("b", "of-older", "older"),
    ];
    let case = Case::new(&format!("{allowed}, listeners: [{}]", http("own", 80)), &objects.concat());
    case.reports(expect![[r"
        gateway ok
        listener own (1) ok
        foreign Accepted=False/NotAllowed Programmed=False/NotAllowed
        older Accepted=True/ListenersNotValid
        listener one (1) ok
        listener own (1) Accepted=False/HostnameConflict Programmed=False/HostnameConflict Conflicted=True/HostnameConflict
        newer Accepted=True/ListenersNotValid
        listener one (1) Accepted=False/HostnameConflict Programmed=False/HostnameConflict Conflicted=True/HostnameConflict
        listener two (1) ok
        listener tcp (0) Accepted=False/ProtocolConflict Programmed=False/ProtocolConflict Conflicted=True/ProtocolConflict
        borrower Accepted=False/ListenersNotValid Programmed=False/ListenersNotValid
        listener tls (0) Programmed=False/Invalid ResolvedRefs=False/RefNotPermitted
        of-gateway ok
        of-foreign Accepted=False/NoMatchingParent
        of-newer ok
        of-older ok
    "]]);
    assert_eq!(case.output.status["attachedListenerSets"], 2);
    assert!(case.output.configuration.credentials.certificates.is_empty());
    case.serves("own.test/ -> of-gateway\n one.test/ -> of-older\n two.test:81/ -> of-newer\n two.test/ -> 404").await;
}

#[test]
fn a_gateway_admits_no_set_by_default_and_limits_their_ports() {
    let sets: String = (1..=3)
        .map(|n| set("a", &format!("s{n}"), &(0..50).map(|i| http(&format!("l{i}"), n * 100 + i)).collect::<String>()))
        .collect();
    let closed = Case::new(HTTP, &sets);
    assert_eq!((closed.statuses().matches("Accepted=False/NotAllowed").count(), closed.output.ports.len()), (3, 1));
    let open = Case::new(&format!("{HTTP}, allowedListeners: {{namespaces: {{from: Same}}}}"), &sets);
    assert_eq!(
        (open.statuses().matches("Accepted=False/TooManyListeners").count(), open.output.ports.len()),
        (23, 128)
    );
}

#[test]
fn only_a_set_with_the_released_mark_is_detached() {
    for (controller, is_detached) in [("kontiki.io/gateway-controller", true), ("example.com/other", false)] {
        let accepted = json!({"type": "Accepted", "status": "True", "message": format!("attached by {controller}")});
        let object = json!({
            "metadata": {"name": "s", "namespace": "a"},
            "spec": {"parentRef": {"name": "gw"}, "listeners": []},
            "status": {"conditions": [accepted]},
        });
        let stored: crate::translation::gateway::ListenerSet = serde_json::from_value(object).unwrap();
        assert_eq!(stored.detached("2026-01-01T00:00:00Z").is_some(), is_detached);
    }
}

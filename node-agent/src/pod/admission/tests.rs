use serde_json::{Value, json};

use super::*;
use crate::pod::fixture;

fn node() -> Node {
    serde_json::from_value(json!({
        "metadata": { "name": "n1", "labels": { "disk": "ssd" } },
        "spec": { "taints": [{ "key": "quiet", "effect": "NoSchedule" }] },
        "status": { "allocatable": { "cpu": "2", "memory": "1Gi", "pods": "3", "example.com/gpu": "1" } },
    }))
    .unwrap()
}

fn pod(uid: &str, spec: Value) -> Pod {
    let mut pod = fixture::pod(spec);
    pod.metadata.uid = Some(uid.to_owned());
    pod
}

fn requesting(uid: &str, requests: Value) -> Pod {
    pod(uid, json!({ "containers": [{ "name": "a", "resources": { "requests": requests } }] }))
}

fn reason(result: Result<(), Rejection>) -> String {
    result.err().map(|rejection| rejection.reason).unwrap_or_default()
}

#[test]
fn requests_count_until_their_pod_is_released() {
    let admission = Admission::new(&[]).unwrap();
    admission.keep(&requesting("a", json!({ "cpu": "1500m" })));
    let second = requesting("b", json!({ "cpu": "1" }));
    let message = "Node didn't have enough resource: cpu, requested: 1000, used: 1500, capacity: 2000";
    assert_eq!(admission.claim(&second, &node()), Err(Rejection::new("OutOfcpu", message)));
    admission.release("a");
    assert_eq!(admission.claim(&second, &node()), Ok(()));
    assert_eq!(admission.claim(&second, &node()), Ok(()), "a pod does not compete with itself");
    for (requests, expected) in [
        (json!({ "memory": "2Gi" }), "OutOfmemory"),
        (json!({ "hugepages-2Mi": "2Mi" }), "OutOfhugepages-2Mi"),
        (json!({ "example.com/gpu": "2" }), "OutOfexample.com/gpu"),
        (json!({ "example.com/licence": "2" }), ""),
    ] {
        assert_eq!(reason(admission.claim(&requesting("c", requests), &node())), expected);
    }
    assert_eq!(admission.claim(&requesting("d", json!({})), &node()), Ok(()));
    assert_eq!(reason(admission.claim(&requesting("e", json!({})), &node())), "OutOfpods");
}

#[test]
fn overhead_init_containers_and_the_pods_own_requests_count() {
    let small = json!([{ "name": "a", "resources": { "requests": { "cpu": "1" } } }]);
    for spec in [
        json!({ "containers": small, "overhead": { "cpu": "1100m" } }),
        json!({ "containers": small, "resources": { "requests": { "cpu": "3" } } }),
        json!({ "containers": small, "initContainers": [{ "name": "i", "resources": { "requests": { "cpu": "3" } } }] }),
    ] {
        assert_eq!(reason(Admission::new(&[]).unwrap().claim(&pod("a", spec), &node())), "OutOfcpu");
    }
}

#[test]
fn host_ports_collide_by_protocol_and_address() {
    let serving = |uid, port: Value| pod(uid, json!({ "containers": [{ "name": "a", "ports": [port] }] }));
    let admission = Admission::new(&[]).unwrap();
    admission.keep(&serving("a", json!({ "containerPort": 1, "hostPort": 80, "hostIP": "10.0.0.1" })));
    for (port, expected) in [
        (json!({ "containerPort": 2, "hostPort": 80 }), "NodePorts"),
        (json!({ "containerPort": 2, "hostPort": 80, "hostIP": "10.0.0.1" }), "NodePorts"),
        (json!({ "containerPort": 2, "hostPort": 80, "hostIP": "10.0.0.2" }), ""),
        (json!({ "containerPort": 2, "hostPort": 80, "protocol": "UDP" }), ""),
        (json!({ "containerPort": 80 }), ""),
    ] {
        assert_eq!(reason(admission.claim(&serving("b", port.clone()), &node())), expected, "{port}");
    }
}

#[test]
fn selectors_and_no_execute_taints_are_checked() {
    let selecting = |disk| pod("a", json!({ "containers": [], "nodeSelector": { "disk": disk } }));
    assert_eq!(reason(matches(&selecting("ssd"), &node())), "");
    assert_eq!(reason(matches(&selecting("tape"), &node())), "NodeAffinity");
    let mut tainted = node();
    tainted.spec.as_mut().unwrap().taints.as_mut().unwrap()[0].effect = "NoExecute".to_owned();
    assert_eq!(reason(matches(&selecting("ssd"), &tainted)), "TaintToleration");
    let tolerant = pod("a", json!({ "containers": [], "tolerations": [{ "operator": "Exists" }] }));
    assert_eq!(reason(matches(&tolerant, &tainted)), "");
    let windows = pod("a", json!({ "containers": [], "os": { "name": "windows" } }));
    assert_eq!(other_system(&windows).unwrap().reason, "PodOSNotSupported");
}

#[test]
fn a_resize_is_infeasible_deferred_or_granted() {
    let admission = Admission::new(&[]).unwrap();
    admission.keep(&requesting("a", json!({ "cpu": "1500m" })));
    admission.keep(&requesting("b", json!({ "cpu": "1" })));
    let resize = |cpu| reason(admission.resize(&requesting("b", json!({ "cpu": cpu })), &node()));
    assert_eq!([resize("3"), resize("1200m"), resize("900m")], ["Infeasible", "Deferred", ""]);
    admission.release("a");
    assert_eq!(resize("1200m"), "");
}

#[test]
fn deferred_resizes_get_room_by_priority_then_qos_class_then_age() {
    let sized = |uid: &str, cpu: &str| {
        let amounts = json!({ "cpu": cpu, "memory": "1Mi" });
        let limits = if uid == "guaranteed" { amounts.clone() } else { json!({}) };
        let containers = json!([{ "name": "a", "resources": { "requests": amounts, "limits": limits } }]);
        pod(uid, json!({ "containers": containers, "priority": i32::from(uid == "urgent") }))
    };
    let admission = Admission::new(&[]).unwrap();
    admission.keep(&sized("large", "1200m"));
    let mut waiting = vec!["withdrawn", "old", "guaranteed", "urgent", "young"];
    for uid in &waiting {
        admission.keep(&sized(uid, "100m"));
        assert_eq!(reason(admission.resize(&sized(uid, "1200m"), &node())), "Deferred");
    }
    admission.withdraw_resize(waiting.remove(0));
    waiting.reverse();
    let mut holder = "large";
    for expected in ["urgent", "guaranteed", "old", "young"] {
        admission.release(holder);
        let granted: Vec<_> =
            waiting.extract_if(.., |uid| admission.resize(&sized(uid, "1200m"), &node()).is_ok()).collect();
        assert_eq!(granted, [expected]);
        holder = expected;
    }
}

#[test]
fn a_resize_does_not_take_what_an_earlier_one_has_yet_to_give_up() {
    let sized = |uid, cpu, memory| requesting(uid, json!({ "cpu": cpu, "memory": memory }));
    let admission = Admission::new(&[]).unwrap();
    for uid in ["leaves", "first", "second"] {
        admission.keep(&sized(uid, "600m", "300Mi"));
    }
    let resize = |pod: &Pod| reason(admission.resize(pod, &node()));
    let (first, second) = (sized("first", "100m", "600Mi"), sized("second", "1800m", "300Mi"));
    assert_eq!([resize(&first), resize(&second)], ["Deferred", "Deferred"]);
    admission.release("leaves");
    assert_eq!([resize(&second), resize(&first), resize(&second)], ["Deferred", "", ""]);
}

#[test]
fn only_allowed_sysctls_of_the_pods_own_namespaces_pass() {
    let list = sysctls::Allowlist::new(&["kernel.msg*".to_owned(), "net/core/somaxconn".to_owned()]).unwrap();
    for (name, shared, expected) in [
        ("net.ipv4.tcp_syncookies", "hostIPC", ""),
        ("net/ipv4/tcp_syncookies", "hostIPC", ""),
        ("net.core.somaxconn", "hostIPC", ""),
        ("kernel.msgmax", "hostNetwork", ""),
        ("kernel.msgmax", "hostIPC", "forbidden sysctl: \"kernel.msgmax\" not allowed with host ipc enabled"),
        (
            "net.core.somaxconn",
            "hostNetwork",
            "forbidden sysctl: \"net.core.somaxconn\" not allowed with host net enabled",
        ),
        ("net.ipv4.ip_forward", "hostIPC", "forbidden sysctl: \"net.ipv4.ip_forward\" not allowlisted"),
        ("vm.max_map_count", "hostIPC", "forbidden sysctl: \"vm.max_map_count\" not allowlisted"),
    ] {
        let context = json!({ "sysctls": [{ "name": name, "value": "1" }] });
        let pod = pod("a", json!({ "containers": [], shared: true, "securityContext": context }));
        assert_eq!(list.rejection(&pod).map(|rejection| rejection.message).unwrap_or_default(), expected);
    }
    for pattern in ["vm.max_map_count", "*", "kernel.*", "net.*.forwarding"] {
        let error = sysctls::Allowlist::new(&[pattern.to_owned()]).err().unwrap();
        assert!(error.starts_with("--allowed-unsafe-sysctls"), "{error}");
    }
}

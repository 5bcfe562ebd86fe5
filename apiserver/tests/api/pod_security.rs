//! Pod Security admission.

use serde_json::{Value, json};

use crate::harness::Fixture;

async fn namespace(api: &Fixture, name: &str, labels: Value) {
    api.post("/api/v1/namespaces", &json!({ "metadata": { "name": name, "labels": labels } })).await.expect(201);
    let accounts = format!("/api/v1/namespaces/{name}/serviceaccounts");
    api.post(&accounts, &json!({ "metadata": { "name": "default" } })).await.expect(201);
}

fn pod(name: &str, context: Value) -> Value {
    json!({
        "metadata": { "name": name, "labels": { "a": "b" } },
        "spec": { "containers": [{ "name": "c", "image": "i", "securityContext": context }] },
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_that_dare_too_much_are_refused_and_others_warned_of() {
    let api = Fixture::start().await;
    let label = |mode: &str, level: &str| json!({ (format!("pod-security.kubernetes.io/{mode}")): level });
    namespace(&api, "free", json!({})).await;
    namespace(&api, "base", label("enforce", "baseline")).await;
    namespace(&api, "told", label("warn", "baseline")).await;
    let bold = pod("bold", json!({ "privileged": true }));
    let violation =
        "PodSecurity \"baseline:latest\": privileged (container \"c\" must not set securityContext.privileged=true)";
    let post =
        async |namespace: &str, pod: &Value| api.post(&format!("/api/v1/namespaces/{namespace}/pods"), pod).await;
    post("free", &bold).await.expect(201);
    assert_eq!(post("base", &bold).await.refusal(403), format!("pods \"bold\" is forbidden: violates {violation}"));
    post("base", &pod("meek", json!({}))).await.expect(201);
    let told = post("told", &bold).await;
    told.expect(201);
    assert_eq!(told.warnings, [format!("299 - \"would violate {}\"", violation.replace('"', "\\\""))]);
    // What makes pods is told of, and not refused: its pods will be.
    let deployment = json!({
        "metadata": { "name": "web" },
        "spec": { "selector": { "matchLabels": { "a": "b" } }, "template": bold },
    });
    let told = api.post("/apis/apps/v1/namespaces/told/deployments", &deployment).await;
    told.expect(201);
    assert_eq!(told.warnings.len(), 1);
    for (namespace, warnings) in [("base", 1), ("free", 0)] {
        let made = api.post(&format!("/apis/apps/v1/namespaces/{namespace}/deployments"), &deployment).await;
        made.expect(201);
        assert_eq!(made.warnings.len(), warnings, "{namespace}");
    }
    let stricter = json!({ "metadata": { "labels": label("enforce", "baseline") } });
    let warnings = api.merge("/api/v1/namespaces/free?dryRun=All", &stricter).await.warnings;
    assert!(warnings.len() == 2 && warnings[1].contains("bold: privileged"), "{warnings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn json_that_is_hard_to_read_hides_no_violation() {
    let api = Fixture::start().await;
    let baseline = json!({ "pod-security.kubernetes.io/enforce": "baseline" });
    namespace(&api, "free", json!({ "pod-security.kubernetes.io/enforce": "privileged" })).await;
    namespace(&api, "base", baseline.clone()).await;
    namespace(&api, "told", json!({ "pod-security.kubernetes.io/warn": "baseline" })).await;
    let post =
        async |namespace: &str, pod: &Value| api.post(&format!("/api/v1/namespaces/{namespace}/pods"), pod).await;
    // serde_json stops at 128 levels, and the API at 200.
    let deep = |privileged: bool| {
        let fields = (0..150).fold(json!({}), |inner, _| json!({ "f:a": inner }));
        let mut pod = pod("deep", json!({ "privileged": privileged }));
        pod["metadata"]["managedFields"] = json!([
            { "manager": "other", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields },
        ]);
        pod
    };
    let mut reserved = pod("reserved", json!({ "privileged": true }));
    let source = json!({ "driver": "example.com", "volumeAttributes": { "$serde_json::private::RawValue": "x" } });
    reserved["spec"]["volumes"] = json!([{ "name": "v", "csi": source }]);

    let stricter = json!({ "metadata": { "labels": baseline } });
    let violation = "privileged (container";
    for pod in [deep(true), reserved] {
        let refusal = post("base", &pod).await.refusal(403);
        assert!(refusal.contains(violation), "{refusal}");
        assert_eq!(post("free", &pod).await.code, 201);
        for answer in [post("told", &pod).await, api.merge("/api/v1/namespaces/free?dryRun=All", &stricter).await] {
            assert!(answer.warnings.concat().contains(violation), "{:?}", answer.warnings);
        }
    }
    assert_eq!(post("base", &deep(false)).await.code, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_label_nobody_can_read_is_refused() {
    let api = Fixture::start().await;
    let labels = json!({ "pod-security.kubernetes.io/enforce": "odd", "pod-security.kubernetes.io/warn-version": "1" });
    let namespace = json!({ "metadata": { "name": "n", "labels": labels } });
    let message = api.post("/api/v1/namespaces", &namespace).await.refusal(422);
    assert!(message.contains("Invalid value: \"odd\": must be one of privileged, baseline, restricted"), "{message}");
    assert!(message.contains("Invalid value: \"1\": must be \"latest\" or \"v1.x\""), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_are_administered_where_a_label_says_so() {
    let api = Fixture::start().await;
    namespace(&api, "admins", json!({ "resource.kubernetes.io/admin-access": "true" })).await;
    let claim = json!({
        "metadata": { "name": "all" },
        "spec": { "devices": { "requests": [{ "name": "a", "exactly": { "deviceClassName": "c", "adminAccess": true } }] } },
    });
    let post = async |namespace: &str| {
        api.post(&format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims"), &claim).await
    };
    post("admins").await.expect(201);
    assert_eq!(
        post("default").await.refusal(422),
        "ResourceClaim.resource.k8s.io \"all\" is invalid: spec.devices.requests[0].adminAccess: Forbidden: admin access to devices requires the `resource.kubernetes.io/admin-access: true` label on the containing namespace"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confined_pod_cannot_mount_the_export_of_a_shared_class() {
    const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
    let api = Fixture::start().await;
    namespace(&api, "free", json!({})).await;
    namespace(&api, "base", json!({ "pod-security.kubernetes.io/enforce": "baseline" })).await;
    let with = |kind: &str, source: Value| {
        let mut pod = pod("p", json!({}));
        pod["spec"]["volumes"] = json!([{ "name": "all", kind: source }]);
        pod
    };
    // Not the class's name of the server.
    let nfs = with("nfs", json!({ "server": "files.test", "path": "/" }));
    let post = async |namespace: &str, pod: &Value| {
        api.post(&format!("/api/v1/namespaces/{namespace}/pods?dryRun=All"), pod).await
    };
    post("base", &nfs).await.expect(201);

    let parameters = json!({ "type": "nfs", "servers": "192.0.2.20", "path": "/export" });
    let class =
        json!({ "metadata": { "name": "files" }, "provisioner": "shared.kontiki.io", "parameters": parameters });
    api.post(CLASSES, &class).await.expect(201);
    assert!(post("base", &nfs).await.refusal(403).contains("all claims of StorageClass files: use a claim"));
    post("free", &nfs).await.expect(201);
    post("base", &with("cephfs", json!({ "monitors": ["192.0.2.21"] }))).await.expect(201);
    let spec = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": nfs });
    let deployment = json!({ "metadata": { "name": "web" }, "spec": spec });
    let told = api.post("/apis/apps/v1/namespaces/base/deployments", &deployment).await;
    assert!(told.warnings.iter().any(|it| it.contains("its pods will be refused")), "{:?}", told.warnings);

    let allowed = json!({ "metadata": { "annotations": { "kontiki.io/allow-inline-volumes": "true" } } });
    api.merge(&format!("{CLASSES}/files"), &allowed).await.expect(200);
    post("base", &nfs).await.expect(201);
}

/// The refusal of a dry run of `pod` under a level and version, or `None` if it is admitted.
async fn verdict(api: &Fixture, level: &str, minor: u16, pod: &Value) -> Option<String> {
    let labels = json!({
        "pod-security.kubernetes.io/enforce": level,
        "pod-security.kubernetes.io/enforce-version": format!("v1.{minor}"),
    });
    api.merge("/api/v1/namespaces/pinned", &json!({ "metadata": { "labels": labels } })).await.expect(200);
    let response = api.post("/api/v1/namespaces/pinned/pods?dryRun=All", pod).await;
    (response.code != 201).then(|| response.refusal(403))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_rule_applies_from_the_version_that_introduced_it() {
    let api = Fixture::start().await;
    namespace(&api, "pinned", json!({})).await;
    let compliant = json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    });

    for (level, since, field, value) in [
        ("restricted", 8, "allowPrivilegeEscalation", Value::Null),
        ("baseline", 19, "seccompProfile", json!({ "type": "Unconfined" })),
        ("restricted", 19, "seccompProfile", Value::Null),
        ("restricted", 22, "capabilities", json!({ "add": ["CHOWN"] })),
        ("restricted", 23, "runAsUser", json!(0)),
    ] {
        let mut context = compliant.clone();
        context[field] = value;
        let pod = pod("p", context);
        assert_eq!(verdict(&api, level, since - 1, &pod).await, None, "{field}");
        assert!(verdict(&api, level, since, &pod).await.is_some(), "{field}");
    }

    // Until `restricted` has its own check, that of `baseline` applies.
    let mut context = compliant;
    context["capabilities"] = json!({ "add": ["SYS_ADMIN"] });
    assert!(verdict(&api, "restricted", 21, &pod("p", context)).await.unwrap().contains("non-default capabilities"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_exception_applies_from_the_version_that_introduced_it() {
    let api = Fixture::start().await;
    namespace(&api, "pinned", json!({})).await;
    let with = |field: &str, value: Value| {
        let mut pod = pod("p", json!({ "runAsNonRoot": true }));
        pod["spec"][field] = value;
        pod
    };
    let sysctl = |name: &str| with("securityContext", json!({ "sysctls": [{ "name": name, "value": "1" }] }));
    let mut annotated = pod("p", json!({}));
    annotated["metadata"]["annotations"] = json!({ "seccomp.security.alpha.kubernetes.io/pod": "unconfined" });

    for (level, since, pod) in [
        ("baseline", 19, annotated),
        ("restricted", 25, with("os", json!({ "name": "windows" }))),
        ("baseline", 27, sysctl("net.ipv4.ip_local_reserved_ports")),
        ("baseline", 29, sysctl("net.ipv4.tcp_keepalive_time")),
        ("baseline", 31, pod("p", json!({ "seLinuxOptions": { "type": "container_engine_t" } }))),
        ("baseline", 32, sysctl("net.ipv4.tcp_rmem")),
        ("baseline", 37, sysctl("net.ipv4.tcp_slow_start_after_idle")),
        ("baseline", 37, sysctl("net.ipv4.tcp_notsent_lowat")),
    ] {
        assert!(verdict(&api, level, since - 1, &pod).await.is_some(), "{pod}");
        assert_eq!(verdict(&api, level, since, &pod).await, None, "{pod}");
    }

    for version in ["v1.07", "v1.", "v2.1"] {
        let patch = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce-version": version } } });
        api.merge("/api/v1/namespaces/pinned", &patch).await.expect(422);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unconfined_apparmor_annotation_violates_baseline() {
    let api = Fixture::start().await;
    namespace(&api, "team", json!({})).await;
    let mut pod = pod("p", json!({}));
    pod["metadata"]["annotations"] = json!({ "container.apparmor.security.beta.kubernetes.io/c": "unconfined" });
    api.post("/api/v1/namespaces/team/pods", &pod).await.expect(201);

    let labels = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/enforce": "baseline" } } });
    let warnings = api.merge("/api/v1/namespaces/team", &labels).await.warnings;
    assert!(warnings.iter().any(|warning| warning.contains("and annotation must not set AppArmor")), "{warnings:?}");

    // A template has only the annotation, because the field is filled in when a pod is created.
    let template = json!({ "metadata": { "name": "t" }, "template": pod });
    let warnings = api.post("/api/v1/namespaces/team/podtemplates", &template).await.warnings;
    assert!(warnings.iter().any(|warning| warning.contains("(annotation must not set AppArmor")), "{warnings:?}");
}

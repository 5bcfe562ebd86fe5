//! The audit log: levels, stages, bodies in every encoding, annotations, reloading, and a log that cannot be written.

use std::fs;

use apiserver::{AuditMode, AuditOptions, UserInfo};
use axum::body::Body;
use http::{Method, Request};
use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const RULES: &str = "
- {level: None, users: ['system:apiserver']}
- {level: Metadata, resources: [{group: '', resources: [secrets]}]}
- {level: RequestResponse, resources: [{group: '', resources: [configmaps]}], omitManagedFields: true}
- {level: Request, omitStages: [RequestReceived]}";

fn options(api: &Fixture, rules: &str) -> AuditOptions {
    let policy = api.dir.path().join("policy.yaml");
    fs::write(&policy, format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: {rules}")).unwrap();
    AuditOptions::new(policy, api.dir.path().join("audit.log"))
}

/// The events of the request with this ID.
fn events(api: &Fixture, id: &str) -> Vec<Value> {
    let text = fs::read_to_string(api.dir.path().join("audit.log")).unwrap();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n') && line.contains(id));
    lines.map(|line| serde_json::from_str::<Value>(line).unwrap()).filter(|event| event["auditID"] == id).collect()
}

fn stages(api: &Fixture, id: &str) -> String {
    Vec::from_iter(events(api, id).iter().map(|event| event["stage"].as_str().unwrap())).join(" ")
}

fn last(api: &Fixture, response: &crate::harness::Answer) -> Value {
    events(api, response.header("audit-id")).pop().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_recorded_as_the_policy_says() {
    let api = Fixture::start().await;
    api.server.enable_audit_log(&options(&api, RULES)).unwrap();
    bodies(&api).await;
    secrets(&api).await;
    callers(&api).await;
    pod_security(&api).await;

    let request = Request::get(format!("{CONFIG_MAPS}?watch=true")).header("audit-id", "watch");
    let watch = api.open(request.extension(Fixture::admin()).body(Body::empty()).unwrap()).await;
    assert_eq!(stages(&api, "watch"), "RequestReceived ResponseStarted");
    drop(watch);
    api.server.flush_audit_log().await;
    assert_eq!(stages(&api, "watch"), "RequestReceived ResponseStarted ResponseComplete");

    // Its body never arrives, and its client gives up.
    let body = Body::from_stream(futures_util::stream::pending::<Result<Vec<u8>, std::io::Error>>());
    let request = Request::post(CONFIG_MAPS).header("audit-id", "left").extension(Fixture::admin());
    tokio::select! {
        _ = api.open(request.body(body).unwrap()) => panic!("a response without a body"),
        _ = testing::eventually(SOON, async || events(&api, "left").pop().ok_or("no event")) => {}
    }
    api.server.flush_audit_log().await;
    assert_eq!(events(&api, "left")[1]["responseStatus"]["code"], 504);

    options(&api, "[{level: None}]");
    testing::eventually(SOON, async || match stages(&api, api.get("/version").await.header("audit-id")) {
        stages if stages.is_empty() => Ok(()),
        stages => Err(stages),
    })
    .await;
}

async fn bodies(api: &Fixture) {
    let created = api.post(CONFIG_MAPS, &config_map("a", "1")).await;
    assert_eq!(stages(api, created.header("audit-id")), "RequestReceived ResponseComplete");
    let (mut event, mut object) = (last(api, &created), created.expect(201));
    for field in ["auditID", "requestReceivedTimestamp", "stageTimestamp"] {
        assert!(event.as_object_mut().unwrap().remove(field).is_some(), "{field}");
    }
    object["metadata"].as_object_mut().unwrap().remove("managedFields").unwrap();
    let expected = json!({
        "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "RequestResponse", "stage": "ResponseComplete",
        "requestURI": CONFIG_MAPS, "verb": "create", "userAgent": "test/1.0",
        "user": { "username": "admin", "groups": ["system:masters", "system:authenticated"] },
        "objectRef": { "resource": "configmaps", "namespace": "default", "name": "a", "apiVersion": "v1" },
        "responseStatus": { "metadata": {}, "code": 201 }, "requestObject": config_map("a", "1"), "responseObject": object,
        "annotations": { "authorization.k8s.io/decision": "allow", "authorization.k8s.io/reason": "" },
    });
    assert_eq!(event, expected);

    let path = config_map_path("a");
    for media in ["application/vnd.kubernetes.protobuf", "application/yaml"] {
        let read = api.get_with(&path, &[("accept", media)]).await;
        let put = Request::put(&path).header("content-type", media).header("accept", media).extension(Fixture::admin());
        let event = last(api, &api.call(put.body(Body::from(read.body)).unwrap()).await);
        assert_eq!([&event["requestObject"], &event["responseObject"]], [&object; 2], "{media}");
        assert_eq!(event["objectRef"]["uid"], object["metadata"]["uid"]);
    }
    let large = "x".repeat(900_000);
    for count in 1..=5 {
        api.post(CONFIG_MAPS, &config_map(&format!("large-{count}"), &large)).await.expect(201);
        if count == 1 {
            let list = api.get_with(CONFIG_MAPS, &[("accept-encoding", "gzip")]).await;
            assert_eq!(list.header("content-encoding"), "gzip");
            assert!(last(api, &list)["responseObject"]["items"][1]["data"]["a"] == large.as_str());
        }
    }
    let list = api.get(CONFIG_MAPS).await;
    assert_eq!(list.expect(200)["items"].as_array().unwrap().len(), 6);
    let event = last(api, &list);
    assert!(event["responseObject"].is_null() && event["annotations"]["audit.k8s.io/truncated"] == "true");
    fs::write(api.dir.path().join("audit.log"), "").unwrap();
}

async fn secrets(api: &Fixture) {
    let secret = json!({ "metadata": { "name": "s" }, "stringData": { "password": "hunter2" } });
    assert_eq!(last(api, &api.post(SECRETS, &secret).await)["objectRef"]["name"], "s");
    api.get(&format!("{SECRETS}/s")).await.expect(200);
    let broken = api.send(Method::POST, SECRETS, "application/json", r#"{"stringData": {"a": "hunter2"#).await;
    assert!(broken.refusal(400).contains("hunter2"));
    assert_eq!(last(api, &broken)["responseStatus"]["reason"], "BadRequest");
    let log = fs::read_to_string(api.dir.path().join("audit.log")).unwrap();
    assert!(!log.contains("hunter2") && !log.contains("aHVudGVy"), "{log}");
}

async fn callers(api: &Fixture) {
    let refused = api.send_as(Some(UserInfo::new("jane", ["dev"])), Method::GET, SECRETS, "", "").await;
    assert_eq!(last(api, &refused)["annotations"]["authorization.k8s.io/decision"], "forbid");

    let acting = [("impersonate-user", "jane"), ("x-forwarded-for", "192.0.2.1, 192.0.2.2")];
    let event = testing::eventually(SOON, async || match api.get_with("/apis", &acting).await {
        response if response.code == 200 => Ok(last(api, &response)),
        response => Err(response.text()),
    })
    .await;
    assert_eq!([&event["user"]["username"], &event["impersonatedUser"]["username"]], ["admin", "jane"]);
    assert_eq!(event["sourceIPs"], json!(["192.0.2.1", "192.0.2.2"]));
    assert_eq!(
        event["annotations"]["authorization.k8s.io/reason"],
        r#"RBAC: allowed by ClusterRoleBinding "system:discovery" of ClusterRole "system:discovery" to Group "system:authenticated""#
    );

    let stranger =
        api.call(Request::get(SECRETS).header("authorization", "Bearer marker").body(Body::empty()).unwrap()).await;
    assert!(!format!("{}{}", stranger.text(), last(api, &stranger)).contains("marker"));
    assert_eq!(stages(api, stranger.header("audit-id")), "ResponseStarted");
    let event = last(api, &stranger);
    assert_eq!((&event["user"], &event["responseStatus"]["code"]), (&json!({}), &json!(401)));
}

async fn pod_security(api: &Fixture) {
    let labels = json!({ "metadata": { "labels": { "pod-security.kubernetes.io/audit": "baseline" } } });
    let patched = last(api, &api.merge("/api/v1/namespaces/default", &labels).await);
    assert_eq!((&patched["requestObject"], &patched["responseObject"]), (&labels, &Value::Null));
    let spec = json!({ "hostPID": true, "containers": [{ "name": "a", "image": "a" }] });
    let template = json!({ "metadata": { "name": "t" }, "template": { "spec": spec } });
    let event = last(api, &api.post("/api/v1/namespaces/default/podtemplates", &template).await);
    assert!(
        event["annotations"]["pod-security.kubernetes.io/audit-violations"].to_string().contains("hostPID"),
        "{event}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_fails_requests_only_in_strict_mode() {
    for (mode, code) in [(AuditMode::Batch, 201), (AuditMode::Blocking, 201), (AuditMode::BlockingStrict, 500)] {
        let api = Fixture::start().await;
        let mut options = options(&api, "[{level: Metadata, users: [admin], verbs: [create]}]");
        (options.path, options.mode) = ("/dev/full".into(), mode);
        api.server.enable_audit_log(&options).unwrap();
        api.post(CONFIG_MAPS, &config_map("a", "1")).await.expect(code);
        assert_eq!(api.get(&config_map_path("a")).await.code == 200, code == 201, "{mode:?}");
        api.server.flush_audit_log().await;
        assert!(api.get("/metrics").await.text().contains("\napiserver_audit_error_total 2\n"), "{mode:?}");
    }
}

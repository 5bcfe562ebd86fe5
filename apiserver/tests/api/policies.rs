//! Admission policies, where they cannot be compared with kube-apiserver (see `beside_kubernetes/policies.yaml`).

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};
use store::{Proposal, etcdserverpb::PutRequest};

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const LIMITS: &str = "/apis/example.com/v1/namespaces/default/limits";

fn yaml(text: &str) -> Value {
    serde_json::from_slice(&apimachinery::codec::yaml::to_json(text).unwrap()).unwrap()
}

/// A policy for all operations on `resource`, which is `GROUP/VERSION/PLURAL`. `spec` is the rest, as YAML.
fn policy(name: &str, resource: &str, spec: &str) -> Value {
    let parts: Vec<&str> = resource.splitn(3, '/').collect();
    let rule =
        json!({"operations": ["*"], "apiGroups": [parts[0]], "apiVersions": [parts[1]], "resources": [parts[2]]});
    let mut spec = yaml(spec);
    spec["matchConstraints"]["resourceRules"] = json!([rule]);
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Creates a policy and a binding of its name. `binding` is the rest of the binding's spec, as YAML.
async fn enforce(api: &Fixture, policy: &Value, binding: &str) {
    let mut spec = yaml(binding);
    spec["policyName"] = policy["metadata"]["name"].clone();
    let kind = if policy["spec"]["mutations"].is_null() {
        spec["validationActions"] = json!(["Deny"]);
        "validating"
    } else {
        "mutating"
    };
    api.post(&format!("{GROUP}/{kind}admissionpolicies"), policy).await.expect(201);
    let binding = json!({"metadata": policy["metadata"], "spec": spec});
    api.post(&format!("{GROUP}/{kind}admissionpolicybindings"), &binding).await.expect(201);
}

/// Waits until a dry run of creating the object has this code, and returns the response.
async fn settles_at(api: &Fixture, collection: &str, object: &Value, code: u16) -> Value {
    testing::eventually(SOON, async || {
        let answer = api.post(&format!("{collection}?dryRun=All"), object).await;
        if answer.code == code { Ok(answer.json()) } else { Err(answer.text()) }
    })
    .await
}

fn message(status: &Value) -> &str {
    status["message"].as_str().unwrap()
}

/// Changes a stored object without validation, as the previous release would have accepted it.
async fn corrupt(api: &Fixture, plural: &str, name: &str, from: &str, to: &str) {
    let key = format!("/registry/admissionregistration.k8s.io/{plural}/{name}");
    let stored = String::from_utf8(api.store.view().get(key.as_bytes()).unwrap().value.to_vec()).unwrap();
    assert!(stored.contains(from), "{stored}");
    let put = PutRequest { key: key.into(), value: stored.replace(from, to).into(), ..PutRequest::default() };
    api.store.put(put, Proposal::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_expressions_that_do_not_compile_follow_the_failure_policy_and_can_be_removed() {
    let (api, object) = (Fixture::start().await, config_map("a", "1"));
    let mut webhook = yaml(
        "webhooks: [{name: a.b.c, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {url: 'https://127.0.0.1:1'},
         rules: [{operations: ['*'], apiGroups: ['*'], apiVersions: ['*'], resources: ['*']}], matchConditions: [{name: c, expression: 7 == 8}]}]",
    );
    webhook["metadata"] = json!({"name": "old"});
    api.post(&format!("{GROUP}/validatingwebhookconfigurations"), &webhook).await.expect(201);
    enforce(&api, &policy("old", "*/*/*", "validations: [{expression: 7 != 8}]"), "{}").await;
    let mutations = "{reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: 'Object{}'}}]}";
    enforce(&api, &policy("old", "/v1/configmaps", mutations), "{}").await;

    let ignore = json!([{"op": "replace", "path": "/spec/failurePolicy", "value": "Ignore"}]);
    let ignore_webhook = json!([{"op": "replace", "path": "/webhooks/0/failurePolicy", "value": "Ignore"}]);
    for (plural, expression, code, patch) in [
        ("validatingadmissionpolicies", "7 != 8", 422, &ignore),
        ("mutatingadmissionpolicies", "Object{}", 403, &ignore),
        ("validatingwebhookconfigurations", "7 == 8", 403, &ignore_webhook),
    ] {
        corrupt(&api, plural, "old", expression, "nonsense(").await;
        let denial = settles_at(&api, CONFIG_MAPS, &object, code).await;
        assert!(message(&denial).contains("compilation failed"), "{denial}");
        // A master that starts now is ready, and enforces it from its first request on.
        let other = api.another().await;
        other.post(CONFIG_MAPS, &object).await.expect(code);
        other.server.shutdown().await;
        let path = format!("{GROUP}/{plural}/old");
        api.send(Method::PATCH, &path, "application/json-patch+json", patch).await.expect(200);
        settles_at(&api, CONFIG_MAPS, &object, 201).await;
        api.delete(&path).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expression_stops_at_its_cost_limit_and_a_binding_at_its_budget() {
    let (api, mut object) = (Fixture::start().await, config_map("a", &"x".repeat(100_000)));
    // Searching a string costs the product of a tenth of each length.
    object["data"]["few"] = "x".repeat(900).into();
    object["data"]["many"] = "x".repeat(2000).into();
    let costly = "validations: [{expression: 'object.data.a.contains(object.data.many)'}]";
    enforce(&api, &policy("costly", "/v1/configmaps", costly), "{}").await;
    let denial = settles_at(&api, CONFIG_MAPS, &object, 422).await;
    assert!(message(&denial).ends_with("actual cost limit exceeded"), "{denial}");
    api.delete(&format!("{POLICIES}/costly")).await.expect(200);
    settles_at(&api, CONFIG_MAPS, &object, 201).await;

    let variables: Vec<Value> = (0..12)
        .map(|n| json!({"name": format!("v{n}"), "expression": "object.data.a.contains(object.data.few)"}))
        .collect();
    let all: Vec<String> = (0..12).map(|n| format!("variables.v{n}")).collect();
    let spec = json!({"variables": variables, "validations": [{"expression": all.join(" && ")}]});
    enforce(&api, &policy("many", "/v1/configmaps", &spec.to_string()), "{}").await;
    let denial = settles_at(&api, CONFIG_MAPS, &object, 422).await;
    assert!(message(&denial).contains("running out of cost budget"), "{denial}");

    let mut chain = vec![json!({"name": "v0", "expression": "true"})];
    chain.extend((1..300).map(|n| json!({"name": format!("v{n}"), "expression": format!("variables.v{}", n - 1)})));
    let spec = json!({"variables": chain, "validations": [{"expression": "variables.v299"}]});
    enforce(&api, &policy("chain", "/v1/secrets", &spec.to_string()), "{}").await;
    let denial = settles_at(&api, "/api/v1/namespaces/default/secrets", &json!({"metadata": {"name": "s"}}), 422).await;
    assert!(message(&denial).contains("nested too deeply"), "{denial}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_removed_version_and_no_deletion_of_a_collection_gets_around_a_policy() {
    let api = Fixture::start().await;
    let exact =
        "{matchConstraints: {matchPolicy: Exact}, validations: [{expression: \"request.kind.group != 'apps'\"}]}";
    enforce(&api, &policy("exact", "apps/v1/deployments", exact), "{}").await;
    let deployment = yaml(
        "{metadata: {name: d}, spec: {selector: {matchLabels: {a: b}},
         template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}",
    );
    for version in ["apps/v1", "apps/v1beta1", "extensions/v1beta1"] {
        let denial =
            settles_at(&api, &format!("/apis/{version}/namespaces/default/deployments"), &deployment, 422).await;
        assert!(message(&denial).contains("'exact' denied request"), "{denial}");
    }

    api.post(CONFIG_MAPS, &config_map("kept", "1")).await.expect(201);
    let keep = "validations: [{expression: \"request.name != 'kept'\"}]";
    enforce(&api, &policy("keep", "/v1/configmaps", keep), "{}").await;
    settles_at(&api, CONFIG_MAPS, &config_map("kept", "1"), 422).await;
    api.delete(CONFIG_MAPS).await.expect(422);
    api.get(&config_map_path("kept")).await.expect(200);
}

async fn define_limits(api: &Fixture) {
    let definition = yaml(
        "{metadata: {name: limits.example.com}, spec: {group: example.com, scope: Namespaced, names: {plural: limits, kind: Limit},
         versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {
           max: {type: integer}, note: {type: string, default: none}, hosts: {type: array, items: {type: string}}}}}}]}}",
    );
    api.post(DEFINITIONS, &definition).await.expect(201);
    settles_at(api, LIMITS, &limit(1), 201).await;
}

fn limit(max: i64) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Limit", "metadata": {"name": "l"}, "max": max})
}

#[tokio::test(flavor = "multi_thread")]
async fn custom_resources_are_parameters_and_are_mutated() {
    let api = Fixture::start().await;
    define_limits(&api).await;
    let mutations = "{reinvocationPolicy: Never, mutations: [
        {patchType: ApplyConfiguration, applyConfiguration: {expression: 'object.max < 9 ? Object{max: object.max * 2} : Object{hosts: [\"a\"]}'}},
        {patchType: JSONPatch, jsonPatch: {expression: \"[JSONPatch{op: 'add', path: '/pruned', value: 1}, JSONPatch{op: 'remove', path: '/note'}]\"}}]}";
    enforce(&api, &policy("double", "example.com/v1/limits", mutations), "{}").await;
    let denial = settles_at(&api, LIMITS, &limit(9), 403).await;
    assert!(message(&denial).ends_with("may not mutate atomic arrays, maps or structs: .hosts"), "{denial}");
    let created = api.post(LIMITS, &limit(1)).await.expect(201);
    assert_eq!([&created["max"], &created["note"], &created["pruned"]], [&json!(2), &json!("none"), &Value::Null]);

    let spec = "{paramKind: {apiVersion: example.com/v1, kind: Limit}, validations: [{expression: size(object.data.a) <= params.max}]}";
    enforce(&api, &policy("short", "/v1/configmaps", spec), "paramRef: {name: l, parameterNotFoundAction: Deny}").await;
    settles_at(&api, CONFIG_MAPS, &config_map("a", "abc"), 422).await;
    api.merge(&format!("{LIMITS}/l"), &json!({"max": 2})).await.expect(200);
    api.post(CONFIG_MAPS, &config_map("a", "abc")).await.expect(201);

    // The objects of a CRD go with it, whatever a policy says.
    enforce(&api, &policy("never", "example.com/v1/limits", "validations: [{expression: 'false'}]"), "{}").await;
    settles_at(&api, LIMITS, &limit(1), 422).await;
    let definition = format!("{DEFINITIONS}/limits.example.com");
    api.delete(&definition).await.expect(200);
    testing::eventually(SOON, async || match api.get(&definition).await {
        answer if answer.code == 404 => Ok(()),
        answer => Err(answer.text()),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_lists_type_errors() {
    let api = Fixture::start().await;
    define_limits(&api).await;
    let confused = "validations: [{expression: \"object.spec.replicas > '1'\", messageExpression: \"'got ' + object.spec.replicas\"}]";
    let correct = "{paramKind: {apiVersion: example.com/v1, kind: Limit}, variables: [{name: all, expression: object.spec.template.spec.containers}],
        validations: [{expression: \"variables.all.all(c, has(c.resources.limits)) && object.kind != '' && object.spec.replicas < params.max\"}]}";
    let misspelt =
        "validations: [{expression: \"object.metadata.labels.a == object.note\"}, {expression: object.maximum < 10}]";
    let cases = [
        (policy("correct", "apps/v1/deployments", correct), vec![]),
        (
            policy("misspelt", "example.com/v1/limits", misspelt),
            vec![("spec.validations[1].expression", "undefined field 'maximum'")],
        ),
        (
            policy("confused", "apps/v1/deployments", confused),
            vec![
                (
                    "spec.validations[0].expression",
                    "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'",
                ),
                (
                    "spec.validations[0].messageExpression",
                    "found no matching overload for '_+_' applied to '(string, int)'",
                ),
            ],
        ),
    ];
    for (policy, _) in &cases {
        api.post(POLICIES, policy).await.expect(201);
    }
    for (policy, expected) in cases {
        let path = format!("{POLICIES}/{}", policy["metadata"]["name"].as_str().unwrap());
        let status = testing::eventually(SOON, async || {
            let status = api.get(&path).await.expect(200)["status"].clone();
            if status["observedGeneration"] == 1 && status["typeChecking"].is_object() {
                Ok(status)
            } else {
                Err(status)
            }
        })
        .await;
        let warnings = status["typeChecking"]["expressionWarnings"].as_array().cloned().unwrap_or_default();
        assert_eq!(warnings.len(), expected.len(), "{status}");
        for (warning, (field, text)) in warnings.iter().zip(expected) {
            assert!(warning["fieldRef"] == field && warning["warning"].as_str().unwrap().contains(text), "{warning}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_need_the_permission_to_read_them() {
    let api = Fixture::start().await;
    let role = yaml(
        "{metadata: {name: author}, rules: [{apiGroups: [admissionregistration.k8s.io], resources: ['*'], verbs: [create]},
         {apiGroups: [''], resources: [configmaps], verbs: [get]}]}",
    );
    let grant = yaml(
        "{metadata: {name: author}, roleRef: {kind: ClusterRole, name: author}, subjects: [{kind: User, name: author}]}",
    );
    api.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.expect(201);
    api.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &grant).await.expect(201);
    let post = async |path: &str, object: &Value| {
        api.send_as(Some(UserInfo::new("author", ["authors"])), Method::POST, path, "application/json", object).await
    };
    let reading = |name: &str, kind: &str| {
        policy(
            name,
            "/v1/pods",
            &format!("{{paramKind: {{apiVersion: v1, kind: {kind}}}, validations: [{{expression: 'true'}}]}}"),
        )
    };
    testing::eventually(SOON, async || match post(POLICIES, &reading("maps", "ConfigMap")).await {
        answer if answer.code == 201 => Ok(()),
        answer => Err(answer.text()),
    })
    .await;
    let refusal = post(POLICIES, &reading("secrets", "Secret")).await.refusal(422);
    assert!(refusal.contains("spec.paramKind: Forbidden: user author must have \"get\" permission"), "{refusal}");
    api.post(POLICIES, &reading("secrets", "Secret")).await.expect(201);
    for (name, reference, code) in [
        ("secrets", "name: a", 422),
        ("unknown", "name: a", 422),
        ("maps", "selector: {}", 422),
        ("maps", "name: a", 201),
    ] {
        let spec = format!(
            "policyName: {name}, validationActions: [Deny], paramRef: {{{reference}, parameterNotFoundAction: Deny}}"
        );
        post(BINDINGS, &yaml(&format!("{{metadata: {{name: b}}, spec: {{{spec}}}}}"))).await.expect(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_rewrites_where_a_connection_leads() {
    let api = Fixture::start().await;
    let node = yaml("{metadata: {name: one}, status: {addresses: [{type: InternalIP, address: 127.0.0.1}]}}");
    api.post("/api/v1/nodes", &node).await.expect(201);
    let mutations = "{reinvocationPolicy: Never, mutations: [{patchType: ApplyConfiguration,
        applyConfiguration: {expression: \"Object{path: '/only' + object.path}\"}}]}";
    enforce(&api, &policy("prefix", "/v1/nodes/proxy", mutations), "{}").await;
    testing::eventually(SOON, async || {
        let echoed = api.get("/api/v1/nodes/one/proxy/a%20b/?c=d").await.text();
        if echoed.ends_with(" /only/a%20b/?c=d\n") { Ok(()) } else { Err(echoed) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_sees_a_new_object_before_its_resource_version_is_refused() {
    let api = Fixture::start().await;
    let spec = "validations: [{expression: \"object.metadata.name != 'denied'\", message: not this one}]";
    enforce(&api, &policy("names", "/v1/configmaps", spec), "{}").await;
    let copy = |name: &str| json!({"metadata": {"name": name, "resourceVersion": "7"}});
    assert!(message(&settles_at(&api, CONFIG_MAPS, &copy("denied"), 422).await).ends_with("not this one"));
    let refusal = api.post(CONFIG_MAPS, &copy("allowed")).await.refusal(400);
    assert_eq!(refusal, "resourceVersion should not be set on objects to be created");
    api.post(&format!("{CONFIG_MAPS}?dryRun=All"), &copy("allowed")).await.expect(201);
    api.get(&format!("{CONFIG_MAPS}/allowed")).await.refusal(404);
}

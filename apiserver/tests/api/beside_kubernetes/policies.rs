//! Puts the admission policies of `policies.yaml` in force on both servers, and compares the responses to their requests.

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Connection, KubeApiserver, TIMEOUT,
    requests::{answer, merge},
};
use crate::harness::Fixture;

const CASES: &str = include_str!("policies.yaml");
const GROUP: &str = "admissionregistration.k8s.io";
const CONFIG_MAP: &str = r#"POST core:configmaps json {"metadata":{"name":"c"},"data":{"a":"b"}}"#;
/// The compared version has mutating policies as a beta.
const BETA: [&str; 2] =
    ["--feature-gates=MutatingAdmissionPolicy=true", "--runtime-config=admissionregistration.k8s.io/v1beta1=true"];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    name: String,
    given: Vec<String>,
    rule: Option<Value>,
    policy: Value,
    binding: Option<Value>,
    invalid: bool,
    requests: Vec<String>,
}

impl Case {
    fn is_mutating(&self) -> bool {
        !self.policy["mutations"].is_null()
    }

    fn policy(&self) -> Value {
        let mut rule =
            json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
        merge(&mut rule, self.rule.clone().unwrap_or(json!({})));
        let namespace = json!({"matchLabels": {"kubernetes.io/metadata.name": self.name}});
        let mut spec = json!({"matchConstraints": {"resourceRules": [rule], "namespaceSelector": namespace}});
        if self.is_mutating() {
            spec["reinvocationPolicy"] = "Never".into();
        }
        merge(&mut spec, self.policy.clone());
        for mutation in spec.get_mut("mutations").and_then(Value::as_array_mut).into_iter().flatten() {
            let form = if mutation["jsonPatch"].is_null() { "ApplyConfiguration" } else { "JSONPatch" };
            mutation["patchType"] = form.into();
        }
        json!({"metadata": {"name": self.name}, "spec": spec})
    }

    fn binding(&self) -> Value {
        let mut spec = json!({"policyName": self.name});
        if !self.is_mutating() {
            spec["validationActions"] = json!(["Deny"]);
        }
        merge(&mut spec, self.binding.clone().unwrap_or(json!({})));
        json!({"metadata": {"name": self.name}, "spec": spec})
    }

    async fn send(&self, server: &mut Connection, line: &str) -> Value {
        let line = line.replace(" core:", &format!(" /api/v1/namespaces/{}/", self.name));
        answer(&mut server.0, &line.replace(" apps:", &format!(" /apis/apps/v1/namespaces/{}/", self.name))).await
    }

    /// Creates the namespace and what is given.
    async fn prepare(&self, server: &mut Connection) {
        let namespace = format!("POST /api/v1/namespaces json {}", json!({"metadata": {"name": self.name}}));
        for line in std::iter::once(&namespace).chain(&self.given) {
            // The other server's admission sees a new service account only after a moment.
            testing::eventually(TIMEOUT, async || {
                let response = self.send(server, line).await;
                if response["code"] == 201 { Ok(()) } else { Err(response.to_string()) }
            })
            .await;
        }
    }

    /// Creates the policy and its binding; returns the response to an invalid policy.
    async fn enforce(&self, server: &mut Connection, mutating_version: &str) -> Option<Value> {
        let (version, kind) = if self.is_mutating() { (mutating_version, "mutating") } else { ("v1", "validating") };
        let collection = format!("POST /apis/{GROUP}/{version}/{kind}admission");
        let policy = self.send(server, &format!("{collection}policies json {}", self.policy())).await;
        assert_eq!(policy["code"], if self.invalid { 422 } else { 201 }, "{}: {policy}", self.name);
        if self.invalid {
            return Some(policy["body"].clone());
        }
        let binding = self.send(server, &format!("{collection}policybindings json {}", self.binding())).await;
        assert_eq!(binding["code"], 201, "{}: {binding}", self.name);
        None
    }
}

/// Two policies that deny everything in their namespaces. Once they do, those that were created before are in force too.
fn markers() -> [Case; 2] {
    let validating = json!({"validations": [{"expression": "false"}]});
    let mutating = json!({"mutations": [{"applyConfiguration": {"expression": "Object{missing: 1}"}}]});
    [("validating", validating), ("mutating", mutating)].map(|(name, policy)| Case {
        name: name.to_owned(),
        policy,
        ..Case::default()
    })
}

/// The responses of one server, each with the name of its case and request.
async fn responses(mut server: Connection, cases: &[Case], mutating_version: &str) -> Vec<(String, Value)> {
    let (markers, mut responses) = (markers(), Vec::new());
    for case in cases.iter().chain(&markers) {
        case.prepare(&mut server).await;
    }
    for case in cases.iter().chain(&markers) {
        responses.extend(case.enforce(&mut server, mutating_version).await.map(|body| (case.name.clone(), body)));
    }
    for marker in &markers {
        let path = format!("/api/v1/namespaces/{}/configmaps?dryRun=All", marker.name);
        testing::eventually(TIMEOUT, async || {
            let (_, body, _) = server.ask(Method::POST, &path, r#"{"metadata":{"name":"c"}}"#.into()).await.unwrap();
            if body.to_string().contains("denied request") { Ok(()) } else { Err(body.to_string()) }
        })
        .await;
    }
    for case in cases {
        for request in &case.requests {
            let (code, line) = request.split_once(' ').unwrap_or((request, CONFIG_MAP));
            let response = testing::eventually(TIMEOUT, async || {
                let response = case.send(&mut server, line).await;
                // The other server loads parameters and schemas in the background.
                let is_early = response["code"] == 503 || response.to_string().contains("not yet synced");
                if is_early { Err(response.to_string()) } else { Ok(response) }
            })
            .await;
            let name = format!("{}: {request}", case.name);
            responses.push((
                name,
                json!({"expected": response["code"] == code.parse::<u16>().unwrap(), "response": response}),
            ));
        }
    }
    responses.push(("metrics".to_owned(), failed_checks(&mut server, &markers[0].name).await));
    responses
}

/// The series that count failed validations, except those of the marker, which is asked any number of times.
async fn failed_checks(server: &mut Connection, marker: &str) -> Value {
    let (_, metrics, _) = server.ask(Method::GET, "/metrics", "".into()).await.unwrap();
    let lines = metrics.as_str().unwrap().lines();
    let series = lines.filter_map(|line| line.strip_prefix("apiserver_validating_admission_policy_check_total"));
    let mut series: Vec<&str> = series.filter(|line| !line.contains(&format!("policy={marker:?}"))).collect();
    series.sort_unstable();
    json!({"expected": !series.is_empty(), "series": series})
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_give_the_verdicts_of_kube_apiserver() {
    let cases: Vec<Case> = serde_json::from_slice(&apimachinery::codec::yaml::to_json(CASES).unwrap()).unwrap();
    let (ours, theirs) = tokio::join!(Fixture::start(), KubeApiserver::start_with(&BETA));
    let connection = super::handshake(ours.connect(Some(Fixture::admin()))).await.unwrap();
    let (ours, theirs) =
        tokio::join!(responses(connection, &cases, "v1"), responses(theirs.connect().await, &cases, "v1beta1"));
    let different = ours.iter().zip(&theirs).filter(|(ours, theirs)| ours != theirs || ours.1["expected"] == false);
    let different: Vec<String> =
        different.map(|((name, ours), (_, theirs))| format!("{name}\n  ours   {ours}\n  theirs {theirs}")).collect();
    assert!(different.is_empty(), "{}", different.join("\n"));
}

//! A guard that cannot read its input refuses, and objects are read by parsers that read all that the API accepts.

use std::path::Path;

use crate::{complain, sources};

/// Code that allows a request unless it finds a reason against it. Authorizers need a reason to allow one.
const GUARDS: &[&str] =
    &["apiserver/src/admission", "apiserver/src/handlers/subresources/eviction", "node-agent/src/pod/admission"];

/// Files among these in which a skipped object allows nothing.
const MAY_SKIP: &[&str] = &[
    // It only warns.
    "apiserver/src/admission/ingress_hosts.rs",
    // It allows only what it finds.
    "apiserver/src/admission/node_restriction/credentials.rs",
    // It only copies labels.
    "apiserver/src/admission/pod_topology_labels.rs",
];

/// Code that reads built-in objects only as trees. In a `serde_json::Value`, a field of the wrong type reads as absent.
const TREE_READERS: &[&str] =
    &["apiserver/src/admission/", "apiserver/src/access/authorization", "apiserver/src/admission/quota"];

/// Files that parse an object into a struct without free-form JSON. serde_json skips the other fields at any depth.
const NARROW_READERS: &[&str] = &[
    "controllers/src/framework/caches.rs",
    "controllers/src/service_account_token.rs",
    "kontiki/master/src/failure_metrics/acme_status.rs",
    "kontiki/master/src/failure_metrics/not_ready.rs",
];

/// Files that keep only JSON with fixed or validated keys in a `RawValue`, which refuses the key that serde_json reserves.
const RAW_VALUE_USERS: &[&str] = &[
    "apiserver/src/access/authorization/node/policy_view.rs",
    "apiserver/src/controllers/api_services/check.rs",
    "apiserver/src/remote/service_dialer/reviewer.rs",
    "ingress/src/migration.rs",
    "ingress/src/route_table/format.rs",
    "ingress/src/table_watch.rs",
    "kontiki/chaos/src/clients/watchers/kubernetes.rs",
    "kontiki/inspect/src/why/replicas.rs",
];

/// The statements of a file before its tests, without comments and white space.
fn statements(text: &str) -> Vec<String> {
    let lines = text.split("\nmod tests {").take(1).flat_map(str::lines);
    let code: String =
        lines.filter(|line| !line.trim_start().starts_with("//")).flat_map(str::split_whitespace).collect();
    code.split([';', '}']).map(str::to_owned).collect()
}

fn has_any(text: &str, patterns: &[&str]) -> bool {
    patterns.iter().any(|pattern| text.contains(pattern))
}

fn drops_an_error(statement: &str) -> bool {
    let reads = [
        "serde_json::from_",
        "to_value(",
        "to_exact_value(",
        "value_of(",
        "json_of(",
        "::decode(",
        "::deserialize(",
        ".to_object(",
        ".decode_part(",
        "object_of(",
        "part_of(",
        ".lookup",
        ".local_namespace(",
    ];
    let is_dropped = |(before, after): (&str, &str)| {
        let until_returned = after.split('?').next().unwrap_or(after);
        before.contains("letOk(")
            || has_any(until_returned, &[".ok()", ".unwrap_or", ".is_ok", ".map_or", ".flatten()"])
    };
    has_any(statement, &[".local(", ".local_json(", ".local_object(", ".local_uid(", ".local_field(", ".visit_local"])
        || reads.iter().filter_map(|read| statement.split_once(read)).any(is_dropped)
}

fn parses_an_object_with_serde(statement: &str) -> bool {
    let is_object = |(_, input): (&str, &str)| has_any(input, &[".json()", ".json_with_revision()", "json::encode"]);
    statement.split_once("serde_json::from_slice").is_some_and(is_object)
}

fn names_raw_value(statement: &str) -> bool {
    has_any(&statement.replace("private::RawValue", ""), &["RawValue", "to_raw_value"])
}

fn makes_untyped_json(statement: &str) -> bool {
    // The first two are custom resources with serde types, and the dialer takes the third as JSON.
    let is_exempt = has_any(statement, &["\"hostclaims\"", "\"nodestorages\"", ".client_config()"]);
    let makers = ["json::to_value(", "value_of(", "json_of(", ".lookup_json(", ".local_json(", ".to_json("];
    has_any(statement, &makers) && !is_exempt
}

fn offences(applies: impl Fn(&str) -> bool, offends: fn(&str) -> bool) -> Vec<String> {
    let is_checked = |name: &Path| name.to_str().is_some_and(|name| !name.contains("test") && applies(name));
    let mut found = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| is_checked(name)) {
        let offending = statements(&text).into_iter().filter(|statement| offends(statement));
        found.extend(offending.map(|statement| format!("{}: {statement}", name.display())));
    }
    found
}

#[test]
fn a_guard_drops_no_error_of_a_read() {
    let found = offences(|name| has_any(name, GUARDS) && !MAY_SKIP.contains(&name), drops_an_error);
    complain("read with the `lookup` methods of `Storage`, and return the error", &found);
}

#[test]
fn objects_are_not_parsed_by_serde_json_alone() {
    let found = offences(|name| !NARROW_READERS.contains(&name), parses_an_object_with_serde);
    complain("use `json::to_value` of apimachinery, or `decode::decode` of client", &found);
}

#[test]
fn objects_are_not_kept_in_a_raw_value() {
    let found = offences(|name| !RAW_VALUE_USERS.contains(&name), names_raw_value);
    complain("use `json::members` and `json::elements` of apimachinery", &found);
}

#[test]
fn guards_read_built_in_objects_as_trees() {
    let found = offences(|name| has_any(name, TREE_READERS), makes_untyped_json);
    complain("view the request's tree, or decode the stored object with `object_of` or `part_of`", &found);
}

#[test]
fn the_rules_find_planted_mistakes() {
    assert!(makes_untyped_json(&statements("let range = value_of(&stored)?;")[0]));
    assert!(names_raw_value(&statements("let items: Vec<&RawValue> = serde_json::from_str(list)?;")[0]));
    for (code, drops, uses_serde) in [
        ("let pod: Value = serde_json::from_slice(&api::json::encode(object)).unwrap_or_default();", true, true),
        ("let pod: Pod = serde_json::from_slice(\n    stored.json(),\n)?;", false, true),
        ("let range = value_of(&stored)\n    .ok()?;", true, false),
        ("let Ok(spec) = serde_json::to_value(&pod.spec) else { return findings };", true, false),
        ("let class = object_of(&stored, StorageClass::TYPE).ok();", true, false),
        ("storage.visit_local(group, plural, namespace, visit);", true, false),
        ("let class = storage.lookup_json(group, plural, namespace, name)?.unwrap_or_default();", false, false),
    ] {
        let finds = |rule: fn(&str) -> bool| statements(code).iter().any(|statement| rule(statement));
        assert_eq!((finds(drops_an_error), finds(parses_an_object_with_serde)), (drops, uses_serde), "{code}");
    }
}

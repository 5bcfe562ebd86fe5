//! Removes from an object what differs between two correct servers: UIDs, times, and whatever else they draw.

use std::{collections::BTreeMap, sync::LazyLock};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use regex::Regex;
use serde_json::{Map, Value};

use crate::catalog::text;

/// The API server writes the status of these kinds by itself, a moment after each change.
const SELF_MANAGED: [&str; 7] = [
    "APIService",
    "CustomResourceDefinition",
    "FlowSchema",
    "PriorityLevelConfiguration",
    "ResourceQuota",
    "ServiceCIDR",
    "ValidatingAdmissionPolicy",
];

/// A Namespace has its name in this label too.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

static DRAWN_TEXT: LazyLock<[(Regex, &str); 6]> = LazyLock::new(|| {
    [
        (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<uid>"),
        // Requests name only times up to 2026.
        (r"^20(2[7-9]|[3-9]\d)-\d\d-\d\dT.*", "<time>"),
        (r"kube-api-access-\w{5}", "kube-api-access-<random>"),
        (r"^10\.96\.\d+\.\d+$", "<cluster IP>"),
        (r"^https://kubernetes\.default\.svc.*", "<issuer>"),
        (r"^X509SHA256=.*", "<certificate>"),
    ]
    .map(|(pattern, mask)| (Regex::new(pattern).expect("the pattern is valid"), mask))
});

/// `uids` has the UID that each placeholder stands for.
pub(crate) fn normalize(mut object: Value, uids: &BTreeMap<String, String>) -> Value {
    let Some(fields) = object.as_object_mut() else { return object };
    if SELF_MANAGED.contains(&fields.get("kind").map(text).unwrap_or_default()) {
        fields.remove("status");
    }

    if fields.get("kind").map(text).unwrap_or_default().ends_with("Review") {
        normalize_review(fields);
    }

    if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
        metadata.remove("managedFields");
        metadata.remove("resourceVersion");
        metadata.remove("selfLink");
        let prefix = metadata.get("generateName").map(text).unwrap_or_default();
        let name = metadata.get("name").map(text).unwrap_or_default();
        if !prefix.is_empty() && name.len() > 5 && name.get(..name.len() - 5).is_some_and(|it| prefix.starts_with(it)) {
            metadata.insert("name".to_owned(), "<generated>".into());
            metadata.get_mut("labels").and_then(Value::as_object_mut).map(|labels| labels.remove(NAME_LABEL));
        }
    }

    // What a token says matters, but not how it was signed.
    if let Some(token) = object.pointer_mut("/status/token")
        && let Some(claims) = claims_of(text(token))
    {
        *token = claims;
    }
    mask(&mut object, uids);
    object
}

/// Only a review's result matters. Its explanation is free text, and its rules are in no order.
fn normalize_review(review: &mut Map<String, Value>) {
    review.retain(|name, _| name == "status");
    let Some(Value::Object(status)) = review.get_mut("status") else { return };
    status.retain(|name, _| !matches!(name.as_str(), "reason" | "error" | "evaluationError"));

    for name in ["resourceRules", "nonResourceRules"] {
        if let Some(Value::Array(rules)) = status.get_mut(name) {
            rules.sort_by_cached_key(Value::to_string);
        }
    }
}

fn claims_of(token: &str) -> Option<Value> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let mut claims: Value = serde_json::from_slice(&payload).ok()?;
    claims["lifetime"] = (claims["exp"].as_i64()? - claims["iat"].as_i64()?).into();
    claims.as_object_mut()?.retain(|name, _| !matches!(name.as_str(), "exp" | "iat" | "nbf"));
    Some(claims)
}

fn mask(value: &mut Value, uids: &BTreeMap<String, String>) {
    match value {
        Value::String(text) if text.len() >= 9 => {
            if let Some((placeholder, _)) = uids.iter().find(|(_, uid)| *uid == text) {
                text.clone_from(placeholder);
            }
            for (pattern, mask) in DRAWN_TEXT.iter() {
                if pattern.is_match(text) {
                    *text = pattern.replace_all(text, *mask).into_owned();
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, uids)),
        Value::Object(fields) => {
            for (name, field) in fields {
                // The first version of autoscalers keeps later fields as JSON in annotations.
                if name.starts_with("autoscaling.alpha.kubernetes.io/") {
                    *field = serde_json::from_str(text(field)).unwrap_or_default();
                }
                let is_node_port = matches!(name.as_str(), "nodePort" | "healthCheckNodePort");
                if is_node_port && field.as_u64().is_some_and(|port| port >= 30000) {
                    *field = "<node port>".into();
                }
                mask(field, uids);
            }
        }
        _ => {}
    }
}

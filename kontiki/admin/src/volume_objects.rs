//! Fields of claims and volumes, which the commands keep as JSON.

use kontiki_api::volume_backup::annotation::RESTORED_FROM;
use serde_json::Value;

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    text(&object["metadata"]["annotations"][name])
}

/// The node of a provisioned local volume.
pub(crate) fn node_of(volume: &Value) -> &str {
    text(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0])
}

/// The short ID of the backup that has filled a volume, or that was chosen for a claim.
pub(crate) fn origin_of(object: &Value) -> Option<&str> {
    annotation(object, RESTORED_FROM).split_whitespace().next()
}

//! Decodes API objects into their Rust types.
//!
//! The API accepts what Kubernetes accepts, which is more than the typed forms can hold. Such an object is repaired for reading
//! (`repair.rs` lists how); the stored object does not change. An object that still cannot be read is logged, counted in
//! [`METRIC`] and reported by an Event, and the caller skips it.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;

mod identity;
mod repair;
mod report;
mod responses;

pub use identity::identity;
pub use report::{METRIC, METRIC_HELP, METRIC_LABEL, counts, metrics_text, record_events};
pub(crate) use responses::Repairing;

pub use crate::unrepaired::Unrepaired;

/// The typed form of an object that has `apiVersion` and `kind`.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(json).or_else(|error| {
        let meta = apimachinery::codec::json::peek_type_meta(json).unwrap_or_default();
        decode_repaired(&meta.api_version, &meta.kind, json, error)
    })
}

/// The typed form of an object of the given kind, such as an item of a list.
pub fn decode_as<T: DeserializeOwned>(api_version: &str, kind: &str, json: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(json).or_else(|error| decode_repaired(api_version, kind, json, error))
}

fn decode_repaired<T: DeserializeOwned>(
    api_version: &str,
    kind: &str,
    json: &[u8],
    error: serde_json::Error,
) -> Result<T, serde_json::Error> {
    let decoded = repair::repair(api_version, kind, json).map_or(Err(error), |json| serde_json::from_slice(&json));
    decoded.inspect_err(|error| report::report(reference(api_version, kind, json), &error.to_string()))
}

/// Reports an object that was decoded, but that a component could not process.
pub fn report_skipped(json: &[u8], why: &str) {
    let meta = apimachinery::codec::json::peek_type_meta(json).unwrap_or_default();
    report::report(reference(&meta.api_version, &meta.kind, json), why);
}

fn reference(api_version: &str, kind: &str, json: &[u8]) -> ObjectReference {
    let ObjectMeta { name, namespace, uid, resource_version, .. } = identity(json);
    let (api_version, kind) = (Some(api_version.to_owned()), Some(kind.to_owned()));
    ObjectReference { api_version, kind, name, namespace, uid, resource_version, field_path: None }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::ControllerRevision;

    use super::*;

    /// serde_json parses the string under its reserved key as JSON, and counts the levels in it from zero.
    #[test]
    fn nesting_the_reserved_key_does_not_overflow_the_stack() {
        let mut data = "1".to_owned();
        for _ in 0..200 {
            let escaped = data.replace('\\', "\\u005c").replace('"', "\\u0022");
            let map = format!(r#"{{"$serde_json::private::RawValue":"{escaped}"}}"#);
            data = format!("{}{map}{}", "[".repeat(100), "]".repeat(100));
        }

        let json = format!(r#"{{"apiVersion":"apps/v1","kind":"ControllerRevision","revision":7,"data":{data}}}"#);
        let decoded: ControllerRevision = decode(json.as_bytes()).unwrap();
        assert!(decoded.data.0.to_string().contains(r#"{"serde_json::private::RawValue":"[["#));
    }
}

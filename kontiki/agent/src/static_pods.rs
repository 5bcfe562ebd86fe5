//! Gives a static pod the defaults and the checks that the API server gives any other.

use apimachinery::codec::json::{self, Decoded};

/// In the agent's directory, as in k3s'.
pub(crate) const DIRECTORY: &str = "pod-manifests";

/// A [`node_agent::PodValidator`].
pub(crate) fn validate(text: &[u8]) -> Result<Vec<u8>, String> {
    let kind = &api::groups::core::v1::pod::KIND;
    let decoded = json::decode(kind.ty, text, json::Options::CHECKED);
    let Decoded { mut object, problems } = decoded.map_err(|error| error.to_string())?;
    if !problems.is_empty() {
        return Err(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "));
    }
    kind.default(&mut object);
    kind.prepare_for_create(&mut object);
    let errors = kind.validate(&object);
    if errors.is_empty() { Ok(json::encode(&object)) } else { Err(errors.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = r#"{"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "a", "image": "web:1"}]},
        "metadata": {"name": "web-w1", "namespace": "default", "uid": "ab", "labels": null}}"#;

    #[test]
    fn a_static_pod_gets_defaults_and_its_mistakes_are_named() {
        let pod: serde_json::Value = serde_json::from_slice(&validate(POD.as_bytes()).unwrap()).unwrap();
        assert!(pod["spec"]["restartPolicy"] == "Always" && pod["metadata"]["uid"] == "ab", "{pod}");
        for (from, to, field) in [("\"image\"", "\"imag\"", "imag"), ("\"a\"", "\"../a\"", "spec.containers[0].name")] {
            let error = validate(POD.replace(from, to).as_bytes()).unwrap_err();
            assert!(error.contains(field), "{error}");
        }
    }
}

//! Kinds of Gateway API, without their schemas. Kontiki does not ship the real definitions.

use chaos_tests::cluster::Kubectl;
use serde_json::json;

use crate::traffic::await_output;

/// Defines the kinds, and waits for the built-in class.
pub(crate) fn define(kubectl: &Kubectl) {
    for (kind, plural, scope) in [
        ("GatewayClass", "gatewayclasses", "Cluster"),
        ("Gateway", "gateways", "Namespaced"),
        ("HTTPRoute", "httproutes", "Namespaced"),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
        let annotations = json!({"api-approved.kubernetes.io": "unapproved, for a test"});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.gateway.networking.k8s.io"), "annotations": annotations},
            "spec": {"group": "gateway.networking.k8s.io", "scope": scope, "names": {"plural": plural, "kind": kind}, "versions": [version]},
        });
        kubectl.with_input("create --validate=false -f -", &definition.to_string());
    }
    await_output(kubectl, "get gatewayclasses,gateways,httproutes -o name", "kontiki");
}

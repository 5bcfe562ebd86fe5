//! The credentials that a node may ask for: its own certificates, and the tokens and certificates that its pods mount.

use api::{
    Object,
    certificates::v1::certificate_signing_request::request_der,
    status::{Grouped, Status},
};
use serde_json::Value;
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

use super::{Change, Operation, require};
use crate::{
    authorization::{
        Attributes,
        node::references::{claim_of, is_mirror, items, projections},
    },
    error::Result,
};

const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// A node gets a token only for a pod of its own, and only for an audience that the pod asks for or that RBAC grants.
pub(crate) fn admit_token(change: &Change<'_>, request: &Object) -> Result<()> {
    let Some(node) = change.user.node_name() else { return Ok(()) };
    let bound = |field: &str| request.str_at(&format!("spec.boundObjectRef.{field}"));
    let is_pod = bound("apiVersion") == "v1" && bound("kind") == "Pod" && !bound("name").is_empty();
    require(change, is_pod, format_args!("node requested token not bound to a pod"))?;
    require(change, !bound("uid").is_empty(), format_args!("node requested token with a pod binding without a uid"))?;
    let pod = change.storage.local_json("", "pods", change.namespace, bound("name"));
    let pod = pod.ok_or_else(|| Status::not_found(Grouped::new("", "pods"), bound("name")))?;
    let uid = bound("uid");
    let why = format_args!(
        "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
    );
    require(change, pod["metadata"]["uid"] == uid, why)?;
    let why = format_args!("node requested token bound to a pod scheduled on a different node");
    require(change, !node.is_empty() && pod["spec"]["nodeName"] == node, why)?;
    let audiences = request.body.items_at("spec.audiences");
    require(change, audiences.len() <= 1, format_args!("node may only request 0 or 1 audiences"))?;
    let audience = audiences.first().and_then(|audience| audience.as_str()).unwrap_or_default();
    let allowed = uses_audience(change, &pod, audience)
        || is_granted(change, "request-serviceaccounts-token-audience", audience, change.name);
    let user = &change.user.name;
    require(change, allowed, format_args!("{user} is not authorized to request tokens for audience \"{audience}\""))
}

/// Whether a projected volume of the pod, or the CSI driver of one of its volumes, asks for this audience.
fn uses_audience(change: &Change<'_>, pod: &Value, audience: &str) -> bool {
    let asks = |request: &Value| request.is_object() && request["audience"].as_str().unwrap_or_default() == audience;
    let storage = change.storage;
    let driver_of = |volume: &Value| {
        let source = match claim_of(pod, volume) {
            None => volume.clone(),
            Some(claim) => {
                let claim = storage.local_json("", "persistentvolumeclaims", change.namespace, &claim)?;
                storage.local_json("", "persistentvolumes", "", claim["spec"]["volumeName"].as_str()?)?["spec"].clone()
            }
        };
        storage.local_json("storage.k8s.io", "csidrivers", "", source["csi"]["driver"].as_str()?)
    };
    let mut drivers = items(&pod["spec"]["volumes"]).filter_map(driver_of);
    projections(pod).any(|source| asks(&source["serviceAccountToken"]))
        || drivers.any(|driver| items(&driver["spec"]["tokenRequests"]).any(asks))
}

/// Whether RBAC lets the node ask for `resource`, an audience or a signer, on behalf of a service account.
fn is_granted(change: &Change<'_>, verb: &str, resource: &str, account: &str) -> bool {
    let (group, namespace) = (change.kind.group, change.namespace);
    let asked =
        Attributes { verb, is_resource: true, group, namespace, resource, name: account, ..Attributes::default() };
    change.authorizer.allows(change.user, &asked)
}

/// A node asks the kubelet's signers only for its own name.
pub(super) fn admit_signing_request(change: &Change<'_>, request: &Object, node: &str) -> Result<()> {
    if change.operation != Operation::Create || !KUBELET_SIGNERS.contains(&request.str_at("spec.signerName")) {
        return Ok(());
    }
    let (der, own) = (request_der(request).unwrap_or_default(), format!("system:node:{node}"));
    let is_own = X509CertificationRequest::from_der(&der).is_ok_and(|(_, parsed)| {
        let names = parsed.certification_request_info.subject.iter_common_name();
        names.map(|name| name.as_str().ok()).eq([Some(own.as_str())])
    });
    require(change, is_own, format_args!("can only create a node CSR with CN={own}"))
}

/// A PodCertificateRequest names a pod of the node, that pod's service account, and a signer that the pod mounts or RBAC grants.
pub(super) fn admit_pod_certificate(change: &Change<'_>, request: Option<&Object>, node: &str) -> Result<()> {
    let Some(request) = request.filter(|_| change.operation == Operation::Create && change.subresource.is_empty())
    else {
        return require(change, false, format_args!("node \"{node}\" can only create PodCertificateRequests"));
    };
    let spec = |field: &str| request.str_at(&format!("spec.{field}"));
    let (storage, namespace, account) = (change.storage, change.namespace, spec("serviceAccountName"));
    let pod = storage.local_json("", "pods", namespace, spec("podName")).unwrap_or_default();
    let has_uid = |plural, namespace, name, field| {
        storage.local_uid("", plural, namespace, name).is_some_and(|uid| uid == spec(field))
    };
    for (holds, field, expected) in [
        (spec("nodeName") == node, "nodeName", "the requesting node"),
        (has_uid("nodes", "", node, "nodeUID"), "nodeUID", "the UID of the requesting node"),
        (pod["spec"]["nodeName"] == node && !is_mirror(&pod), "podName", "a pod of the node, and no mirror pod"),
        (pod["metadata"]["uid"] == spec("podUID"), "podUID", "the UID of the pod"),
        (pod["spec"]["serviceAccountName"] == account, "serviceAccountName", "the pod's service account"),
        (
            has_uid("serviceaccounts", namespace, account, "serviceAccountUID"),
            "serviceAccountUID",
            "that account's UID",
        ),
    ] {
        require(change, holds, format_args!("spec.{field} must be {expected}"))?;
    }
    let signer = spec("signerName");
    let allowed = projections(&pod).any(|source| source["podCertificate"]["signerName"] == signer)
        || is_granted(change, "request-serviceaccounts-podcertificate-signer", &signer.replace('/', ":"), account);
    require(
        change,
        allowed,
        format_args!("the pod does not mount a podCertificate projected volume for signer \"{signer}\""),
    )
}

//! The credentials that a node may ask for: its own certificates, and the tokens and certificates that its pods mount.

use api::{
    groups::certificates::v1::certificate_signing_request::request_der,
    status::{Grouped, Status},
};
use apimachinery::{
    Object,
    view::{
        View as _,
        authentication::v1::TokenRequest,
        certificates::v1::{CertificateSigningRequest, PodCertificateRequest},
        core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume},
        storage::v1::CSIDriver,
    },
};
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

use super::{Change, Operation, require};
use crate::{
    access::authorization::node::references::{claim_of, is_mirror, projections},
    error::Result,
};

const KUBELET_SIGNERS: [&str; 2] = ["kubernetes.io/kubelet-serving", "kubernetes.io/kube-apiserver-client-kubelet"];

/// A node gets a token only for a pod of its own, and only for an audience that the pod asks for or that RBAC grants.
pub(crate) fn admit_token(change: &Change<'_>, request: &Object) -> Result<()> {
    let Some(node) = change.user.node_name() else { return Ok(()) };
    let spec = TokenRequest::like(request).spec();
    let bound = spec.bound_object_ref();
    let is_pod = bound.api_version() == "v1" && bound.kind() == "Pod" && !bound.name().is_empty();
    require(change, is_pod, format_args!("node requested token not bound to a pod"))?;
    let uid = bound.uid();
    require(change, !uid.is_empty(), format_args!("node requested token with a pod binding without a uid"))?;
    let pod = change.storage.local_object(Pod::TYPE, "", "pods", change.namespace, bound.name());
    let pod = pod.as_ref().map(Pod::of).ok_or_else(|| Status::not_found(Grouped::new("", "pods"), bound.name()))?;
    let why = format_args!(
        "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
    );
    require(change, pod.metadata().uid() == uid, why)?;
    let why = format_args!("node requested token bound to a pod scheduled on a different node");
    require(change, !node.is_empty() && pod.spec().node_name() == node, why)?;
    require(change, spec.audiences().len() <= 1, format_args!("node may only request 0 or 1 audiences"))?;
    let audience = spec.audiences().first().unwrap_or_default();
    let allowed = uses_audience(change, pod, audience)
        || is_granted(change, "request-serviceaccounts-token-audience", audience, change.name);
    let user = &change.user.name;
    require(change, allowed, format_args!("{user} is not authorized to request tokens for audience \"{audience}\""))
}

/// Whether a projected volume of the pod, or the CSI driver of one of its volumes, asks for this audience.
fn uses_audience(change: &Change<'_>, pod: Pod<'_>, audience: &str) -> bool {
    let mut tokens = projections(pod).filter_map(|source| source.service_account_token().present());
    let mut drivers = pod.spec().volumes().iter().filter_map(|volume| driver_of(change, pod, volume));
    tokens.any(|token| token.audience() == audience)
        || drivers
            .any(|driver| CSIDriver::of(&driver).spec().token_requests().iter().any(|it| it.audience() == audience))
}

/// The CSIDriver of an inline volume, or of the PersistentVolume behind a claim.
fn driver_of(change: &Change<'_>, pod: Pod<'_>, volume: Volume<'_>) -> Option<Object> {
    let storage = change.storage;
    let driver = |name: &str| storage.local_object(CSIDriver::TYPE, "storage.k8s.io", "csidrivers", "", name);
    let Some(name) = claim_of(pod, volume) else { return driver(volume.csi().present()?.driver()) };
    let claim =
        storage.local_object(PersistentVolumeClaim::TYPE, "", "persistentvolumeclaims", change.namespace, &name)?;
    let name = PersistentVolumeClaim::of(&claim).spec().volume_name();
    let volume = storage.local_object(PersistentVolume::TYPE, "", "persistentvolumes", "", name)?;
    driver(PersistentVolume::of(&volume).spec().csi().present()?.driver())
}

/// Whether RBAC lets the node ask for `resource`, an audience or a signer, on behalf of a service account.
fn is_granted(change: &Change<'_>, verb: &str, resource: &str, account: &str) -> bool {
    change.allows(verb, change.kind.group, resource, change.namespace, account)
}

/// A node asks the kubelet's signers only for its own name.
pub(super) fn admit_signing_request(change: &Change<'_>, request: &Object, node: &str) -> Result<()> {
    let signer = CertificateSigningRequest::like(request).spec().signer_name();
    if change.operation != Operation::Create || !KUBELET_SIGNERS.contains(&signer) {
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
    let Change { storage, namespace, .. } = *change;
    let spec = PodCertificateRequest::like(request).spec();
    let account = spec.service_account_name();
    let pod = storage.local_object(Pod::TYPE, "", "pods", namespace, spec.pod_name());
    let pod = Pod::of(pod.as_ref());
    let has_uid = |plural, namespace, name, uid: &str| {
        storage.local_uid("", plural, namespace, name).is_some_and(|own| own == uid)
    };
    let has_account = !account.is_empty() && pod.spec().service_account_name() == account;
    for (holds, field, expected) in [
        (spec.node_name() == node, "nodeName", "the requesting node"),
        (has_uid("nodes", "", node, spec.node_uid()), "nodeUID", "the UID of the requesting node"),
        (pod.spec().node_name() == node && !is_mirror(pod), "podName", "a pod of the node, and no mirror pod"),
        (pod.metadata().uid() == spec.pod_uid(), "podUID", "the UID of the pod"),
        (has_account, "serviceAccountName", "the pod's service account"),
        (
            has_uid("serviceaccounts", namespace, account, spec.service_account_uid()),
            "serviceAccountUID",
            "that account's UID",
        ),
    ] {
        require(change, holds, format_args!("spec.{field} must be {expected}"))?;
    }
    let signer = spec.signer_name();
    let mut mounted = projections(pod).filter_map(|source| source.pod_certificate().present());
    let allowed = mounted.any(|certificate| certificate.signer_name() == signer)
        || is_granted(change, "request-serviceaccounts-podcertificate-signer", &signer.replace('/', ":"), account);
    require(
        change,
        allowed,
        format_args!("the pod does not mount a podCertificate projected volume for signer \"{signer}\""),
    )
}

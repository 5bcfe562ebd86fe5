//! Certificate admission: records the requesting user, and checks permission on the signer to approve, sign or attest.
//!
//! Upstream's plugins CertificateApproval, CertificateSigning, CertificateSubjectRestriction and ClusterTrustBundleAttest.

use api::groups::certificates::v1::{certificate_signing_request as request, cluster_trust_bundle as bundle};
use apimachinery::{
    Object,
    validation::{Errors, Path},
    view::{View as _, certificates::v1::CertificateSigningRequest},
};
use jiff::Timestamp;
use x509_parser::{
    certification_request::X509CertificationRequest,
    prelude::{FromDer, X509Certificate},
};

use super::{Change, Operation};
use crate::{error::Result, request::user::MASTERS};

mod pod_certificate;

const GROUP: &str = "certificates.k8s.io";
const REQUESTS: &str = "certificatesigningrequests";
const POD_REQUESTS: &str = "podcertificaterequests";
const BUNDLES: &str = "clustertrustbundles";
/// The signer of certificates with which clients talk to the API server.
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// Writes down who asks, and when conditions were set.
pub(super) fn mutate(change: &Change<'_>, object: &mut Object) {
    if change.kind.group != GROUP || change.kind.plural != REQUESTS {
        return;
    }
    match (change.operation, change.subresource) {
        (Operation::Create, "") => note_requestor(change, object),
        (Operation::Update, "approval" | "status") => note_times(change.old, object, change.config.env.now()),
        _ => {}
    }
}

fn note_requestor(change: &Change<'_>, object: &mut Object) {
    let user = change.user;
    let mut request = CertificateSigningRequest::edit(object);
    let mut spec = request.spec();
    spec.uid().unset();
    spec.extra().unset();
    spec.username().set(user.name.as_str());
    if !user.uid.is_empty() {
        spec.uid().set(user.uid.as_str());
    }
    spec.groups().set(user.groups.clone());
    for (key, values) in &user.extra {
        spec.extra().insert(key, values.clone());
    }
}

/// A condition that says nothing else was updated now, and has been what it is since it became so.
fn note_times(old: Option<&Object>, object: &mut Object, now: Timestamp) {
    let now = apimachinery::time::format(now);
    let before = CertificateSigningRequest::like(old).status().conditions();
    for mut condition in CertificateSigningRequest::edit(object).status().conditions().iter_mut() {
        if condition.view().last_update_time().text().is_empty() {
            condition.last_update_time().set(now.as_str());
        }
        let current = condition.view();
        if current.last_transition_time().text().is_empty() {
            let same = before.iter().find(|it| it.type_() == current.type_() && it.status() == current.status());
            let since = same.unwrap_or_default().last_transition_time().text();
            condition.last_transition_time().set(if since.is_empty() { &now } else { since });
        }
    }
}

/// Refuses what the caller was not given, and what is no request or no authority.
pub(super) fn validate(change: &Change<'_>, object: &Object) -> Result<()> {
    if change.kind.group != GROUP {
        return Ok(());
    }
    let status = CertificateSigningRequest::like(object).status();
    let before = change.old.map(|old| CertificateSigningRequest::like(old).status());
    let has_new_conditions = before.is_none_or(|before| before.conditions() != status.conditions());
    let has_new_certificate = before.is_none_or(|before| before.certificate() != status.certificate());
    match (change.kind.plural, change.operation, change.subresource) {
        (REQUESTS, Operation::Create, "") => check_request(change, object),
        (REQUESTS, Operation::Update, "approval") => require(change, object, "approve", "approve requests with"),
        (REQUESTS, Operation::Update, "status") if has_new_certificate || has_new_conditions => {
            require(change, object, "sign", "sign requests with")
        }
        (POD_REQUESTS, Operation::Create, "") => change.refuse_invalid(object, &pod_certificate::check_stub(object)),
        (POD_REQUESTS, Operation::Update, "status") if has_new_conditions => {
            let mut errors = pod_certificate::check_issued(object, change.config.env.now().as_second());
            let signer = signer_of(object);
            if !is_allowed(change, signer, "sign") {
                let why = format!("User {:?} is not permitted to \"sign\" for signer {signer:?}", change.user.name);
                errors.forbidden(&Path::SPEC.field("signerName"), why);
            }
            change.refuse_invalid(object, &errors)
        }
        (BUNDLES, Operation::Create | Operation::Update, "") => {
            check_authorities(change, object)?;
            if signer_of(object).is_empty() {
                return Ok(());
            }
            require(change, object, "attest", "attest for")
        }
        _ => Ok(()),
    }
}

/// All kinds of the group name their signer in the same field.
fn signer_of(object: &Object) -> &str {
    CertificateSigningRequest::like(object).spec().signer_name()
}

/// Whether the caller has the verb on the signer, or on all signers of its domain.
fn is_allowed(change: &Change<'_>, signer: &str, verb: &str) -> bool {
    let domain = format!("{}/*", signer.split('/').next().unwrap_or_default());
    [signer, &domain].into_iter().any(|name| change.allows(verb, GROUP, "signers", "", name))
}

fn require(change: &Change<'_>, object: &Object, verb: &str, deed: &str) -> Result<()> {
    let signer = signer_of(object);
    if is_allowed(change, signer, verb) {
        return Ok(());
    }
    Err(change.forbidden(object.name(), &format!("user not permitted to {deed} signerName \"{signer}\"")))
}

/// A request is signed by the key it is for, and nobody asks to be one of the masters.
fn check_request(change: &Change<'_>, object: &Object) -> Result<()> {
    let der = request::request_der(object).unwrap_or_default();
    let mut errors = Errors::new();
    let mut refuse = |why: String| {
        let path = Path::SPEC;
        errors.invalid(&path.field("request"), CertificateSigningRequest::like(object).spec().request(), why);
    };
    let organizations = match X509CertificationRequest::from_der(&der) {
        Err(error) => {
            refuse(format!("asn1: structure error: {error}"));
            Vec::new()
        }
        Ok((_, parsed)) => {
            if parsed.verify_signature().is_err() {
                refuse("x509: signature does not match the key of the request".to_owned());
            }
            let subject = &parsed.certification_request_info.subject;
            subject.iter_organization().map(|name| name.as_str().map(str::to_owned)).collect()
        }
    };
    change.refuse_invalid(object, &errors)?;
    if signer_of(object) != CLIENT_SIGNER {
        return Ok(());
    }
    if organizations.iter().any(Result::is_err) {
        let why = "an organization in the subject cannot be read: encode it as UTF8String";
        return Err(change.forbidden(object.name(), why));
    }
    if organizations.iter().flatten().any(|name| name == MASTERS) {
        let why = format!("use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed");
        return Err(change.forbidden(object.name(), &why));
    }
    Ok(())
}

/// Every certificate of a bundle is one of an authority.
fn check_authorities(change: &Change<'_>, object: &Object) -> Result<()> {
    let mut errors = Errors::new();
    for (index, der) in bundle::certificates(object).iter().enumerate() {
        let problem = match X509Certificate::from_der(der) {
            Err(_) => "does not parse as X.509",
            Ok((_, certificate)) if !certificate.is_ca() => "does not have the CA bit set",
            Ok(_) => continue,
        };
        let path = Path::SPEC;
        errors.invalid(&path.field("trustBundle"), "<value omitted>", format!("entry {index} {problem}"));
    }
    change.refuse_invalid(object, &errors)
}

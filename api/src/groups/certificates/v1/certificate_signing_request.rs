//! `CertificateSigningRequest` (CSR): a request for a certificate, which is approved and then signed.
//!
//! The API server records the requester and verifies the request's signature. The subresource `approval` sets
//! `Approved` and `Denied`, and `status` sets the rest.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    time,
    validation::{Errors, Path},
    view::{View as _, certificates::v1::CertificateSigningRequest},
};

use super::{pem, signer_name};
use crate::groups::immutable;
use crate::strategy::{Kind, Part, Scope, SelectableField, Subresource, field_paths};
use crate::table::{Cell, age_column, column, name_column, or_none};

mod conditions;

const SECONDS_MIN: i64 = 600;
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";
/// All uses of a key there are, sorted.
const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

const FIELDS: [SelectableField; 1] = [SelectableField::text("spec.signerName")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "certificatesigningrequests",
    short_names: &["csr"],
    scope: Scope::Cluster,
    subresources: &[Subresource::part("approval"), Subresource::STATUS],
    parts: &[Part { name: "approval", prepare: prepare_for_approval, check: conditions::check_kept }],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        age_column(),
        column("SignerName", "The requested signer."),
        column("Requestor", "The user who made the request."),
        column("RequestedDuration", "The requested validity period."),
        column("Condition", "The approval status, and whether a certificate was issued."),
    ],
    cells,
    name_rule: names::path_segment,
    reset: &["spec", "status"],
    on_update: keep_spec,
    on_status_update: conditions::keep_decisions,
    check,
    check_status_update,
    ..Kind::BASE.for_type(&types::CERTIFICATES_V1_CERTIFICATE_SIGNING_REQUEST)
};

fn cells(request: &Object) -> Vec<Cell> {
    let spec = CertificateSigningRequest::of(request).spec();
    let duration: Cell = match spec.expiration_seconds() {
        Some(seconds) => time::human_duration(seconds).into(),
        None => or_none(""),
    };
    vec![or_none(spec.signer_name()), spec.username().into(), duration, conditions::summary(request).into()]
}

/// Makes of a write to `approval` what it may be: the conditions, and nothing else.
fn prepare_for_approval(new: &mut Object, old: &Object) {
    keep_spec(new, old);
    crate::meta::copy(new, old, "ownerReferences");
    let mut new = CertificateSigningRequest::edit(new);
    let mut status = new.status();
    let given = status.conditions().take_node();
    status.copy_from(*CertificateSigningRequest::of(old).status());
    status.conditions().copy_from(given.as_ref().into());
}

fn keep_spec(new: &mut Object, old: &Object) {
    CertificateSigningRequest::edit(new).spec().copy_from(*CertificateSigningRequest::of(old).spec());
}

fn check(request: &Object, errors: &mut Errors) {
    let spec = CertificateSigningRequest::of(request).spec();
    let path = Path::SPEC;
    check_request(request, &path.field("request"), errors);
    let (list, usages) = (path.field("usages"), spec.usages());
    if usages.is_empty() {
        errors.required(&list, "");
    }
    for (path, usage) in list.items(usages) {
        errors.check_one_of(&path, usage, &USAGES);
    }
    for (index, usage) in usages.iter().enumerate() {
        if usages.iter().take(index).any(|before| before == usage) {
            errors.duplicate(&list.index(index), usage);
        }
    }
    let signer = spec.signer_name();
    if signer == LEGACY_SIGNER {
        errors.invalid(&path.field("signerName"), signer, "the legacy signerName is not allowed via this API version");
    } else {
        signer_name::check(signer, &path.field("signerName"), errors);
    }
    if let Some(seconds) = spec.expiration_seconds().filter(|seconds| *seconds < SECONDS_MIN) {
        let detail = "may not specify a duration less than 600 seconds (10 minutes)";
        errors.invalid(&path.field("expirationSeconds"), seconds, detail);
    }
    conditions::check(request, errors);
}

/// The request as PEM, from the base64 in which bytes are written.
pub fn request_pem(request: &Object) -> Option<String> {
    use base64::Engine;
    let encoded = CertificateSigningRequest::of(request).spec().request();
    let bytes = base64::engine::general_purpose::STANDARD.decode(encoded).ok()?;
    String::from_utf8(bytes).ok()
}

/// The request as DER, if there is exactly what there should be.
pub fn request_der(request: &Object) -> Option<Vec<u8>> {
    let text = request_pem(request)?;
    let block = pem::blocks(&text).into_iter().next().filter(|block| block.label == "CERTIFICATE REQUEST")?;
    block.data.filter(|der| pem::is_sequence(der))
}

fn check_request(request: &Object, path: &Path<'_>, errors: &mut Errors) {
    if request_der(request).is_none() {
        let value = immutable::shown_text(CertificateSigningRequest::of(request).spec().request());
        errors.invalid(path, value, "PEM block type must be CERTIFICATE REQUEST");
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    conditions::check(new, errors);
    conditions::check_kept(new, old, errors);
    conditions::check_decisions(new, old, errors);
    let now = CertificateSigningRequest::of(new).status().certificate();
    let before = CertificateSigningRequest::of(old).status().certificate();
    let path = Path::STATUS.field("certificate");
    if !before.is_empty() && now != before {
        errors.forbidden(&path, "updates may not modify existing certificate content");
    } else if !now.is_empty() && !is_chain(now) {
        errors.invalid(&path, "<certificate data>", "must contain at least one CERTIFICATE PEM block");
    }
}

/// Whether base64 stands for PEM of certificates and nothing else.
fn is_chain(base64: &str) -> bool {
    use base64::Engine;
    let bytes = base64::engine::general_purpose::STANDARD.decode(base64).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let blocks = pem::blocks(&text);
    !blocks.is_empty() && blocks.iter().all(pem::Block::is_certificate)
}

#[cfg(test)]
mod tests;

//! `PodCertificateRequest`: a node's request for a pod's certificate, which a signer resolves once.

use std::ops::RangeInclusive;

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{Any, View as _, certificates::v1::PodCertificateRequest},
};

use super::{pem, signer_name};
use crate::groups::conditions;
use crate::groups::immutable;
use crate::meta::{check_immutable, check_ratcheted};
use crate::strategy::{Kind, SelectableField, Subresource, field_paths};
use crate::table::{Cell, age_column, column, name_column};

const SECONDS_MIN: i64 = 3600;
const SECONDS_MAX: i64 = 91 * 86400;
const KUBERNETES_SECONDS_MAX: i64 = 86400;
const SECONDS_DEFAULT: i64 = 86400;
const REQUEST_MAX: usize = 10 * 1024;
/// What a signer can answer.
const ANSWERS: [&str; 3] = ["Denied", "Failed", "Issued"];

const FIELDS: [SelectableField; 3] = [
    SelectableField::text("spec.nodeName"),
    SelectableField::text("spec.podName"),
    SelectableField::text("spec.signerName"),
];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "podcertificaterequests",
    subresources: &[Subresource::STATUS],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("PodName", "The pod the certificate is for."),
        column("ServiceAccountName", "The pod's service account."),
        column("NodeName", "The node the pod runs on."),
        column("SignerName", "The requested signer."),
        column("State", "The signer's response."),
        age_column(),
    ],
    cells,
    defaults: |request: &mut Struct| {
        PodCertificateRequest::edit(request).spec().max_expiration_seconds().set_default(SECONDS_DEFAULT);
    },
    check_create,
    check_update: immutable::check_spec,
    check_status_update,
    ..Kind::BASE.for_type(&types::CERTIFICATES_V1_POD_CERTIFICATE_REQUEST)
};

fn answer(request: &Object) -> Option<&str> {
    let conditions = PodCertificateRequest::of(request).status().conditions().iter();
    let mut kinds = conditions.map(|condition| condition.type_()).filter(|kind| ANSWERS.contains(kind));
    kinds.next()
}

fn cells(request: &Object) -> Vec<Cell> {
    let spec = PodCertificateRequest::of(request).spec();
    vec![
        spec.pod_name().into(),
        spec.service_account_name().into(),
        spec.node_name().into(),
        spec.signer_name().into(),
        answer(request).unwrap_or("Pending").into(),
    ]
}

/// The values of `maxExpirationSeconds` that a signer may be asked for.
pub(crate) fn lifetimes(signer: &str) -> RangeInclusive<i64> {
    let max = if signer.starts_with("kubernetes.io/") { KUBERNETES_SECONDS_MAX } else { SECONDS_MAX };
    SECONDS_MIN..=max
}

/// The issued chain as DER, leaf first, unless it has a PEM block that is not a certificate.
pub fn chain(request: &Object) -> Option<Vec<Vec<u8>>> {
    let blocks = pem::blocks(PodCertificateRequest::of(request).status().certificate_chain());
    blocks.into_iter().map(|block| if block.label == "CERTIFICATE" { block.data } else { None }).collect()
}

/// The annotations that a pod passes to its signer.
pub(crate) fn check_user_annotations<'a>(annotations: impl Into<Any<'a>>, path: &Path<'_>, errors: &mut Errors) {
    for (key, _) in annotations.into().members() {
        let mut problems = names::qualified_name(&key.to_lowercase());
        problems
            .extend((!key.contains('/')).then(|| "must be a domain-prefixed key (such as \"acme.io/foo\")".to_owned()));
        errors.invalid_each(path, key, problems);
    }
}

fn check_create(request: &Object, errors: &mut Errors) {
    let spec = PodCertificateRequest::of(request).spec();
    let path = Path::SPEC;
    let signer = spec.signer_name();
    signer_name::check(signer, &path.field("signerName"), errors);
    let annotations = spec.unverified_user_annotations();
    check_user_annotations(annotations, &path.field("unverifiedUserAnnotations"), errors);
    for (field, name) in [
        ("podName", spec.pod_name()),
        ("serviceAccountName", spec.service_account_name()),
        ("nodeName", spec.node_name()),
    ] {
        errors.check(&path.field(field), name, names::dns1123_subdomain);
    }
    for (field, uid) in
        [("podUID", spec.pod_uid()), ("serviceAccountUID", spec.service_account_uid()), ("nodeUID", spec.node_uid())]
    {
        if uid.is_empty() {
            errors.required(&path.field(field), "must not be empty");
        } else if uid.len() > 128 {
            errors.too_long(&path.field(field), 128);
        }
    }
    let (seconds_path, seconds) = (path.field("maxExpirationSeconds"), spec.max_expiration_seconds());
    let max = *lifetimes(signer).end();
    match seconds {
        None => errors.required(&seconds_path, "must be set"),
        Some(seconds) if !(SECONDS_MIN..=max).contains(&seconds) => {
            errors.invalid(&seconds_path, seconds, format!("must be in the range [{SECONDS_MIN}, {max}]"));
        }
        Some(_) => {}
    }
    let request = spec.stub_pkcs10_request();
    if request.is_empty() {
        errors.required(&path.field("stubPKCS10Request"), "must not be empty");
    } else if request.len() > REQUEST_MAX.div_ceil(3) * 4 {
        errors.too_long(&path.field("stubPKCS10Request"), REQUEST_MAX);
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    let status = PodCertificateRequest::of(new).status();
    if answer(old).is_some() {
        check_immutable(status.as_node(), PodCertificateRequest::of(old).status().as_node(), &path, errors);
        return;
    }
    let conditions = status.conditions();
    let list = path.field("conditions");
    for (index, condition) in conditions.iter().enumerate() {
        let path = list.index(index);
        let (kind, status) = (condition.type_(), condition.status());
        if !ANSWERS.contains(&kind) {
            errors.not_supported(&path.field("type"), kind, &ANSWERS);
        } else if status != "True" {
            errors.not_supported(&path.field("status"), status, &["True"]);
        }
        if index > 0 {
            let detail = "There may be at most one condition with type \"Issued\", \"Denied\", or \"Failed\"";
            errors.invalid(&path.field("type"), kind, detail);
        }
    }
    check_ratcheted(new, old, conditions::check, errors);

    let issued = answer(new) == Some("Issued");
    for (field, given) in [
        ("certificateChain", status.certificate_chain()),
        ("notBefore", status.not_before().text()),
        ("beginRefreshAt", status.begin_refresh_at().text()),
        ("notAfter", status.not_after().text()),
    ] {
        if issued && given.is_empty() {
            errors.required(&path.field(field), "must be present and consistent with the issued certificate");
        } else if !issued && !given.is_empty() {
            let detail = "must not be set unless the request is issued";
            errors.forbidden(&path.field(field), detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{created, errors, row, update_errors, written};

    const WHOLE: &str = "spec: {signerName: a.b/c, podName: p, podUID: u1, serviceAccountName: s, serviceAccountUID: u2, nodeName: n1, nodeUID: u3, stubPKCS10Request: MAA=}";

    #[test]
    fn mistakes_are_told_with_their_paths() {
        assert_eq!(errors(&KIND, WHOLE), Vec::<String>::new());
        let annotated = WHOLE.replace("podName: p", "podName: p, unverifiedUserAnnotations: {plain: x}");
        assert!(errors(&KIND, &annotated)[0].contains("must be a domain-prefixed key"));
        let short = WHOLE.replace("podUID: u1", "maxExpirationSeconds: 60");
        assert_eq!(
            errors(&KIND, &short),
            [
                "spec.podUID: Required value: must not be empty",
                "spec.maxExpirationSeconds: Invalid value: 60: must be in the range [3600, 7862400]",
            ]
        );
        let told = update_errors(&KIND, WHOLE, &WHOLE.replace("podName: p", "podName: q"));
        assert!(told[0].starts_with("spec: Invalid value: {") && told[0].ends_with("field is immutable"));
    }

    #[test]
    fn a_signer_answers_once() {
        let old = created(&KIND, WHOLE);
        assert_eq!(old.body.i64_at("spec.maxExpirationSeconds"), Some(86400));
        let with = |status: &str| {
            let mut object = old.clone();
            let status = written(&KIND, &format!("status: {status}"));
            crate::strategy::copy_field(&mut object.body, &status.body, "status");
            object
        };
        let told = |new: &Object, old: &Object| -> Vec<String> {
            KIND.validate_status_update(new, old).iter().map(ToString::to_string).collect()
        };
        let rest = "status: 'True', reason: R, lastTransitionTime: '2026-01-01T00:00:00Z'";
        let denied = with(&format!("{{conditions: [{{type: Denied, {rest}}}]}}"));
        assert_eq!(told(&denied, &old), Vec::<String>::new());
        assert!(told(&old, &denied)[0].ends_with("field is immutable"));
        assert_eq!(
            told(&with(&format!("{{conditions: [{{type: Odd, {rest}}}], notAfter: '2026-01-01T00:00:00Z'}}")), &old),
            [
                "status.conditions[0].type: Unsupported value: \"Odd\": supported values: \"Denied\", \"Failed\", \"Issued\"",
                "status.notAfter: Forbidden: must not be set unless the request is issued",
            ]
        );
        assert_eq!(told(&with(&format!("{{conditions: [{{type: Issued, {rest}}}]}}")), &old).len(), 4);
        assert_eq!(row(&KIND, WHOLE), "web | p | s | n1 | a.b/c | Pending | <unknown>");
    }
}

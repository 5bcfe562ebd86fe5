//! The checks of a PodCertificateRequest that need an X.509 parser or the time.

use api::groups::certificates::v1::pod_certificate_request::chain;
use apimachinery::{
    Object,
    validation::{Errors, Path},
    view::{Any, View as _, certificates::v1::PodCertificateRequest},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use x509_parser::{
    certification_request::X509CertificationRequest,
    extensions::GeneralName,
    oid_registry::OID_NIST_EC_P521,
    prelude::{FromDer, X509Certificate},
    public_key::PublicKey,
};

const OMITTED: &str = "<value omitted>";
const CHAIN: &str = "certificateChain";
const CHAIN_MAX: usize = 100 * 1024;
const CLOCK_SKEW_SECONDS: i64 = 300;
const LIFETIME_SECONDS_MIN: i64 = 3600;
/// The least distance of `beginRefreshAt` from both ends of the lifetime.
const REFRESH_MARGIN_SECONDS: i64 = 600;

fn stub_der(request: &Object) -> Vec<u8> {
    STANDARD.decode(PodCertificateRequest::like(request).spec().stub_pkcs10_request()).unwrap_or_default()
}

/// The stub proves possession of a key of a supported type.
pub(super) fn check_stub(request: &Object) -> Errors {
    let mut errors = Errors::new();
    if let Some(problem) = stub_problem(&stub_der(request)) {
        errors.invalid(&Path::SPEC.field("stubPKCS10Request"), OMITTED, problem);
    }
    errors
}

fn stub_problem(der: &[u8]) -> Option<&'static str> {
    let Ok((_, stub)) = X509CertificationRequest::from_der(der) else { return Some("must be a valid PKCS#10 CSR") };
    let key = &stub.certification_request_info.subject_pki;
    if matches!(key.parsed(), Ok(PublicKey::RSA(rsa)) if ![3072, 4096].contains(&rsa.key_size())) {
        return Some("an RSA key must have 3072 or 4096 bits");
    }
    // ring cannot verify signatures on P-521, which pods may ask for.
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    let is_p521 = matches!(key.parsed(), Ok(PublicKey::EC(_))) && curve.is_some_and(|curve| curve == OID_NIST_EC_P521);
    let is_accepted = is_p521 || stub.verify_signature().is_ok();
    (!is_accepted).then_some("must be signed by its own key, of type Ed25519, RSA, P-256, P-384 or P-521")
}

/// An issued certificate fits the request and the times in the status. `now` is in seconds since the epoch.
pub(super) fn check_issued(request: &Object, now: i64) -> Errors {
    let mut errors = Errors::new();
    let status = Path::STATUS;
    match PodCertificateRequest::like(request).status().certificate_chain().len() {
        0 => {}
        1..=CHAIN_MAX => {
            if let Some((field, problem)) = chain_problem(request, now) {
                errors.invalid(&status.field(field), OMITTED, problem);
            }
        }
        _ => errors.too_long(&status.field(CHAIN), CHAIN_MAX),
    }
    errors
}

/// The first wrong field of the status, and its rule.
fn chain_problem(request: &Object, now: i64) -> Option<(&'static str, &'static str)> {
    let (blocks, stub) = (chain(request).unwrap_or_default(), stub_der(request));
    let parsed: Option<Vec<_>> = blocks.iter().map(|der| X509Certificate::from_der(der).ok()).collect();
    let Some([(_, leaf), ..]) = parsed.as_deref() else {
        return Some((CHAIN, "must consist of one or more PEM-encoded X.509 certificates"));
    };
    let has_key = X509CertificationRequest::from_der(&stub)
        .is_ok_and(|(_, stub)| stub.certification_request_info.subject_pki.raw == leaf.public_key().raw);
    let has_valid_names = leaf
        .subject_alternative_name()
        .is_ok_and(|names| names.is_none_or(|names| names.value.general_names.iter().all(is_well_formed)));
    let (start, end) = (leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp());
    let request = PodCertificateRequest::like(request);
    let status = request.status();
    let time = |field: Any<'_>| field.as_time().map_or(0, Timestamp::as_second);
    let lifetimes = LIFETIME_SECONDS_MIN..=request.spec().max_expiration_seconds().unwrap_or_default();
    let refresh = start + REFRESH_MARGIN_SECONDS..=end - REFRESH_MARGIN_SECONDS;
    let rules = [
        (has_key, CHAIN, "the leaf certificate must have the key of spec.stubPKCS10Request"),
        (has_valid_names, CHAIN, "the leaf certificate's DNS names and email addresses must be well-formed"),
        (time(status.not_before()) == start, "notBefore", "must equal that of the leaf certificate"),
        ((start - now).abs() < CLOCK_SKEW_SECONDS, "notBefore", "must be within 5 minutes of the API server's time"),
        (time(status.not_after()) == end, "notAfter", "must equal that of the leaf certificate"),
        (lifetimes.contains(&(end - start)), CHAIN, "the lifetime must be from 1 hour to spec.maxExpirationSeconds"),
        (
            refresh.contains(&time(status.begin_refresh_at())),
            "beginRefreshAt",
            "must be at least 10 minutes after notBefore and before notAfter",
        ),
    ];
    rules.into_iter().find_map(|(holds, field, rule)| (!holds).then_some((field, rule)))
}

fn is_well_formed(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(name) => !name.split('.').any(str::is_empty),
        GeneralName::RFC822Name(address) => {
            address.rsplit_once('@').is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty())
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    const P521_STUB: &str = "\
        MIIBQzCBpQIBADAAMIGbMBAGByqGSM49AgEGBSuBBAAjA4GGAAQB22RavZv4M8B+kKlbIwYL1yhzdf3X6D1S0THMUME6e30dSl2lcComR2ng\
        12eh4IT+RWQkExRmSlpIAWhhi74N7DsAlP0ylgPQw0aeskmZT4e/zT/OyK1sknTvk1ThDZPsoRqXew1vupPySfcGcqTzSknrDnlbZX1uRIg1\
        4JGzgv02rQSgADAKBggqhkjOPQQDBAOBjAAwgYgCQgGu4qfJvKnGY1X0jUVFMzoiXW3ZeqSfWPYyeRRKwhb826dp9VQMs9gxNMXSknE9h96H\
        HSKPi3kxyM5O6mykdd1aBAJCAVCDACnBBstvRpxZg8m0I3gJiYmtYosdDDZMZ31liTSnlbzXiEZIoPiyHXuu5WsJ7ys81P11NRhElVBI8n57\
        /woP";

    fn stub(key: &KeyPair) -> Vec<u8> {
        CertificateParams::default().serialize_request(key).unwrap().der().to_vec()
    }

    fn certificate(key: &KeyPair, name: &str) -> String {
        let mut parameters = CertificateParams::new(vec![name.to_owned()]).unwrap();
        parameters.not_before = date_time_ymd(2026, 1, 1);
        parameters.not_after = date_time_ymd(2026, 1, 2);
        parameters.self_signed(key).unwrap().pem()
    }

    #[test]
    fn a_stub_is_signed_by_its_key() {
        assert_eq!(stub_problem(&STANDARD.decode(P521_STUB).unwrap()), None);
        let mut der = stub(&KeyPair::generate().unwrap());
        assert_eq!(stub_problem(&der), None);
        *der.last_mut().unwrap() ^= 1;
        assert!(stub_problem(&der).unwrap().starts_with("must be signed"));
    }

    #[test]
    fn a_certificate_fits_its_request() {
        let (key, start) = (KeyPair::generate().unwrap(), "2026-01-01T00:00:00Z");
        let leaf = certificate(&key, "a.b");
        let now = apimachinery::time::parse(start).unwrap().as_second();
        let other = certificate(&KeyPair::generate().unwrap(), "a.b");
        let mut issued = Object::of("certificates.k8s.io/v1", "PodCertificateRequest").unwrap();
        issued.set("spec.stubPKCS10Request", STANDARD.encode(stub(&key)));
        issued.set("spec.maxExpirationSeconds", 86_400_i64);
        issued.set("status.certificateChain", format!("{leaf}{other}"));
        issued.set("status.notBefore", start);
        issued.set("status.beginRefreshAt", "2026-01-01T23:50:00Z");
        issued.set("status.notAfter", "2026-01-02T00:00:00Z");
        assert_eq!(chain_problem(&issued, now), None);
        assert_eq!(chain_problem(&issued, now + CLOCK_SKEW_SECONDS).unwrap().0, "notBefore");
        for (field, value) in [
            (CHAIN, other.as_str()),
            (CHAIN, certificate(&key, "a..b").as_str()),
            (CHAIN, format!("{leaf}{}", key.serialize_pem()).as_str()),
            ("notBefore", "2026-01-01T00:00:01Z"),
            ("notAfter", "2026-01-03T00:00:00Z"),
            ("beginRefreshAt", "2026-01-01T00:09:59Z"),
            ("beginRefreshAt", "2026-01-01T23:50:01Z"),
        ] {
            let mut wrong = issued.clone();
            wrong.set(&format!("status.{field}"), value);
            assert_eq!(chain_problem(&wrong, now).map(|problem| problem.0), Some(field), "{value}");
        }
        issued.set("spec.maxExpirationSeconds", 86_399_i64);
        assert!(chain_problem(&issued, now).unwrap().1.contains("lifetime"));
    }
}

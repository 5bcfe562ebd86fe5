//! Client certificates for users of the API, with any number of groups and a chosen lifetime.
//!
//! Each group is an organization in the subject. rcgen keeps one value for each type of attribute, so the subject is encoded here
//! and replaces the one that rcgen wrote.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData, SigningKey as _,
};
use rustls::pki_types::{PrivateSec1KeyDer, pem::PemObject as _};

use super::{Authority, EARLIEST, Pair, params, requested::Requested};

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The tag of the curve in an ECPrivateKey (RFC 5915, section 3).
const PARAMETERS: u8 = 0xa0;
/// 1.2.840.10045.2.1 and 1.2.840.10045.3.1.7.
const EC_PUBLIC_KEY: [u8; 7] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const P256: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
/// 2.5.4.3 and 2.5.4.10.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
const ORGANIZATION: [u8; 3] = [0x55, 4, 10];
/// The subject's position among the fields of a TBSCertificate (RFC 5280, section 4.1).
const SUBJECT: usize = 5;

impl Authority {
    /// Signs a client certificate (PEM) for the key of a signing request. It begins with the CA, as kubeadm's do: a user's revocation
    /// goes by that date, and would miss a certificate from a clock that was ahead.
    pub fn sign_user(&self, request: &str, name: &str, groups: &[String], lifetime: Duration) -> Result<String> {
        let key = Requested::read(request.as_bytes())?.key;
        let mut params = params(Vec::new(), lifetime)?;
        params.not_before = SystemTime::from(EARLIEST).into();
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        self.sign_with_subject(&params, &key, &subject(name, groups))
    }

    /// A certificate (PEM) with this subject (DER).
    pub(super) fn sign_with_subject(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
        subject: &[u8],
    ) -> Result<String> {
        let draft = params.signed_by(key, &self.issuer)?;
        let malformed = "the new certificate is malformed";
        let parts = children(draft.der()).filter(|parts| parts.len() == 3).context(malformed)?;
        let mut fields = children(parts[0]).context(malformed)?;
        *fields.get_mut(SUBJECT).context(malformed)? = subject;
        let signed = encode(SEQUENCE, &fields.concat());
        // A bit string begins with the number of unused bits.
        let signature = [vec![0], KeyPair::from_pem(&self.pair.key)?.sign(&signed)?].concat();
        let der = encode(SEQUENCE, &[signed, parts[1].to_vec(), encode(BIT_STRING, &signature)].concat());
        Ok(pem("CERTIFICATE", &der))
    }
}

impl Pair {
    /// A new pair with its key in SEC 1, as k3s writes it. The Java client fabric8 takes every key in PKCS#8 for an RSA key.
    pub fn for_kubeconfig(self) -> Result<Self> {
        let key = KeyPair::from_pem(&self.key)?;
        let wrapped = children(key.serialized_der()).and_then(|fields| children(fields.get(2)?)?.pop());
        let fields = wrapped.and_then(children).and_then(|fields| <[&[u8]; 3]>::try_from(fields).ok());
        let [version, private, public] = fields.context("the new key is malformed")?;
        let curve = encode(PARAMETERS, &encode(OBJECT_IDENTIFIER, &P256));
        let key = pem("EC PRIVATE KEY", &encode(SEQUENCE, &[version, private, &curve, public].concat()));
        Ok(Self { key, ..self })
    }
}

/// Reads a key of [`Pair::for_kubeconfig`], or one in PKCS#8, which is the only form that rcgen reads.
pub(super) fn read_key(pem: &str) -> Result<KeyPair, rcgen::Error> {
    let Ok(key) = PrivateSec1KeyDer::from_pem_slice(pem.as_bytes()) else { return KeyPair::from_pem(pem) };
    let algorithm = [encode(OBJECT_IDENTIFIER, &EC_PUBLIC_KEY), encode(OBJECT_IDENTIFIER, &P256)].concat();
    let fields = [encode(INTEGER, &[0]), encode(SEQUENCE, &algorithm), encode(OCTET_STRING, key.secret_sec1_der())];
    KeyPair::try_from(encode(SEQUENCE, &fields.concat()))
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

fn subject(name: &str, groups: &[String]) -> Vec<u8> {
    let attributes = groups.iter().map(|group| (ORGANIZATION, group.as_str())).chain([(COMMON_NAME, name)]);
    let encoded = attributes.flat_map(|(kind, value)| {
        let pair = [encode(OBJECT_IDENTIFIER, &kind), encode(UTF8_STRING, value.as_bytes())].concat();
        encode(SET, &encode(SEQUENCE, &pair))
    });
    encode(SEQUENCE, &encoded.collect::<Vec<u8>>())
}

/// One DER element.
fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut element = vec![tag];
    match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => element.push(short),
        _ => {
            let length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
            element.push(length.iter().fold(0x80, |count, _| count + 1));
            element.extend(length);
        }
    }
    element.extend(content);
    element
}

/// The length of the first element's header, and of its content.
fn lengths(der: &[u8]) -> Option<(usize, usize)> {
    let first = usize::from(*der.get(1)?);
    let Some(count) = first.checked_sub(0x80) else { return Some((2, first)) };
    Some((2 + count, der.get(2..2 + count)?.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte))))
}

/// The elements of a sequence, each with its header.
fn children(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut rest, mut found) = (sequence.get(lengths(sequence)?.0..)?, Vec::new());
    while !rest.is_empty() {
        let (header, content) = lengths(rest)?;
        let (element, after) = rest.split_at_checked(header + content)?;
        found.push(element);
        rest = after;
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use x509_parser::pem::parse_x509_pem;

    use super::*;
    use crate::identity;

    impl Authority {
        pub(crate) fn issue_user(&self, name: &str, groups: &[String], lifetime: Duration) -> Result<Pair> {
            let (request, key) = crate::signing_request()?;
            Ok(Pair { cert: self.sign_user(&request, name, groups, lifetime)?, key })
        }
    }

    #[test]
    fn a_key_for_a_kubeconfig_is_in_sec1_and_names_its_curve() {
        let (authority, leaf) = (Authority::generate("ca").unwrap(), identity::administrator());
        let user = authority.issue_user("alice", &[], Duration::from_secs(3600)).unwrap();
        for pair in [user, authority.issue(&leaf).unwrap()] {
            assert!(pair.key.starts_with("-----BEGIN PRIVATE KEY-----\n"));
            let pair = pair.for_kubeconfig().unwrap();
            // All that `openssl ec` and Go write before and after the 32 secret bytes, up to the public key.
            let key = PrivateSec1KeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
            assert_eq!(&key.secret_sec1_der()[..7], b"\x30\x77\x02\x01\x01\x04\x20");
            assert_eq!(STANDARD.encode(&key.secret_sec1_der()[39..57]), "oAoGCCqGSM49AwEHoUQDQgAE");
            authority.renew(&leaf, &pair).unwrap().validity(authority.cert()).unwrap();
            pair.signing_request().unwrap();
        }
    }

    #[test]
    fn a_revocation_of_any_date_covers_a_certificate() {
        let pair = Authority::generate("ca").unwrap().issue_user("alice", &[], Duration::from_secs(3600)).unwrap();
        let certificate = crate::certificates::certificate(&pair.cert).unwrap();
        let mut record = kontiki_api::revocation::Record::default();
        record.revoked_at = Some(EARLIEST.as_second());
        assert!(certificate.refusal(|row| (row == certificate.rows()[1]).then(|| record.encode())).is_some());
    }

    #[test]
    fn a_certificate_has_every_group_and_its_lifetime() {
        let authority = Authority::generate("ca").unwrap();
        for groups in [vec![], vec!["dev".to_owned()], vec!["a".to_owned(), "é".repeat(100), "c".repeat(256)]] {
            let pair = authority.issue_user("alice", &groups, Duration::from_secs(3600)).unwrap();
            let left = pair.validity(authority.cert()).unwrap().until.duration_since(apimachinery::clock::now());
            assert!((3000..=3600).contains(&left.as_secs()), "{left}");
            let (_, pem) = parse_x509_pem(pair.cert.as_bytes()).unwrap();
            let certificate = pem.parse_x509().unwrap();
            let found: Vec<_> = certificate.subject().iter_organization().map(|it| it.as_str().unwrap()).collect();
            assert_eq!(found, groups);
            assert_eq!(crate::certificates::certificate(&pair.cert).unwrap().name, "alice");
        }
    }
}

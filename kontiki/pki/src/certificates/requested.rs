//! Certificates with the subject, key and names that a signing request asks for.

use std::{net::IpAddr, time::SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use kontiki_api::revocation::key_id;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, SanType, SubjectPublicKeyInfo};
use x509_parser::{
    certification_request::X509CertificationRequest,
    extensions::{GeneralName, ParsedExtension},
    pem::Pem,
    prelude::FromDer as _,
    x509::AttributeTypeAndValue,
};

use super::{Authority, Validity, signed};
use crate::random::random_id;

/// A PKCS #10 request whose signature is valid.
pub struct Requested {
    /// The subject's common name.
    pub common_name: String,
    /// The subject's organizations.
    pub organizations: Vec<String>,
    /// The DNS names among the subject alternative names.
    pub dns_names: Vec<String>,
    /// The IP addresses among them.
    pub addresses: Vec<IpAddr>,
    /// The email addresses among them.
    pub emails: Vec<String>,
    /// The URIs among them.
    pub uris: Vec<String>,
    /// The ID of the public key.
    pub key_id: String,
    subject: Vec<u8>,
    pub(super) key: SubjectPublicKeyInfo,
}

impl Requested {
    /// Refuses a subject that other programs might read as another user or group.
    pub fn read(pem: &[u8]) -> Result<Self> {
        let block = Pem::iter_from_buffer(pem).map_while(Result::ok).find(|block| block.label == "CERTIFICATE REQUEST");
        let block = block.context("the request is not PEM")?;
        let (_, parsed) =
            X509CertificationRequest::from_der(&block.contents).ok().context("the request is malformed")?;
        parsed.verify_signature().ok().context("the request's signature does not match its key")?;
        let info = &parsed.certification_request_info;
        let common_names = texts(info.subject.iter_common_name())?;
        ensure!(common_names.len() <= 1, "the subject has more than one common name");
        let mut request = Self {
            common_name: common_names.concat(),
            organizations: texts(info.subject.iter_organization())?,
            dns_names: Vec::new(),
            addresses: Vec::new(),
            emails: Vec::new(),
            uris: Vec::new(),
            key_id: key_id(&info.subject_pki.subject_public_key.data),
            subject: info.subject.as_raw().to_vec(),
            key: SubjectPublicKeyInfo::from_der(info.subject_pki.raw)
                .context("use an RSA, ECDSA P-256, ECDSA P-384 or Ed25519 key")?,
        };
        for extension in parsed.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(names) = extension {
                names.general_names.iter().try_for_each(|name| request.add_name(name))?;
            }
        }
        Ok(request)
    }

    fn add_name(&mut self, name: &GeneralName<'_>) -> Result<()> {
        match name {
            GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text)
                if !text.bytes().all(|byte| byte.is_ascii_graphic()) =>
            {
                bail!("the subjectAltName {text:?} has spaces or characters outside ASCII")
            }
            GeneralName::DNSName(text) => self.dns_names.push((*text).to_owned()),
            GeneralName::RFC822Name(text) => self.emails.push((*text).to_owned()),
            GeneralName::URI(text) => self.uris.push((*text).to_owned()),
            other => {
                let address = signed::address(other);
                self.addresses
                    .push(address.context("a subjectAltName is no DNS name, IP address, email address or URI")?);
            }
        }
        Ok(())
    }
}

fn texts<'a, 'b: 'a>(attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'b>>) -> Result<Vec<String>> {
    let texts: Option<Vec<String>> = attributes.map(|value| value.as_str().ok().map(str::to_owned)).collect();
    texts.context("the common name and the organizations must be UTF8Strings or PrintableStrings")
}

impl Authority {
    /// `usages` are those of a CertificateSigningRequest. No other extension of the request is copied.
    pub fn sign_requested(&self, request: &Requested, usages: &[&str], validity: Validity) -> Result<String> {
        let mut params = CertificateParams::default();
        params.serial_number = Some(random_id()?.into());
        params.not_before = SystemTime::from(validity.from).into();
        params.not_after = SystemTime::from(validity.until).into();
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        for usage in usages {
            match *usage {
                "digital signature" => params.key_usages.push(KeyUsagePurpose::DigitalSignature),
                "key encipherment" => params.key_usages.push(KeyUsagePurpose::KeyEncipherment),
                "client auth" => params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth),
                "server auth" => params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth),
                other => bail!("no signer grants the usage {other:?}"),
            }
        }
        let names = &mut params.subject_alt_names;
        for name in &request.dns_names {
            names.push(SanType::DnsName(name.as_str().try_into()?));
        }
        for email in &request.emails {
            names.push(SanType::Rfc822Name(email.as_str().try_into()?));
        }
        names.extend(request.addresses.iter().copied().map(SanType::IpAddress));
        for uri in &request.uris {
            names.push(SanType::URI(uri.as_str().try_into()?));
        }
        self.sign_with_subject(&params, &request.key, &request.subject)
    }
}

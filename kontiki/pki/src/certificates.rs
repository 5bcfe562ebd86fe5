//! The PKI: three CAs and the certificates that they issue.
//!
//! The `store` CA signs masters (as Raft peers and etcd servers) and etcd clients. The `cluster` CA signs the API
//! server, nodes and users. The `front-proxy` CA signs aggregation front ends. The CAs do not trust each other, so a
//! node or API user has no access to the store's ports.
//!
//! A master's identity on the store's ports is the URI `kontiki://<cluster id>/member/<member id>`, with both IDs as 16
//! hex digits. It does not depend on the address.

use std::{
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use kontiki_api::revocation::{self, Certificate};
use kontiki_host::files::{self, PathContext as _};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};

use crate::random::random_id;

pub(crate) mod requested;
mod signed;
mod user;

pub use signed::{Signed, Validity, authority_ends};

/// How long an authority is valid.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * 24 * 3600);
/// How long a leaf certificate is valid.
const LEAF_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// Certificates are valid from this long before they were made: the clock of the one that signs may be ahead by an hour, and that
/// of the one that checks behind by as much.
const CLOCK_SKEW: Duration = Duration::from_secs(2 * 3600);
/// 2025-01-01. A clock that says less has not been set, and no certificate begins earlier. Those of CAs and nodes all begin here,
/// because nothing could replace them if they began in the future.
pub const EARLIEST: Timestamp = Timestamp::constant(1_735_689_600, 0);

/// A certificate and its key, PEM.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Pair {
    /// The certificate, PEM.
    pub cert: String,
    /// The private key, PKCS#8 PEM unless [`Self::for_kubeconfig`] has converted it.
    pub key: String,
}

impl Pair {
    /// Writes `<stem>.crt` and `<stem>.key` (0600) into `dir`, durably.
    pub fn save(&self, dir: &Path, stem: &str) -> Result<()> {
        files::write_durably(&dir.join(format!("{stem}.crt")), self.cert.as_bytes(), 0o644)?;
        files::write_durably(&dir.join(format!("{stem}.key")), self.key.as_bytes(), 0o600)
    }

    /// Reads what [`Pair::save`] wrote.
    pub fn load(dir: &Path, stem: &str) -> Result<Self> {
        let read = |ending: &str| {
            let path = dir.join(format!("{stem}.{ending}"));
            std::fs::read_to_string(&path).cannot("read", &path)
        };
        Ok(Self { cert: read("crt")?, key: read("key")? })
    }

    /// How long it is good.
    ///
    /// # Errors
    /// Where this authority did not sign it, or not for this key.
    pub fn validity(&self, authority: &str) -> Result<Validity> {
        let signed = Signed::read(&self.cert, authority)?;
        ensure!(user::read_key(&self.key)?.der_bytes() == signed.key, "the certificate and the key do not match");
        Ok(signed.validity)
    }

    /// Asks for another certificate for the same key.
    pub fn signing_request(&self) -> Result<String> {
        request_for(&self.key)
    }
}

/// Who a leaf certificate is for, and what it may be used for.
#[derive(Clone, Debug, Default)]
pub struct Leaf {
    /// Subject common name: the user name in the Kubernetes API.
    pub common_name: String,
    /// Subject organizations: the groups in the Kubernetes API.
    pub organizations: Vec<String>,
    /// DNS names of a server.
    pub dns_names: Vec<String>,
    /// Addresses of a server.
    pub addresses: Vec<IpAddr>,
    /// URIs that name the holder (see the module's text).
    pub uris: Vec<String>,
    /// May authenticate a server.
    pub server: bool,
    /// May authenticate a client.
    pub client: bool,
    /// When the certificate is good whose place this one takes: so is this one, and nobody notices the change whose clock is
    /// wrong.
    pub former: Option<Validity>,
    /// Good as long as an authority: for a place where nobody renews it.
    pub lasting: bool,
}

/// Every key is ECDSA P-256, which is not rcgen's default. Tokens are signed with ES256, and [`user::read_key`] assumes that curve.
pub(crate) fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// A certificate authority with its key.
pub struct Authority {
    pair: Pair,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new authority.
    pub fn generate(common_name: &str) -> Result<Self> {
        Self::certify(common_name, generate_key()?)
    }

    /// The same authority for another ten years: whoever knows either certificate trusts what was signed under the other.
    pub fn renewed(&self) -> Result<Self> {
        let Signed { common_name, .. } = Signed::read(self.cert(), self.cert())?;
        Self::certify(&common_name, KeyPair::from_pem(&self.pair.key)?)
    }

    fn certify(common_name: &str, key: KeyPair) -> Result<Self> {
        let mut params = params(Vec::new(), AUTHORITY_LIFETIME)?;
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages =
            vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
        params.not_before = SystemTime::from(EARLIEST).into();
        let cert = params.self_signed(&key)?.pem();
        Self::from_pair(Pair { cert, key: key.serialize_pem() })
    }

    /// An authority read back. Its certificate is copied by hand after a renewal, so it may be another's.
    pub fn from_pair(pair: Pair) -> Result<Self> {
        let key = KeyPair::from_pem(&pair.key).context("the CA key is not a PEM private key")?;
        let issuer = Issuer::from_ca_cert_pem(&pair.cert, key).context("the CA certificate is not PEM")?;
        pair.validity(&pair.cert).context("the CA certificate does not match the CA key")?;
        Ok(Self { pair, issuer })
    }

    /// Certificate and key.
    pub fn pair(&self) -> &Pair {
        &self.pair
    }

    /// The certificate, PEM.
    pub fn cert(&self) -> &str {
        &self.pair.cert
    }

    /// Makes a key and signs a certificate for it.
    pub fn issue(&self, leaf: &Leaf) -> Result<Pair> {
        let key = generate_key()?;
        Ok(Pair { cert: self.sign(leaf, &key)?, key: key.serialize_pem() })
    }

    /// Signs for the key that is there: whoever reads both files at any moment finds a pair.
    pub fn renew(&self, leaf: &Leaf, former: &Pair) -> Result<Pair> {
        let leaf = Leaf { former: Some(former.validity(self.cert())?), ..leaf.clone() };
        Ok(Pair { cert: self.sign(&leaf, &user::read_key(&former.key)?)?, key: former.key.clone() })
    }

    /// Signs the public key of a certificate signing request. Of the request only the key counts: names and uses are
    /// `leaf`'s, as the caller decided them.
    pub fn sign_request(&self, leaf: &Leaf, request_pem: &str) -> Result<String> {
        let request = CertificateSigningRequestParams::from_pem(request_pem).context("not a PEM signing request")?;
        self.sign(leaf, &request.public_key)
    }

    fn sign(&self, leaf: &Leaf, key: &impl PublicKeyData) -> Result<String> {
        let lifetime = if leaf.lasting { AUTHORITY_LIFETIME } else { LEAF_LIFETIME };
        let mut params = params(leaf.dns_names.clone(), lifetime)?;
        params.distinguished_name.push(DnType::CommonName, leaf.common_name.as_str());
        for organization in &leaf.organizations {
            params.distinguished_name.push(DnType::OrganizationName, organization.as_str());
        }
        params.subject_alt_names.extend(leaf.addresses.iter().copied().map(SanType::IpAddress));
        for uri in &leaf.uris {
            params.subject_alt_names.push(SanType::URI(uri.as_str().try_into()?));
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if leaf.server {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        if leaf.client {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        params.use_authority_key_identifier_extension = true;
        if let Some(former) = leaf.former {
            params.not_before = params.not_before.min(SystemTime::from(former.from.max(EARLIEST)).into());
            params.not_after = params.not_after.max(SystemTime::from(former.until).into());
        }
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// What every certificate begins with.
fn params(dns_names: Vec<String>, lifetime: Duration) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(dns_names)?;
    // Otherwise it follows from the key, which stays when a certificate is renewed; browsers refuse a second one with its number.
    params.serial_number = Some(random_id()?.into());
    let (from, until) = period(apimachinery::clock::system_time(), lifetime);
    (params.not_before, params.not_after) = (from.into(), until.into());
    Ok(params)
}

fn period(now: SystemTime, lifetime: Duration) -> (SystemTime, SystemTime) {
    let now = now.max(SystemTime::from(EARLIEST) + CLOCK_SKEW);
    (now - CLOCK_SKEW, now + lifetime)
}

/// A new key and a signing request for it, both PEM: what a joining node sends.
pub fn signing_request() -> Result<(String, String)> {
    let key = generate_key()?;
    Ok((request(&key)?, key.serialize_pem()))
}

/// A signing request for a key (PEM).
pub fn request_for(key: &str) -> Result<String> {
    request(&user::read_key(key)?)
}

/// The ID of the key that a signing request is for and is signed with.
pub fn requested_key(request_pem: &str) -> Result<String> {
    let request = CertificateSigningRequestParams::from_pem(request_pem).context("not a PEM signing request")?;
    Ok(revocation::key_id(request.public_key.der_bytes()))
}

/// The first certificate of a PEM text, unverified.
pub fn certificate(pem: &str) -> Result<Certificate> {
    Certificate::all_in(pem).into_iter().next().context("the certificate is not PEM")
}

/// Splits a PEM text after each END line.
pub fn pem_blocks(text: &str) -> Vec<String> {
    let (mut blocks, mut block) = (Vec::new(), String::new());
    for line in text.lines() {
        block.push_str(line);
        block.push('\n');
        if line.starts_with("-----END ") {
            blocks.push(std::mem::take(&mut block));
        }
    }
    blocks
}

fn request(key: &KeyPair) -> Result<String> {
    Ok(CertificateParams::new(Vec::new())?.serialize_request(key)?.pem()?)
}

/// The URI that names a master on the store's ports.
pub fn member_uri(cluster_id: u64, member_id: u64) -> String {
    format!("kontiki://{cluster_id:016x}/member/{member_id:016x}")
}

/// The URI that tells the members of a former cluster that this one took its place: they stop where they meet it.
pub fn successor_uri(former_id: u64, cluster_id: u64) -> String {
    format!("kontiki://{former_id:016x}/succeeded-by/{cluster_id:016x}")
}

/// The three CAs of a cluster.
pub struct Authorities {
    /// Signs masters and etcd clients.
    pub store: Authority,
    /// Signs the API server, nodes and users.
    pub cluster: Authority,
    /// Signs aggregation front ends.
    pub front_proxy: Authority,
}

/// The CAs' certificates and keys, as they travel to a joining master and lie on a master's disk.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub struct AuthorityPairs {
    /// See [`Authorities::store`].
    pub store: Pair,
    /// See [`Authorities::cluster`].
    pub cluster: Pair,
    /// See [`Authorities::front_proxy`].
    pub front_proxy: Pair,
}

impl AuthorityPairs {
    pub(crate) fn save(&self, dir: &Path) -> Result<()> {
        self.store.save(dir, "store-ca")?;
        self.cluster.save(dir, "cluster-ca")?;
        self.front_proxy.save(dir, "front-proxy-ca")
    }
}

impl Authorities {
    /// Three new CAs.
    pub fn generate(cluster_id: u64) -> Result<Self> {
        Ok(Self {
            store: Authority::generate(&format!("kontiki-store-{cluster_id:016x}"))?,
            cluster: Authority::generate(&format!("kontiki-cluster-{cluster_id:016x}"))?,
            front_proxy: Authority::generate(&format!("kontiki-front-proxy-{cluster_id:016x}"))?,
        })
    }

    /// The same ones, for another ten years.
    pub fn renewed(&self) -> Result<Self> {
        let Self { store, cluster, front_proxy } = self;
        Ok(Self { store: store.renewed()?, cluster: cluster.renewed()?, front_proxy: front_proxy.renewed()? })
    }

    /// As they travel.
    pub fn pairs(&self) -> AuthorityPairs {
        AuthorityPairs {
            store: self.store.pair().clone(),
            cluster: self.cluster.pair().clone(),
            front_proxy: self.front_proxy.pair().clone(),
        }
    }

    /// Received or read back.
    pub fn from_pairs(pairs: AuthorityPairs) -> Result<Self> {
        Ok(Self {
            store: Authority::from_pair(pairs.store).context("store-ca")?,
            cluster: Authority::from_pair(pairs.cluster).context("cluster-ca")?,
            front_proxy: Authority::from_pair(pairs.front_proxy).context("front-proxy-ca")?,
        })
    }

    /// Writes them below `dir`, durably.
    pub fn save(&self, dir: &Path) -> Result<()> {
        self.pairs().save(dir)
    }

    /// Reads what [`Authorities::save`] wrote. A successor's certificate that follows a CA's own during a rotation is left out.
    pub fn load(dir: &Path) -> Result<Self> {
        let load = |stem| {
            let Pair { cert, key } = Pair::load(dir, stem)?;
            anyhow::Ok(Pair { cert: pem_blocks(&cert).into_iter().next().unwrap_or(cert), key })
        };
        Self::from_pairs(AuthorityPairs {
            store: load("store-ca")?,
            cluster: load("cluster-ca")?,
            front_proxy: load("front-proxy-ca")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject_and_uri(pem: &str) -> (String, Vec<String>) {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
        let cert = pem.parse_x509().unwrap();
        let uris = cert.subject_alternative_name().unwrap().map_or_else(Vec::new, |names| {
            let uri = |n: &x509_parser::extensions::GeneralName<'_>| match n {
                x509_parser::extensions::GeneralName::URI(uri) => Some((*uri).to_owned()),
                _ => None,
            };
            names.value.general_names.iter().filter_map(uri).collect()
        });
        (cert.subject().to_string(), uris)
    }

    fn serial_number(pem: &str) -> String {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
        pem.parse_x509().unwrap().raw_serial_as_string()
    }

    #[test]
    fn a_signing_request_gets_the_names_that_the_signer_decided() {
        let authority = Authority::generate("test").unwrap();
        let (request, _) = signing_request().unwrap();
        let leaf = Leaf {
            common_name: "system:node:w1".into(),
            organizations: vec!["system:nodes".into()],
            client: true,
            ..Leaf::default()
        };
        let cert = authority.sign_request(&leaf, &request).unwrap();
        assert_eq!(subject_and_uri(&cert).0, "CN=system:node:w1, O=system:nodes");
    }

    #[test]
    fn certificates_are_good_where_a_clock_is_behind() {
        let authority = Authority::generate("test").unwrap();
        let leaf = authority.issue(&Leaf::default()).unwrap();
        let age = apimachinery::clock::now().duration_since(leaf.validity(authority.cert()).unwrap().from);
        assert_eq!(age.as_hours(), 2);
        assert_eq!(authority.pair().validity(authority.cert()).unwrap().from, EARLIEST);
    }

    #[test]
    fn every_new_key_is_on_the_curve_that_all_releases_read() {
        let authority = Authority::generate("test").unwrap();
        let user = authority.issue_user("user", &[], LEAF_LIFETIME).unwrap();
        for key in [&authority.pair.key, &user.key, &crate::identity::service_account_key().unwrap()] {
            assert_eq!(user::read_key(key).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn a_certificate_from_1969_is_neither_issued_nor_kept() {
        assert_eq!(period(SystemTime::UNIX_EPOCH, LEAF_LIFETIME).0, SystemTime::from(EARLIEST));

        // As 0.3.0 has renewed it after a boot in 1970.
        let (authority, key) = (Authority::generate("test").unwrap(), KeyPair::generate().unwrap());
        let mut params = params(Vec::new(), LEAF_LIFETIME).unwrap();
        params.not_before = (SystemTime::UNIX_EPOCH - CLOCK_SKEW).into();
        let damaged = Pair { cert: params.signed_by(&key, &authority.issuer).unwrap().pem(), key: key.serialize_pem() };
        let is_due = |pair: &Pair| pair.validity(authority.cert()).unwrap().is_due(apimachinery::clock::now());
        assert!(is_due(&damaged));
        assert!(!is_due(&authority.renew(&Leaf::default(), &damaged).unwrap()));
    }

    #[test]
    fn a_renewed_certificate_fits_the_same_key_and_begins_when_the_former_did() {
        let authority = Authority::generate("test").unwrap();
        let now = apimachinery::clock::now();
        let days = |days: i64| jiff::SignedDuration::from_hours(24 * days);
        let old = Validity { from: now - days(300), until: now + days(65) };
        let leaf = Leaf { common_name: "m1".into(), addresses: vec![[10, 0, 0, 1].into()], ..Leaf::default() };
        let former = authority.issue(&Leaf { former: Some(old), ..leaf.clone() }).unwrap();
        let renewed = authority.renew(&leaf, &former).unwrap();
        assert_eq!(renewed.key, former.key);
        assert_ne!(serial_number(&renewed.cert), serial_number(&former.cert));
        let validity = renewed.validity(authority.cert()).unwrap();
        assert_eq!(validity.from.as_second(), old.from.as_second());
        assert!(!validity.is_due(now) && validity.until > old.until);
        let signed = Signed::read(&renewed.cert, authority.cert()).unwrap();
        assert_eq!((signed.common_name, signed.addresses), (leaf.common_name.clone(), leaf.addresses.clone()));

        let other = authority.issue(&leaf).unwrap();
        assert!(Pair { key: other.key, ..renewed.clone() }.validity(authority.cert()).is_err(), "another's key");
        assert!(renewed.validity(Authority::generate("test").unwrap().cert()).is_err(), "another authority");
    }

    #[test]
    fn a_renewed_authority_and_the_former_one_trust_the_same() {
        let former = Authority::generate("test").unwrap();
        let renewed = former.renewed().unwrap();
        assert_ne!(serial_number(renewed.cert()), serial_number(former.cert()));
        assert_eq!(subject_and_uri(renewed.cert()), subject_and_uri(former.cert()));
        for (signer, other) in [(&former, &renewed), (&renewed, &former)] {
            let leaf = signer.issue(&Leaf { common_name: "m1".into(), ..Leaf::default() }).unwrap();
            leaf.validity(other.cert()).unwrap();
        }
        let mixed = Pair { cert: Authority::generate("test").unwrap().cert().to_owned(), ..former.pair().clone() };
        assert!(Authority::from_pair(mixed).is_err());
    }

    #[test]
    fn authorities_survive_a_round_trip_through_files() {
        let dir = tempfile::tempdir().unwrap();
        let made = Authorities::generate(7).unwrap();
        made.save(dir.path()).unwrap();
        let read = Authorities::load(dir.path()).unwrap();
        let leaf = Leaf { common_name: "m1".into(), uris: vec![member_uri(7, 9)], server: true, ..Leaf::default() };
        let pair = read.store.issue(&leaf).unwrap();
        let uri = "kontiki://0000000000000007/member/0000000000000009".to_owned();
        assert_eq!(subject_and_uri(&pair.cert).1, vec![uri]);
        assert_eq!(read.cluster.cert(), made.cluster.cert());
    }
}

//! Parses a certificate's subject and validity period.

use std::net::IpAddr;

use anyhow::{Context as _, Result};
use jiff::{SignedDuration, Timestamp};
use kontiki_api::revocation::key_id;
use x509_parser::{
    extensions::GeneralName,
    pem::{Pem, parse_x509_pem},
};

use super::LEAF_LIFETIME;

/// A certificate that is good for no longer than this is signed again: at two thirds of its lifetime.
const RESERVE: SignedDuration = SignedDuration::from_secs((LEAF_LIFETIME.as_secs() / 3).cast_signed());

/// CAs sign for years, and who keeps copies of their certificates needs time.
const AUTHORITY_RESERVE: SignedDuration = SignedDuration::from_hours(2 * 365 * 24);

/// What to tell whoever looks after a cluster, from two years before its CAs end.
pub fn authority_ends(authority: &str, now: Timestamp) -> Option<String> {
    let until = Signed::read(authority, authority).ok()?.validity.until;
    let advice = "renew them with `kontiki renew-authorities` on a master";
    (until.duration_since(now) < AUTHORITY_RESERVE)
        .then(|| format!("The cluster's CA certificates expire on {}: {advice}.", until.strftime("%Y-%m-%d")))
}

/// From when until when something is good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Its first moment.
    pub from: Timestamp,
    /// Its end.
    pub until: Timestamp,
}

impl Validity {
    /// Without beginning and end.
    pub const ALWAYS: Self = Self { from: Timestamp::MIN, until: Timestamp::MAX };

    /// At no time.
    pub const NEVER: Self = Self { from: Timestamp::MAX, until: Timestamp::MIN };

    /// When both are good.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { from: self.from.max(other.from), until: self.until.min(other.until) }
    }

    /// What to tell the operator of a machine whose clock says a time before the beginning.
    pub fn clock_warning(self, now: Timestamp) -> Option<String> {
        (now < self.from && self != Self::NEVER).then(|| {
            format!(
                "this machine's clock says {now:.0}, but its certificates are not valid before {}: set the clock, for example \
                 with `timedatectl set-ntp true`",
                self.from
            )
        })
    }

    /// Whether to sign it again: it ends before long, or a wrong clock has made it begin in the future or before 1970.
    pub fn is_due(self, now: Timestamp) -> bool {
        now < self.from || self.begins_before_1970() || self.until.duration_since(now) <= RESERVE
    }

    /// Our TLS library refuses such a certificate at any time. Release 0.3.0 has issued them while a clock was not set.
    pub fn begins_before_1970(self) -> bool {
        self.from < Timestamp::UNIX_EPOCH && self != Self::ALWAYS
    }
}

/// What a certificate says that a known authority signed.
#[derive(Debug)]
pub struct Signed {
    /// Subject common name.
    pub common_name: String,
    /// Addresses of a server.
    pub addresses: Vec<IpAddr>,
    /// How long it is good.
    pub validity: Validity,
    /// It can authenticate a client, and is neither a CA nor a store member.
    pub is_client: bool,
    /// The URIs among its subject alternative names.
    pub uris: Vec<String>,
    /// The DNS names among them.
    pub dns_names: Vec<String>,
    /// The key ID of the CA that signed it.
    pub issuer: String,
    /// The public key, as in the certificate.
    pub(crate) key: Vec<u8>,
}

impl Signed {
    /// Reads a certificate. `authority` may hold several CAs.
    ///
    /// # Errors
    /// Where it is damaged, or another authority's. Whether it is good now is not asked.
    pub fn read(certificate: &str, authority: &str) -> Result<Self> {
        let certificate = pem(certificate)?;
        let certificate = certificate.parse_x509()?;
        let issuer = Pem::iter_from_buffer(authority.as_bytes()).map_while(Result::ok).find_map(|authority| {
            let authority = authority.parse_x509().ok()?;
            certificate.verify_signature(Some(authority.public_key())).ok()?;
            Some(key_id(&authority.public_key().subject_public_key.data))
        });
        let issuer = issuer.context("it is not issued by this CA")?;
        let moment = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp());
        let validity = certificate.validity();
        let names = certificate.subject_alternative_name()?;
        let names = names.map_or_default(|names| names.value.general_names.as_slice());
        let uri =
            |name: &GeneralName<'_>| if let GeneralName::URI(uri) = name { Some((*uri).to_owned()) } else { None };
        let uris: Vec<String> = names.iter().filter_map(uri).collect();
        let may_be_client = certificate.extended_key_usage()?.is_none_or(|usage| usage.value.client_auth);
        Ok(Self {
            is_client: may_be_client && !certificate.is_ca() && !uris.iter().any(|uri| uri.contains("/member/")),
            uris,
            dns_names: names.iter().filter_map(dns_name).collect(),
            issuer,
            common_name: certificate
                .subject()
                .iter_common_name()
                .find_map(|name| name.as_str().ok())
                .unwrap_or_default()
                .to_owned(),
            addresses: names.iter().filter_map(address).collect(),
            validity: Validity { from: moment(validity.not_before)?, until: moment(validity.not_after)? },
            key: certificate.public_key().subject_public_key.data.to_vec(),
        })
    }

    /// The ID of its public key.
    pub fn key_id(&self) -> String {
        key_id(&self.key)
    }
}

fn pem(text: &str) -> Result<Pem> {
    let (_, pem) = parse_x509_pem(text.as_bytes()).context("the certificate is not PEM")?;
    Ok(pem)
}

fn dns_name(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None }
}

pub(super) fn address(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else { return None };
    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::Authority;

    #[test]
    fn the_end_of_an_authority_is_told_two_years_before() {
        let authority = Authority::generate("test").unwrap();
        let now = apimachinery::clock::now();
        let after = |years: i64| authority_ends(authority.cert(), now + SignedDuration::from_hours(years * 365 * 24));
        assert_eq!([after(0), after(7)], [None, None]);
        assert!(after(9).unwrap().contains("kontiki renew-authorities"));
    }

    #[test]
    fn a_certificate_is_due_at_two_thirds_of_its_lifetime_and_before_it_begins() {
        let day = |day: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * day);
        let year = Validity { from: day(1000), until: day(1365) };
        for (at, expect) in [(999, true), (1000, false), (1243, false), (1244, true), (1364, true), (2000, true)] {
            assert_eq!(year.is_due(day(at)), expect, "on day {at}");
        }
        let later = Validity { from: day(1100), until: day(1465) };
        assert_eq!(year.and(later), Validity { from: day(1100), until: day(1365) });
        assert_eq!(Validity::ALWAYS.and(year), year);
    }
}

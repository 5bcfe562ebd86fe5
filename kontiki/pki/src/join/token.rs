//! Join tokens: `kontiki1.<hash of the cluster CA>.<id>.<secret>`.
//!
//! The hash lets a joining machine authenticate the cluster, and the ID finds the token's record in the store, which
//! holds only a hash of the secret. A token has a role, an expiry time and a number of uses.

use std::{fmt, str::FromStr};

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use store::{
    View,
    etcdserverpb::{RequestOp, TxnRequest},
};
use x509_parser::{
    parse_x509_certificate,
    pem::{Pem, parse_x509_pem},
};

use super::secret::Proof;
use crate::{
    keys::Keys,
    random::random,
    records::{self, TOKENS},
};

/// Prefix and version of the format.
const PREFIX: &str = "kontiki1";
/// A wrong ID and a wrong secret get the same refusal.
const UNKNOWN: &str = "the token is not known here: create a new one with `kontiki token create`";

/// The role that a join token grants. A release that does not know a role cannot read the record, and so refuses the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// A master: receives the CA keys.
    Master,
    /// A node: receives a certificate for `system:node:<name>`.
    Node,
    /// A master that only votes: receives none of the cluster's keys.
    TieBreaker,
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl Role {
    /// The role of either kind of master.
    pub fn of_master(is_tie_breaker: bool) -> Self {
        if is_tie_breaker { Self::TieBreaker } else { Self::Master }
    }

    /// Fails unless a token of this role admits a machine that asks for the role `wanted`.
    fn admit(self, wanted: Self) -> Result<()> {
        let create = format!("create one with `kontiki token create --role {wanted}`");
        match (self, wanted) {
            _ if self == wanted => Ok(()),
            // The holder of a master's token could have all keys anyway.
            (Self::Master, Self::TieBreaker) => Ok(()),
            (Self::TieBreaker, Self::Master) => {
                bail!(
                    "the token is for a tie-breaker: add --tie-breaker. For a master with the cluster's keys, {create}"
                )
            }
            _ => bail!("the token is for a {self}, not for a {wanted}: {create}"),
        }
    }
}

/// A token as its holder has it. Its text is a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// See [`authority_hash`].
    pub(crate) authority_hash: String,
    /// Names the record.
    pub id: String,
    pub(super) secret: String,
}

/// A token as the store keeps it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// SHA-256 of the secret, base64url.
    pub(crate) secret_hash: String,
    /// What it is good for.
    pub role: Role,
    /// Unix seconds after which it is refused.
    pub expires: u64,
    /// How many more machines may join with it.
    pub uses_left: u32,
    /// Only for a token that is derived from a chosen secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

impl Token {
    /// A new token for the cluster with this authority, and its record.
    pub fn generate(authority_pem: &str, role: Role, expires: u64, uses: u32) -> Result<(Self, Record)> {
        let authority_hash = authority_hash_of_pem(authority_pem)?;
        let id = URL_SAFE_NO_PAD.encode(random::<6>()?);
        let secret = URL_SAFE_NO_PAD.encode(random::<24>()?);
        let token = Self { authority_hash, id, secret };
        let record = token.record(role, expires, uses);
        Ok((token, record))
    }

    pub(super) fn record(&self, role: Role, expires: u64, uses: u32) -> Record {
        Record { secret_hash: hash(self.secret.as_bytes()), role, expires, uses_left: uses, proof: None }
    }

    /// A new token that expires in `hours`, and the write that stores its record.
    pub fn create(keys: &Keys, role: Role, hours: u32, uses: u32) -> Result<(Self, RequestOp)> {
        Self::pinning(&keys.for_masters().cluster.cert, role, hours, uses)
    }

    /// The same for the cluster whose API servers have certificates of this CA (PEM).
    pub fn pinning(authority: &str, role: Role, hours: u32, uses: u32) -> Result<(Self, RequestOp)> {
        let (token, record) = Self::generate(authority, role, expiry(hours), uses)?;
        let put = records::put(&format!("{TOKENS}{}", token.id), serde_json::to_vec(&record)?);
        Ok((token, put))
    }

    /// Whether it names one of these CAs (PEM).
    pub fn pins_one_of(&self, bundle: &str) -> bool {
        let mut authorities = Pem::iter_from_buffer(bundle.as_bytes()).map_while(Result::ok);
        authorities.any(|it| authority_hash(&it.contents).is_ok_and(|hash| hash == self.authority_hash))
    }

    /// Checks it against its record, and returns the compare-and-swap that takes `uses` (0 or 1) from it.
    pub fn spend(&self, view: &View, role: Role, uses: u32) -> Result<TxnRequest> {
        let key = format!("{TOKENS}{}", self.id);
        let row = view.get(key.as_bytes()).context(UNKNOWN)?;
        let mut record: Record = serde_json::from_slice(&row.value).context("the token's record is damaged")?;
        let uses_left = if uses == 0 { 1 } else { record.uses_left };
        self.check(&Record { uses_left, ..record.clone() }, role, apimachinery::clock::since_epoch().as_secs())?;
        record.uses_left -= uses;
        Ok(records::txn(
            vec![records::unchanged(&key, Some(&row))],
            vec![records::put(&key, serde_json::to_vec(&record)?)],
        ))
    }

    /// Whether this token is the record's, at this time and for this role; the error is what the joining machine is told.
    pub fn check(&self, record: &Record, role: Role, now: u64) -> Result<()> {
        // Hashes are compared, so how long it takes tells nothing about the secret.
        let same = hash(self.secret.as_bytes()) == record.secret_hash;
        ensure!(same, UNKNOWN);
        record.role.admit(role)?;

        let fix = format!("join with a --token from `kontiki token create --role {role}`");
        ensure!(now < record.expires, "the token has expired: {fix}");
        ensure!(record.uses_left > 0, "the token is used up: {fix}");
        Ok(())
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}.{}.{}.{}", self.authority_hash, self.id, self.secret)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}.{}.{}.<secret>", self.authority_hash, self.id)
    }
}

impl FromStr for Token {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let [PREFIX, authority_hash, id, secret] = parts[..] else {
            bail!(
                "not a join token: the format is {PREFIX}.<hash>.<id>.<secret>, as `kontiki token create` prints it. \
                 Give a secret of your own to `kontiki install` with --secret"
            );
        };
        let well_formed =
            |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
        ensure!(
            [authority_hash, id, secret].iter().all(|p| well_formed(p)),
            "the join token is damaged: copy all of it again"
        );
        Ok(Self { authority_hash: authority_hash.into(), id: id.into(), secret: secret.into() })
    }
}

/// SHA-256 of an authority's public key (DER), base64url: it stays when the certificate is renewed.
pub(crate) fn authority_hash(certificate: &[u8]) -> Result<String> {
    let (_, certificate) = parse_x509_certificate(certificate).context("the CA certificate is corrupt")?;
    Ok(hash(certificate.public_key().raw))
}

pub(super) fn authority_hash_of_pem(certificate: &str) -> Result<String> {
    let (_, pem) = parse_x509_pem(certificate.as_bytes()).context("the CA certificate is not PEM")?;
    authority_hash(&pem.contents)
}

/// The Unix time that is `hours` from now.
pub(super) fn expiry(hours: u32) -> u64 {
    apimachinery::clock::since_epoch().as_secs() + u64::from(hours) * 3600
}

/// SHA-256, in URL-safe base64.
pub fn hash(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, bytes))
}

/// A token given as text, or as `@FILE`.
pub fn from_flag(given: &str) -> Result<Token> {
    flag_text(given)?.parse()
}

/// A flag's value, or the text of the file that `@FILE` names.
pub(super) fn flag_text(given: &str) -> Result<String> {
    match given.strip_prefix('@') {
        Some(path) => {
            let text = std::fs::File::open(path).and_then(|file| apimachinery::text::read(file, 1));
            text.with_context(|| format!("cannot read the token file {path}"))
        }
        None => Ok(given.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::Authority;

    #[test]
    fn a_token_is_good_for_its_role_its_time_and_its_uses() {
        let authority = Authority::generate("test").unwrap();
        let (token, mut record) = Token::generate(authority.cert(), Role::Node, 100, 1).unwrap();
        let read: Token = token.to_string().parse().unwrap();
        assert_eq!(read, token);
        assert!(read.check(&record, Role::Node, 99).is_ok());
        assert!(read.check(&record, Role::Master, 99).is_err());
        assert!(read.check(&record, Role::Node, 100).is_err());
        let (other, _) = Token::generate(authority.cert(), Role::Node, 100, 1).unwrap();
        assert!(other.check(&record, Role::Node, 99).is_err());
        record.uses_left = 0;
        assert!(read.check(&record, Role::Node, 99).is_err());
    }

    #[test]
    fn a_tie_breakers_token_admits_nothing_else() {
        let refusal = |wanted| Role::TieBreaker.admit(wanted).unwrap_err().to_string();
        assert!(refusal(Role::Master).contains("add --tie-breaker"));
        assert!(refusal(Role::Node).contains("--role node"));

        let admits_tie_breaker = |role: Role| role.admit(Role::TieBreaker).is_ok();
        assert_eq!([Role::TieBreaker, Role::Master, Role::Node].map(admits_tie_breaker), [true, true, false]);
    }

    #[test]
    fn format_35_has_a_role_that_0_5_0_cannot_take_for_another() {
        #[derive(Deserialize)]
        #[serde(rename_all = "lowercase")]
        enum ReleasedRole {
            Master,
            Node,
        }

        let stored = include_str!("../../../../testing/fixtures/format-35/token.json");
        let record: Record = serde_json::from_str(stored).unwrap();
        assert_eq!(record.role, Role::TieBreaker);

        let written = serde_json::to_value(record.role).unwrap();
        assert!(serde_json::from_value::<ReleasedRole>(written).is_err());
    }

    #[test]
    fn a_token_outlives_the_certificate_of_its_authority() {
        let authority = Authority::generate("test").unwrap();
        let hash =
            |authority: &Authority| Token::generate(authority.cert(), Role::Node, 100, 1).unwrap().0.authority_hash;
        assert_eq!(hash(&authority.renewed().unwrap()), hash(&authority));
        assert_ne!(hash(&Authority::generate("test").unwrap()), hash(&authority));
    }

    #[test]
    fn damaged_tokens_are_refused_and_debug_hides_the_secret() {
        for text in ["", "kontiki1.a.b", "kontiki2.a.b.c", "kontiki1.a..c", "kontiki1.a.b.c d"] {
            assert!(text.parse::<Token>().is_err(), "{text}");
        }
        let token: Token = "kontiki1.hash.id.topsecret".parse().unwrap();
        assert!(!format!("{token:?}").contains("topsecret"));
    }
}

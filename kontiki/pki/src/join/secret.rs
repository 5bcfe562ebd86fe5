//! Join tokens that are derived from a secret which was chosen before the cluster existed.
//!
//! Such a secret cannot contain the hash of the cluster's CA. So the first master stores a [`Proof`] with the token: that hash,
//! and its HMAC under the secret. A joining machine fetches the proof from a server that it does not trust yet, checks it, and then
//! has an ordinary [`Token`]. The secret itself is never sent or stored.

use std::{collections::BTreeSet, str::FromStr};

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::hmac;
use serde::{Deserialize, Serialize};
use store::{View, etcdserverpb::RequestOp};

use super::{
    client,
    token::{self, Record, Role, Token},
};
use crate::records::{self, TOKENS};

/// Where anybody gets the [`Proof`] of a token. The response is `null` if there is none.
pub const PATH: &str = "/kontiki/v1/join/proof";

/// Anybody who sees an ID or a proof can test guesses offline, so a secret needs 128 random bits.
const DIGITS: std::ops::RangeInclusive<usize> = 32..=128;
/// Random digits have fewer distinct steps between neighbours, or repeat a run of this length, less than once in 100,000 secrets.
const VARIETY_MIN: usize = 8;
/// As long as the ID of a random token.
const ID_LENGTH: usize = 8;

/// The request for a [`Proof`].
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The token's ID.
    pub id: String,
}

/// Shows that somebody who knows the secret has chosen this CA. It is public, and of no use without the CA's key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proof {
    authority_hash: String,
    mac: String,
}

impl Proof {
    /// The proof of the token with this ID. An expired token keeps it, so that the join can name the reason for its refusal.
    pub fn stored(view: &View, id: &str) -> Option<Self> {
        let row = view.get(format!("{TOKENS}{id}").as_bytes())?;
        serde_json::from_slice::<Record>(&row.value).ok()?.proof
    }
}

/// Why an address has not yielded a token.
#[derive(Debug, thiserror::Error)]
pub enum NoToken {
    /// Nothing there speaks the join protocol.
    #[error("no master responds at {0}")]
    NoMaster(String),
    /// The server has no proof, or a false one.
    #[error("the master at {0} does not know this secret")]
    Unproven(String),
}

/// A secret that an administrator has chosen.
#[derive(Clone)]
pub struct Secret(hmac::Key);

impl Secret {
    /// A secret given as text, or as `@FILE`.
    pub fn from_flag(given: &str) -> Result<Self> {
        token::flag_text(given)?.parse()
    }

    /// The ID of its token for this role.
    pub fn id(&self, role: Role) -> String {
        let mut id = self.derive(&format!("id {role}"));
        id.truncate(ID_LENGTH);
        id
    }

    /// The write that makes the cluster with this CA (PEM) admit holders of the secret.
    pub fn register(&self, authority: &str, role: Role, hours: u32, uses: u32) -> Result<RequestOp> {
        let token = self.token(role, &token::authority_hash_of_pem(authority)?);
        let mut record = token.record(role, token::expiry(hours), uses);
        record.proof = Some(self.proof(&token.authority_hash));
        Ok(records::put(&format!("{TOKENS}{}", token.id), serde_json::to_vec(&record)?))
    }

    /// The token for the cluster at `url`, after one request that reveals only the token's ID.
    pub async fn token_at(&self, url: &str, role: Role) -> Result<Token, NoToken> {
        let request = Request { id: self.id(role) };
        let response = client::post_once::<Option<Proof>>(url, PATH, None, &request).await;
        let proof = response.map_err(|error| {
            tracing::debug!(url, error = format!("{error:#}"), "no proof of the secret");
            NoToken::NoMaster(url.to_owned())
        })?;

        let proof = proof.filter(|proof| self.accepts(proof)).ok_or_else(|| NoToken::Unproven(url.to_owned()))?;
        Ok(self.token(role, &proof.authority_hash))
    }

    fn proof(&self, authority_hash: &str) -> Proof {
        Proof { authority_hash: authority_hash.to_owned(), mac: self.derive(&format!("proof {authority_hash}")) }
    }

    fn accepts(&self, proof: &Proof) -> bool {
        // Hashes are compared, so the time that this takes reveals nothing about the right MAC.
        let expected = self.proof(&proof.authority_hash);
        token::hash(expected.mac.as_bytes()) == token::hash(proof.mac.as_bytes())
    }

    /// It depends on the CA, so one cluster cannot use it at another that has the same secret.
    fn token(&self, role: Role, authority_hash: &str) -> Token {
        let secret = self.derive(&format!("token {role} {authority_hash}"));
        Token { authority_hash: authority_hash.to_owned(), id: self.id(role), secret }
    }

    fn derive(&self, purpose: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.0, purpose.as_bytes()))
    }
}

impl FromStr for Secret {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim().to_ascii_lowercase();
        ensure!(
            DIGITS.contains(&text.len()) && looks_random(&text),
            "a secret must be 32 to 128 random hexadecimal digits: make one with `openssl rand -hex 32`"
        );
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes())))
    }
}

/// Whether the text is hexadecimal, and neither counts nor repeats itself.
fn looks_random(text: &str) -> bool {
    let Some(digits) = text.chars().map(|digit| digit.to_digit(16)).collect::<Option<Vec<_>>>() else { return false };
    let steps: BTreeSet<u32> = digits.windows(2).map(|pair| pair[1].wrapping_sub(pair[0]) % 16).collect();

    let mut runs = BTreeSet::new();
    steps.len() >= VARIETY_MIN && digits.windows(VARIETY_MIN).all(|run| runs.insert(run))
}

#[cfg(test)]
mod tests;

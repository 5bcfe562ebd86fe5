//! Which certificates are revoked: rows of the store, so that all masters agree and backups hold them.
//!
//! A certificate is known by its public key, which renewal keeps, and by its common name. Nothing has to be recorded when one is
//! issued, so certificates of earlier releases and hand-signed ones can be revoked too.
//!
//! | row | certificates that it refuses |
//! |---|---|
//! | [`KEYS`]`<key ID>` | those for this key |
//! | [`NODES`]`<node>` | those of this node, except for [`Record::keys`] |
//! | [`USERS`]`<user>` | those of this user that were valid before [`Record::revoked_at`], except for [`Record::keys`] |

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use x509_parser::pem::Pem;

use crate::node_identity::NODE_PREFIX;

/// The prefix of all rows.
pub const PREFIX: &str = "/kontiki/credentials/revocations/";
/// The prefix of the rows of revoked keys.
pub const KEYS: &str = "/kontiki/credentials/revocations/keys/";
/// The prefix of the rows that say which keys a node has.
pub const NODES: &str = "/kontiki/credentials/revocations/nodes/";
/// The prefix of the rows of revoked users.
pub const USERS: &str = "/kontiki/credentials/revocations/users/";

const FORMAT: u32 = 1;
const JOIN_AGAIN: &str =
    "create a token with `kontiki token create` on a master, and restart the node's agent with --join and --token";
const ISSUE_AGAIN: &str = "get a new one with `kontiki kubeconfig` on a master";

/// The value of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    format: u32,
    /// The IDs of the keys that are still accepted under this name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// When `kontiki revoke` wrote the row, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revoked_at: Option<i64>,
    /// For a key, the common name of its certificate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// For a node, the ID of the token and the address that it joined with.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub token: String,
}

impl Default for Record {
    /// Refuses every certificate. This is what deleting a Node writes.
    fn default() -> Self {
        Self { format: FORMAT, keys: Vec::new(), revoked_at: None, name: String::new(), token: String::new() }
    }
}

impl Record {
    /// Reads a row; `None` if it is damaged or of an unknown format.
    pub fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok().filter(|record: &Self| record.format == FORMAT)
    }

    /// The value of the row.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("numbers and strings are valid JSON").into()
    }
}

/// The ID of a public key: the SHA-256 of its bits, in base64url.
pub fn key_id(public_key: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, public_key))
}

/// Why a certificate is refused.
#[derive(Debug)]
pub struct Refusal {
    /// The cause, and what to do about it.
    pub message: String,
    /// Whether the machine is not the node any more: see [`crate::status_cause::NODE_DISMISSED`].
    pub dismisses_node: bool,
}

/// What revocation needs to know of a certificate. Parsing does not verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The common name.
    pub name: String,
    /// See [`key_id`].
    pub key: String,
    not_before: i64,
    /// When it expires, in Unix seconds.
    pub not_after: i64,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    key_row: String,
    name_row: String,
}

impl Certificate {
    /// Reads DER.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let name = parsed.subject().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default();
        let key = key_id(&parsed.public_key().subject_public_key.data);
        Some(Self {
            key_row: format!("{KEYS}{key}"),
            name_row: name_row(name),
            name: name.to_owned(),
            key,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
        })
    }

    /// Reads all certificates of a PEM text.
    pub fn all_in(pem: &str) -> Vec<Self> {
        Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok).filter_map(|it| Self::parse(&it.contents)).collect()
    }

    /// Whether it names one of these CAs as its issuer. The TLS handshake has verified the signature.
    pub fn is_issued_by(&self, authorities: &[Self]) -> bool {
        authorities.iter().any(|authority| authority.subject == self.issuer)
    }

    /// The node that it names, if any.
    pub fn node(&self) -> Option<&str> {
        self.name.strip_prefix(NODE_PREFIX)
    }

    /// The keys of the two rows that decide about it.
    pub fn rows(&self) -> [&str; 2] {
        [&self.key_row, &self.name_row]
    }

    /// Why it is refused; `None` if it is accepted. `row` looks up one of [`Self::rows`].
    pub fn refusal(&self, row: impl Fn(&str) -> Option<Bytes>) -> Option<Refusal> {
        let refuse = |why: &str| {
            let whose = self.node().map_or_else(|| format!("{:?}", self.name), |node| format!("node {node}"));
            let advice = if self.node().is_some() { JOIN_AGAIN } else { ISSUE_AGAIN };
            Some(Refusal { message: format!("the certificate of {whose} {why}: {advice}"), dismisses_node: false })
        };
        let dismiss = |why: &str| refuse(why).map(|refusal| Refusal { dismisses_node: true, ..refusal });

        if row(&self.key_row).is_some() {
            return refuse("was revoked");
        }
        let Some(record) = Record::decode(&row(&self.name_row)?) else {
            return refuse("has a revocation record of an unknown format");
        };
        if record.keys.contains(&self.key) {
            return None;
        }

        match (self.node(), record.revoked_at) {
            (None, Some(revoked_at)) if self.not_before > revoked_at => None,
            // Agents of 0.5.0 know a dismissal by the words of these two messages.
            (Some(_), _) if !record.keys.is_empty() => {
                dismiss("was revoked, and the node has joined again with another")
            }
            (Some(_), None) => dismiss("was revoked because its Node was deleted"),
            _ => refuse("was revoked"),
        }
    }
}

/// The key of the row that decides about the certificates with this common name.
pub fn name_row(common_name: &str) -> String {
    match common_name.strip_prefix(NODE_PREFIX) {
        Some(node) => format!("{NODES}{node}"),
        None => format!("{USERS}{common_name}"),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// Valid from 2020-01-01, which is 1,577,836,800.
    fn certificate(name: &str) -> Certificate {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        Certificate::parse(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    }

    /// The values are format 1 as it is stored: they must stay readable.
    #[test]
    fn rows_decide_by_key_name_and_time() {
        let (node, user) = (certificate("system:node:w1"), certificate("alice"));
        let (node_row, user_row) = (format!("{NODES}w1"), format!("{USERS}alice"));
        for (certificate, key, value, expected) in [
            (&node, &user_row, r#"{"format":1}"#, None),
            (&node, &node_row, r#"{"format":1}"#, Some("its Node was deleted: create a token")),
            (&node, &node_row, r#"{"format":1,"revoked_at":1}"#, Some("was revoked: create a token")),
            (&node, &node_row, r#"{"format":1,"keys":["other"],"token":"t"}"#, Some("joined again")),
            (&node, &node_row, r#"{"format":1,"keys":["KEY"]}"#, None),
            (&node, &node_row, r#"{"format":2,"keys":["KEY"]}"#, Some("unknown format")),
            (&user, &user_row, r#"{"format":1,"revoked_at":1577836800}"#, Some("kontiki kubeconfig")),
            (&user, &user_row, r#"{"format":1,"revoked_at":1577836799}"#, None),
            (&user, &user_row, r#"{"format":1,"revoked_at":1577836800,"keys":["KEY"]}"#, None),
            (&user, &format!("{KEYS}{}", user.key), r#"{"format":1,"name":"alice"}"#, Some("was revoked")),
        ] {
            let stored = Bytes::from(value.replace("KEY", &certificate.key));
            match (certificate.refusal(|asked| (asked == key).then(|| stored.clone())), expected) {
                (None, None) => {}
                (Some(refusal), Some(words)) => {
                    assert!(refusal.message.contains(words), "{value}: {refusal:?}");
                    assert_eq!(refusal.dismisses_node, words.contains("deleted") || words.contains("joined again"));
                }
                (refusal, _) => panic!("{key} = {value}: {refusal:?}"),
            }
        }
    }
}

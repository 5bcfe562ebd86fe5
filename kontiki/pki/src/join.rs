//! The join protocol: one request over TLS, authenticated by a token.
//!
//! The joining machine trusts a server only if its certificate chain contains the CA whose hash is in the token. The
//! master accepts only tokens that are in the store. A new master receives the CA keys and the other shared secrets, and a
//! tie-breaker only certificates. A node receives two certificates for its own keys, and presents them to renew.

use std::collections::BTreeMap;

use kontiki_host::files::Format;
use serde::{Deserialize, Serialize};

use crate::{certificates::AuthorityPairs, identity::Settings, keys::Rotation, tie_breaker::Grant};

pub mod client;
pub mod preview;
pub mod secret;
pub mod token;

/// Where masters are admitted.
pub const MASTER_PATH: &str = "/kontiki/v1/join/master";
/// The query with which a joining master asks one of 0.5.0 to record it for rotations.
pub const FOLLOWS_ROTATIONS: &str = "rotations=true";
/// Where nodes are admitted.
pub const NODE_PATH: &str = "/kontiki/v1/join/node";
/// Where a future master asks whether its node could join.
pub const NAME_PATH: &str = "/kontiki/v1/join/name";

/// Where nodes that were admitted get their next certificates.
pub const RENEWAL_PATH: &str = "/kontiki/v1/renew/node";
/// Where nodes ask whom to trust.
pub const TRUST_PATH: &str = "/kontiki/v1/trust";

/// A machine asks to be a master.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MasterRequest {
    /// The join token.
    pub token: String,
    /// The new master's name.
    pub name: String,
    /// The ID that it has chosen for the Raft group.
    pub member_id: u64,
    /// The URL of its Raft port.
    pub peer_url: String,
    /// The URL of its etcd port.
    pub client_url: String,
    /// The member that this master was before: its place is free.
    pub replaces: Option<u64>,
    /// The store's feature level of its program.
    pub feature_level: u32,
    /// From a tie-breaker: the signing request for its key, PEM. A master that does not know this field refuses the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tie_breaker: Option<String>,
}

/// What a master needs of its cluster.
#[derive(Serialize, Deserialize)]
pub struct MasterResponse {
    /// The cluster's ID, address ranges and DNS domain.
    pub settings: Settings,
    /// The others by their member id, and at which URLs members reach them.
    pub members: BTreeMap<u64, String>,
    /// Its keys or certificates.
    #[serde(flatten)]
    pub credentials: Credentials,
}

/// The part of an admission that depends on the kind of master.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Credentials {
    /// For a master that serves.
    Keys(Box<SharedKeys>),
    /// For a tie-breaker.
    Certificates {
        /// Nothing in it is secret.
        grant: Box<Grant>,
    },
}

/// All that makes masters equal.
#[derive(Serialize, Deserialize)]
pub struct SharedKeys {
    /// The three CAs, with their keys.
    pub authorities: AuthorityPairs,
    /// The key that signs service account tokens, PEM.
    pub service_account_key: String,
    /// The key that wraps the encryption keys of Secrets.
    pub master_key: [u8; 32],
    /// How far the keys above are rotated.
    pub rotation: Rotation,
}

/// A machine asks whether a new node could have a name. The response is the refusal, or `null`.
#[derive(Serialize, Deserialize)]
pub struct NameRequest {
    /// A token for a master, which is not used up.
    pub token: String,
    /// The name that its node would have.
    pub name: String,
}

/// A machine asks to be a node.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeRequest {
    /// The join token.
    pub token: String,
    /// The node's name.
    pub name: String,
    /// The address for its serving certificate.
    pub address: std::net::IpAddr,
    /// For the certificate that it shows to the API server, PEM.
    pub client_request: String,
    /// For the certificate that it serves logs with, PEM.
    pub serving_request: String,
    /// Its former client certificate, PEM, if that is for the same key: an expired one still shows which node this is.
    pub former_cert: Option<String>,
}

/// What a node needs of its cluster.
#[derive(Serialize, Deserialize)]
pub struct NodeResponse {
    /// The cluster CAs, PEM.
    pub cluster_authority: String,
    /// The node's client certificate, PEM.
    pub client_cert: String,
    /// Its serving certificate, PEM.
    pub serving_cert: String,
    /// The cluster's DNS domain.
    pub cluster_domain: String,
    /// API addresses of all masters, `host:port`.
    pub masters: Vec<String>,
}

/// A node, known by the certificate that it shows, asks for the next ones.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RenewalRequest {
    /// As at its joining.
    pub client_request: String,
    /// As at its joining.
    pub serving_request: String,
    /// The present one, PEM: it says with which key and at which addresses the node serves.
    pub serving_cert: String,
}

/// A node's next certificates.
#[derive(Serialize, Deserialize)]
pub struct RenewalResponse {
    /// The client certificate, PEM.
    pub client_cert: String,
    /// The serving certificate, PEM.
    pub serving_cert: String,
}

/// A node asks whom to trust.
#[derive(Serialize, Deserialize)]
pub struct TrustRequest {
    /// The [`Trust::version`] that it has.
    pub version: String,
    /// The key ID of the CA that signed both of its certificates; empty if no single one did.
    pub issuer: String,
}

/// Whom a node trusts. It keeps a copy in `pki/trust.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Trust {
    /// The format version.
    pub format: Format,
    /// The epoch of the master's keys.
    pub epoch: u64,
    /// The cluster CAs, PEM.
    pub authorities: String,
    /// The key ID of the CA that signs the certificates of nodes.
    pub signer: String,
    /// The revocation rows of keys and users, and of nodes that are or have been revoked.
    pub revocations: BTreeMap<String, String>,
}

impl Trust {
    /// A hash of all of it.
    pub fn version(&self) -> anyhow::Result<String> {
        Ok(token::hash(&serde_json::to_vec(self)?))
    }
}

//! The join protocol: one request over TLS, authenticated by a token.
//!
//! The joining machine trusts a server only if its certificate chain contains the CA whose hash is in the token. The
//! master accepts only tokens that are in the store. A new master receives the CA keys and the other shared secrets. A
//! node receives two certificates for its own keys, and presents them to renew.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    files::Format,
    pki::{AuthorityPairs, identity::Settings, keys::Rotation},
};

pub(crate) mod client;
mod nodes;
pub(crate) mod service;
pub(crate) mod serving_names;
pub(crate) mod token;

/// Where masters are admitted.
pub(crate) const MASTER_PATH: &str = "/kontiki/v1/join/master";
/// The query with which a joining master says that it follows rotations. Masters of release ed5e685 ignore it.
pub(crate) const FOLLOWS_ROTATIONS: &str = "rotations=true";
/// Where nodes are admitted.
pub(crate) const NODE_PATH: &str = "/kontiki/v1/join/node";

/// Where nodes that were admitted get their next certificates.
pub(crate) const RENEWAL_PATH: &str = "/kontiki/v1/renew/node";
/// Where nodes ask whom to trust.
pub(crate) const TRUST_PATH: &str = "/kontiki/v1/trust";

/// A machine asks to be a master.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MasterRequest {
    pub(crate) token: String,
    pub(crate) name: String,
    pub(crate) member_id: u64,
    pub(crate) peer_url: String,
    pub(crate) client_url: String,
    /// The member that this master was before: its place is free.
    #[serde(default)]
    pub(crate) replaces: Option<u64>,
    /// The store's feature level of its program. Absent at the first level, because release ed5e685 refuses the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) feature_level: Option<u32>,
}

/// All that makes masters equal.
#[derive(Serialize, Deserialize)]
pub(crate) struct MasterResponse {
    pub(crate) settings: Settings,
    pub(crate) authorities: AuthorityPairs,
    pub(crate) service_account_key: String,
    pub(crate) master_key: [u8; 32],
    /// The others by their member id, and at which URLs members reach them.
    #[serde(default)]
    pub(crate) members: BTreeMap<u64, String>,
    /// How far the keys above are rotated.
    #[serde(default)]
    pub(crate) rotation: Rotation,
}

/// A machine asks to be a node.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeRequest {
    pub(crate) token: String,
    pub(crate) name: String,
    pub(crate) address: std::net::IpAddr,
    /// For the certificate that it shows to the API server, PEM.
    pub(crate) client_request: String,
    /// For the certificate that it serves logs with, PEM.
    pub(crate) serving_request: String,
    /// Its former client certificate, PEM, if that is for the same key: an expired one still shows which node this is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former_cert: Option<String>,
}

/// What a node needs of its cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeResponse {
    pub(crate) cluster_authority: String,
    pub(crate) client_cert: String,
    pub(crate) serving_cert: String,
    pub(crate) cluster_domain: String,
    /// API addresses of all masters, `host:port`.
    pub(crate) masters: Vec<String>,
}

/// A node, known by the certificate that it shows, asks for the next ones.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RenewalRequest {
    /// As at its joining.
    pub(crate) client_request: String,
    /// As at its joining.
    pub(crate) serving_request: String,
    /// The present one, PEM: it says with which key and at which addresses the node serves.
    pub(crate) serving_cert: String,
}

/// A node's next certificates.
#[derive(Serialize, Deserialize)]
pub(crate) struct RenewalResponse {
    pub(crate) client_cert: String,
    pub(crate) serving_cert: String,
}

/// A node asks whom to trust.
#[derive(Serialize, Deserialize)]
pub(crate) struct TrustRequest {
    /// The [`Trust::version`] that it has.
    pub(crate) version: String,
    /// The key ID of the CA that signed both of its certificates; empty if no single one did.
    pub(crate) issuer: String,
}

/// Whom a node trusts. It keeps a copy in `pki/trust.json`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Trust {
    pub(crate) format: Format,
    /// The epoch of the master's keys.
    pub(crate) epoch: u64,
    /// The cluster CAs, PEM.
    pub(crate) authorities: String,
    /// The key ID of the CA that signs the certificates of nodes.
    pub(crate) signer: String,
    /// The revocation rows of keys and users.
    pub(crate) revocations: BTreeMap<String, String>,
}

impl Trust {
    /// A hash of all of it.
    pub(crate) fn version(&self) -> anyhow::Result<String> {
        Ok(token::hash(&serde_json::to_vec(self)?))
    }
}

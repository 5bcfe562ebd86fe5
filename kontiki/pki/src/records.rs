//! Kontiki's own rows in the store, and the transactions that change them.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use kontiki_api::revocation::{self, Certificate, Record};
use kontiki_host::files::Format;
use serde::{Deserialize, Serialize};
use store::{
    Proposal, Store, View,
    etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, compare, request_op},
    mvccpb::KeyValue,
};

/// Everything about keys and certificates.
pub const CREDENTIALS: &str = "/kontiki/credentials/";
/// A [`MasterStatus`] for each master, by member ID.
pub const MASTER_STATUS: &str = "/kontiki/credentials/masters/";
/// During a CA rotation, a row for each node that has moved, with the key ID of the new cluster CA.
pub const MOVED_NODES: &str = "/kontiki/credentials/nodes/";
/// The join tokens, by ID.
pub const TOKENS: &str = "/kontiki/tokens/";
/// The directory of the masters' API addresses in the store.
pub const MASTERS: &str = "/kontiki/masters/";
/// The Node objects, by name.
pub const NODE_OBJECTS: &str = "/registry/nodes/";

/// What a master reports about its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterStatus {
    /// The format version.
    pub format: Format,
    /// The master's name.
    pub name: String,
    /// The epoch of the shared keys that it uses.
    pub epoch: u64,
    /// The key ID and the common name of each of its client certificates.
    pub client_keys: Vec<(String, String)>,
    /// During a CA rotation, the users that are connected with a certificate of the old CA.
    pub old_clients: Vec<String>,
    /// The further names and addresses of its API certificate, which no node may get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_names: Vec<String>,
}

impl MasterStatus {
    /// The key of this member's row.
    pub fn row(member_id: u64) -> String {
        format!("{MASTER_STATUS}{member_id:016x}")
    }
}

/// The first key after all keys with this prefix, which ends in `/`.
pub fn prefix_end(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}

/// Reads one row.
pub fn one(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

/// Reads the rows with a prefix.
pub fn all(prefix: &str) -> RangeRequest {
    RangeRequest { range_end: prefix_end(prefix), ..one(prefix) }
}

/// What follows the prefix in a row's key.
pub fn name_of(row: &KeyValue, prefix: &str) -> String {
    String::from_utf8_lossy(row.key.get(prefix.len()..).unwrap_or_default()).into_owned()
}

/// The row is still as it was read, or still missing.
pub fn unchanged(key: &str, read: Option<&KeyValue>) -> Compare {
    Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key: key.to_owned().into(),
        target_union: Some(compare::TargetUnion::ModRevision(read.map_or(0, |row| row.mod_revision))),
        ..Compare::default()
    }
}

/// The operation that writes a row.
pub fn put(key: &str, value: impl Into<Bytes>) -> RequestOp {
    let put = PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestPut(put)) }
}

/// Deletes the rows that a request reads.
pub fn delete(RangeRequest { key, range_end, .. }: RangeRequest) -> RequestOp {
    let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestDeleteRange(delete)) }
}

/// A transaction that applies `success` if all comparisons hold.
pub fn txn(compare: Vec<Compare>, success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { compare, success, failure: Vec::new() }
}

/// Applies the changes without a condition.
pub async fn write(store: &Store, changes: Vec<RequestOp>) -> Result<(), store::Error> {
    store.txn(txn(Vec::new(), changes), Proposal::default()).await.map(drop)
}

/// The current rows with a prefix, in a replica of the store.
pub fn rows(view: &View, prefix: &str) -> Result<Vec<KeyValue>, store::Error> {
    Ok(view.prefix(prefix.as_bytes(), b"", usize::MAX, 0)?.kvs)
}

/// Reads a revocation row.
pub fn revocation(row: &KeyValue) -> Result<Record> {
    let key = String::from_utf8_lossy(&row.key);
    Record::decode(&row.value).with_context(|| format!("{key:?} in the store has an unknown format: upgrade kontiki"))
}

/// Why a certificate is refused according to a replica of the store; `None` if it is accepted.
pub fn refusal(certificate: &Certificate, view: &View) -> Option<String> {
    certificate.refusal(|key| view.get(key.as_bytes()).map(|row| row.value)).map(|refusal| refusal.message)
}

/// Exempts a new certificate from the revocation of its user, which is `row`. Its start time alone would not: that is backdated.
pub fn exempt(certificate: &Certificate, row: &KeyValue) -> Result<TxnRequest> {
    let (key, mut record) = (revocation::name_row(&certificate.name), revocation(row)?);
    record.keys.push(certificate.key.clone());
    Ok(txn(vec![unchanged(&key, Some(row))], vec![put(&key, record.encode())]))
}

/// The part of a row below [`MASTERS`] that says where the master's API is.
#[derive(Deserialize)]
pub struct MasterRecord {
    /// The address that it advertises.
    pub address: IpAddr,
    /// The port of its API.
    pub port: u16,
    /// The master's address from outside the masters' network.
    pub external_address: Option<IpAddr>,
}

/// The addresses in the rows below [`MASTERS`].
pub fn published_addresses(rows: &[KeyValue]) -> Result<BTreeSet<SocketAddr>> {
    let mut masters = BTreeSet::new();
    for row in rows {
        let record: MasterRecord = serde_json::from_slice(&row.value).context("a master's record is damaged")?;
        masters.insert((record.address, record.port).into());
    }
    Ok(masters)
}

/// The same with `own`, as `host:port`.
pub fn api_addresses(rows: &[KeyValue], own: SocketAddr) -> Result<Vec<String>> {
    let mut masters = published_addresses(rows)?;
    masters.insert(own);
    Ok(masters.iter().map(SocketAddr::to_string).collect())
}

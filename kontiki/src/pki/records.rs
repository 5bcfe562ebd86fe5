//! Kontiki's own rows in the store, and the transactions that change them.

use anyhow::{Context as _, Result};
use apiserver::revocation::{self, Certificate, Record};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use store::{
    etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, compare, request_op},
    mvccpb::KeyValue,
};

use crate::files::Format;

/// Everything about keys and certificates.
pub(crate) const CREDENTIALS: &str = "/kontiki/credentials/";
/// A [`MasterStatus`] for each master, by member ID. A master of release ed5e685 has none.
pub(crate) const MASTER_STATUS: &str = "/kontiki/credentials/masters/";
/// During a CA rotation, a row for each node that has moved, with the key ID of the new cluster CA.
pub(crate) const MOVED_NODES: &str = "/kontiki/credentials/nodes/";
/// The join tokens, by ID.
pub(crate) const TOKENS: &str = "/kontiki/tokens/";
/// The Node objects, by name.
pub(crate) const NODE_OBJECTS: &str = "/registry/nodes/";

/// What a master reports about its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MasterStatus {
    pub(crate) format: Format,
    pub(crate) name: String,
    /// The epoch of the shared keys that it uses.
    pub(crate) epoch: u64,
    /// The key ID and the common name of each of its client certificates.
    pub(crate) client_keys: Vec<(String, String)>,
    /// During a CA rotation, the users that are connected with a certificate of the old CA.
    pub(crate) old_clients: Vec<String>,
    /// The further names and addresses of its API certificate, which no node may get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) extra_names: Vec<String>,
}

impl MasterStatus {
    pub(crate) fn row(member_id: u64) -> String {
        format!("{MASTER_STATUS}{member_id:016x}")
    }
}

/// The first key after all keys with this prefix, which ends in `/`.
pub(crate) fn prefix_end(prefix: &str) -> Bytes {
    format!("{}0", prefix.trim_end_matches('/')).into()
}

/// Reads one row.
pub(crate) fn one(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

/// Reads the rows with a prefix.
pub(crate) fn all(prefix: &str) -> RangeRequest {
    RangeRequest { range_end: prefix_end(prefix), ..one(prefix) }
}

/// What follows the prefix in a row's key.
pub(crate) fn name_of(row: &KeyValue, prefix: &str) -> String {
    String::from_utf8_lossy(row.key.get(prefix.len()..).unwrap_or_default()).into_owned()
}

/// The row is still as it was read, or still missing.
pub(crate) fn unchanged(key: &str, read: Option<&KeyValue>) -> Compare {
    Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key: key.to_owned().into(),
        target_union: Some(compare::TargetUnion::ModRevision(read.map_or(0, |row| row.mod_revision))),
        ..Compare::default()
    }
}

pub(crate) fn put(key: &str, value: impl Into<Bytes>) -> RequestOp {
    let put = PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestPut(put)) }
}

/// Deletes the rows that a request reads.
pub(crate) fn delete(RangeRequest { key, range_end, .. }: RangeRequest) -> RequestOp {
    let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(request_op::Request::RequestDeleteRange(delete)) }
}

pub(crate) fn txn(compare: Vec<Compare>, success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { compare, success, failure: Vec::new() }
}

/// Reads a revocation row.
pub(crate) fn revocation(row: &KeyValue) -> Result<Record> {
    let key = String::from_utf8_lossy(&row.key);
    Record::decode(&row.value).with_context(|| format!("{key:?} in the store has an unknown format: upgrade kontiki"))
}

/// Exempts a new certificate from the revocation of its user, which is `row`. Its start time alone would not: that is backdated.
pub(crate) fn exempt(certificate: &Certificate, row: &KeyValue) -> Result<TxnRequest> {
    let (key, mut record) = (revocation::name_row(&certificate.name), revocation(row)?);
    record.keys.push(certificate.key.clone());
    Ok(txn(vec![unchanged(&key, Some(row))], vec![put(&key, record.encode())]))
}

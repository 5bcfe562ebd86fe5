//! Object storage: keys, revisions and compare-and-swap. This is the only module that proposes changes to the store.
//!
//! The local replica serves as the cache. Reads use its view, after a read barrier if they must be linearizable. A
//! write is conditional on the revision that it read, so it can start from a stale view.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use api::status::Status;
use apimachinery::{
    Object, Struct,
    schema::Type,
    stored::{Part, StoredObject},
};
use bytes::Bytes;
use kontiki_api::revocation;
use parking_lot::Mutex;
use store::{
    Proposal, Store, View,
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use tokio::time::Instant;

use crate::{
    error::{Error, Result},
    registry::resource::{Resource, Resources},
    request::user::Fence,
};

pub(crate) mod continue_token;
mod data_keys;
pub(crate) mod encryption;
mod namespaces;
pub(crate) mod read;

use encryption::Keyring;
use namespaces::Namespaces;
pub(crate) use namespaces::ParentPrecondition;

/// Objects with a lifetime share the leases granted within this time, so that a lease stands for many of them.
const SHARED_LEASE: Duration = Duration::from_secs(60);
/// Where Nodes are stored.
pub(crate) const NODES: &str = "/registry/nodes/";

/// Access to stored objects. Clones share everything.
#[derive(Clone)]
pub(crate) struct Storage(Arc<Inner>);

struct Inner {
    store: Store,
    keyring: Keyring,
    resources: Arc<Resources>,
    leases: Mutex<Vec<(u32, i64, Instant)>>,
    namespaces: Namespaces,
}

/// What an object's key must hold for a change to take place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expected {
    /// Nothing.
    Absent,
    /// The object at this revision.
    Revision(i64),
}

/// A change of one object, and of the claims (addresses, ports) and other objects that go with it, all or nothing.
pub(crate) struct Commit<'a> {
    /// The resource.
    pub resource: &'a Resource,
    /// The object's storage key.
    pub key: &'a str,
    /// What must be there.
    pub expected: Expected,
    /// The new value in its stored form; `None` deletes.
    pub value: Option<&'a Bytes>,
    /// Keys nobody may hold yet, and that this object holds from now on.
    pub claim: &'a BTreeSet<String>,
    /// Keys this object no longer holds.
    pub release: &'a BTreeSet<String>,
    /// Other objects that change with this one.
    pub extra_writes: &'a [ExtraWrite],
    /// The namespace in which something is made, and its CRD.
    pub parents: [Option<ParentPrecondition>; 2],
    /// The term in which alone the change may take place.
    pub fence: Option<Fence>,
}

/// A write of another object in the same transaction, which fails if that object has changed.
pub(crate) struct ExtraWrite {
    /// Its storage key.
    pub key: String,
    /// The revision it has.
    pub revision: i64,
    /// Its new value in its stored form.
    pub value: Bytes,
}

impl<'a> Commit<'a> {
    /// A change of nothing yet.
    pub(crate) fn of(resource: &'a Resource) -> Self {
        const NONE: &BTreeSet<String> = &BTreeSet::new();
        Self {
            resource,
            key: "",
            expected: Expected::Absent,
            value: None,
            claim: NONE,
            release: NONE,
            extra_writes: &[],
            parents: [None, None],
            fence: None,
        }
    }
}

/// What became of a change.
#[derive(Debug)]
pub(crate) enum Committed {
    /// It took place and made this revision.
    Done(i64),
    /// Another change came first.
    Changed,
    /// Somebody else holds one of the claims.
    Claimed,
    /// One of the objects that were to change too is another by now.
    Outdated,
}

/// Says which masters are missing and what to do.
pub(crate) fn no_quorum(store: &Store) -> String {
    format!(
        "this master cannot reach a majority of the masters ({}). Use another master, or start or reconnect the missing ones; \
         if they are lost for good, see `kontiki recover --help`",
        store.quorum_status()
    )
}

impl From<encryption::EncryptionError> for Error {
    fn from(error: encryption::EncryptionError) -> Self {
        api::status::Status::internal(error).into()
    }
}

impl Storage {
    /// Objects of `resources` in `store`.
    pub(crate) fn new(store: Store, keyring: Keyring, resources: Arc<Resources>) -> Self {
        let storage = Self(Arc::new(Inner {
            store,
            keyring,
            resources,
            leases: Mutex::default(),
            namespaces: Namespaces::default(),
        }));
        if !storage.opens_secrets() {
            tracing::error!("master.key is damaged: copy it from another master, and start this one again");
        }
        storage
    }

    /// The store itself.
    pub(crate) fn store(&self) -> &Store {
        &self.0.store
    }

    /// All resources.
    pub(crate) fn resources(&self) -> &Resources {
        &self.0.resources
    }

    /// The local replica as it is.
    pub(crate) fn view(&self) -> View {
        self.0.store.view()
    }

    /// Waits until the local replica holds every write acknowledged before the call; returns its revision.
    pub(crate) async fn barrier(&self) -> Result<i64> {
        self.0.store.read_index().await.map_err(|error| self.explain(error))
    }

    /// An error of the store; one that the loss of the quorum caused says so after etcd's own words.
    fn explain(&self, error: store::Error) -> Error {
        let waited = matches!(error, store::Error::Timeout | store::Error::NoLeader | store::Error::LeaderChanged);
        let mut error = Error::from(error);
        if waited && !self.0.store.has_quorum() {
            error.0.message = format!("{}: {}", error.0.message, no_quorum(&self.0.store));
        }
        error
    }

    /// Reads a row of the store as an object.
    pub(crate) fn decode(&self, resource: &Resource, row: &KeyValue) -> Result<StoredObject> {
        let value = self.open(&row.key, &row.value)?;
        StoredObject::parse(&value, row.mod_revision, resource.kind.field_paths)
            .map_err(|error| unreadable(row, &error))
    }

    /// Reads a row of the store as the canonical JSON of an object, and no more of it than that takes.
    pub(crate) fn text(&self, row: &KeyValue) -> Result<Bytes> {
        apimachinery::stored::text(&self.open(&row.key, &row.value)?).map_err(|error| unreadable(row, &error))
    }

    /// Proposes a change, or only finds out what would become of it.
    pub(crate) async fn commit_or_rehearse(&self, commit: Commit<'_>, dry_run: bool) -> Result<Committed> {
        if dry_run { self.rehearse(&commit).await } else { self.commit(commit).await }
    }

    /// Has the leader keep an object's new value in memory; `false` if it has to be committed instead.
    pub(crate) async fn defer(&self, key: &str, revision: i64, value: Bytes) -> Result<bool> {
        let kept = self.0.store.put_deferred(Bytes::copy_from_slice(key.as_bytes()), revision, value).await;
        kept.map_err(|error| self.explain(error))
    }

    /// What would become of a change; the revision is the one the object has already.
    async fn rehearse(&self, commit: &Commit<'_>) -> Result<Committed> {
        self.barrier().await?;
        let view = self.view();
        let present = view.get(commit.key.as_bytes()).map_or(0, |row| row.mod_revision);
        let expected = match commit.expected {
            Expected::Absent => 0,
            Expected::Revision(revision) => revision,
        };
        Ok(if present != expected {
            Committed::Changed
        } else if commit.claim.iter().any(|claim| view.get(claim.as_bytes()).is_some()) {
            Committed::Claimed
        } else {
            Committed::Done(present)
        })
    }

    /// Proposes a change.
    async fn commit(&self, commit: Commit<'_>) -> Result<Committed> {
        match commit.value {
            Some(value) if commit.resource.encrypted => Box::pin(self.commit_sealed(&commit, value)).await,
            value => self.propose(&commit, value.cloned(), Vec::new()).await,
        }
    }

    /// Proposes a change with `value` as it is stored, under further conditions.
    async fn propose(&self, commit: &Commit<'_>, value: Option<Bytes>, conditions: Vec<Compare>) -> Result<Committed> {
        let key = Bytes::copy_from_slice(commit.key.as_bytes());
        let mut compare = vec![match commit.expected {
            Expected::Absent => absent(commit.key),
            Expected::Revision(revision) => unchanged(commit.key, revision),
        }];
        compare.extend(conditions);
        compare.extend(commit.claim.iter().map(|claim| absent(claim)));
        compare.extend(commit.extra_writes.iter().map(|write| unchanged(&write.key, write.revision)));
        compare.extend(commit.parents.iter().flatten().map(|parent| unchanged(&parent.key, parent.revision)));
        let mut success = vec![match value {
            None => delete(key.clone()),
            Some(value) => put(key.clone(), value, self.lease(commit.resource.kind.lifetime_seconds).await?),
        }];
        // A node's certificates end with its Node.
        if let (None, Some(node)) = (commit.value, commit.key.strip_prefix(NODES)) {
            success.push(put(format!("{}{node}", revocation::NODES).into(), revocation::Record::default().encode(), 0));
        }
        success.extend(commit.claim.iter().map(|claim| put(claim.clone().into(), key.clone(), 0)));
        success.extend(commit.release.iter().map(|claim| delete(claim.clone().into())));
        success.extend(commit.extra_writes.iter().map(|write| put(write.key.clone().into(), write.value.clone(), 0)));
        let failure =
            vec![RequestOp { request: Some(Request::RequestRange(RangeRequest { key, ..RangeRequest::default() })) }];
        let proposal = Proposal { fence: commit.fence.map(|fence| fence.term), ..Proposal::default() };
        let answer = self
            .0
            .store
            .txn(TxnRequest { compare, success, failure }, proposal)
            .await
            .map_err(|error| self.explain(error))?;
        if answer.succeeded {
            let revision = answer.header.map(|header| header.revision);
            return revision.map(Committed::Done).ok_or_else(|| missing("a revision"));
        }
        let row = answer.responses.into_iter().next().and_then(|answer| match answer.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let as_expected = match commit.expected {
            Expected::Absent => row.is_none(),
            Expected::Revision(revision) => row.as_ref().is_some_and(|row| row.mod_revision == revision),
        };
        if !as_expected {
            return Ok(Committed::Changed);
        }
        // Which of the other conditions failed is told by looking; a replica that lags takes it for the second.
        let view = self.view();
        let claimed = commit.claim.iter().any(|claim| view.get(claim.as_bytes()).is_some());
        let depends = !commit.extra_writes.is_empty() || commit.parents.iter().any(Option::is_some);
        Ok(if claimed || !depends { Committed::Claimed } else { Committed::Outdated })
    }

    /// A lease that ends about `seconds` from now; 0 is none.
    async fn lease(&self, seconds: Option<u32>) -> Result<i64> {
        let Some(seconds) = seconds else { return Ok(0) };
        let shared = |leases: &[(u32, i64, Instant)]| {
            leases.iter().find(|(own, _, at)| *own == seconds && at.elapsed() < SHARED_LEASE).map(|lease| lease.1)
        };
        if let Some(id) = shared(&self.0.leases.lock()) {
            return Ok(id);
        }
        let ttl = i64::from(seconds) + 60;
        let id = self.0.store.lease_grant_fixed(ttl).await.map_err(|error| self.explain(error))?;
        let mut leases = self.0.leases.lock();
        leases.retain(|(own, ..)| *own != seconds);
        leases.push((seconds, id, Instant::now()));
        Ok(id)
    }

    /// An object as the local replica has it. One that cannot be read is an error, so a guard does not take it for absent.
    pub(crate) fn lookup(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<StoredObject>> {
        let Some(resource) = self.0.resources.get(group, plural) else { return Ok(None) };
        self.get_in(&self.view(), &resource, namespace, name)
    }

    /// The same for the objects of a namespace, or of all if it is empty.
    pub(crate) fn lookup_all(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<StoredObject>> {
        self.lookup_containing(group, plural, namespace, "")
    }

    /// The same for those whose JSON contains `text`; the others are not decoded.
    pub(crate) fn lookup_containing(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        text: &str,
    ) -> Result<Vec<StoredObject>> {
        let mut found = Vec::new();
        let Some(resource) = self.0.resources.get(group, plural) else { return Ok(found) };
        for row in self.view().prefix(resource.prefix(namespace).as_bytes(), b"", usize::MAX, 0)?.kvs {
            let lacks_text =
                !text.is_empty() && std::str::from_utf8(&self.text(&row)?).is_ok_and(|json| !json.contains(text));
            if !lacks_text {
                found.push(self.decode(&resource, &row)?);
            }
        }
        Ok(found)
    }

    /// [`Self::lookup`] for callers that allow nothing because an object is absent. This and the following skip what cannot be read.
    pub(crate) fn local(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<StoredObject> {
        self.lookup(group, plural, namespace, name).ok()?
    }

    /// The uid of an object, as the local replica has it.
    pub(crate) fn local_uid(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<String> {
        Some(self.local(group, plural, namespace, name)?.header().uid.to_string())
    }

    /// A field of an object that field selectors may name, as the local replica has it.
    pub(crate) fn local_field(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
        label: &str,
    ) -> Option<String> {
        let object = self.local(group, plural, namespace, name)?;
        let resource = self.0.resources.get(group, plural)?;
        resource.field(object.header(), label).map(str::to_owned)
    }

    /// A decoded object, as the local replica has it.
    pub(crate) fn local_object(
        &self,
        ty: Type,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Option<Object> {
        self.local(group, plural, namespace, name)?.to_object(ty).ok()
    }

    /// An object as JSON, as the local replica has it.
    pub(crate) fn local_json(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Option<serde_json::Value> {
        apimachinery::codec::json::to_value(self.lookup(group, plural, namespace, name).ok()??.json()).ok()
    }

    /// Shows the objects of a namespace as the local replica has them, until `visit` says false.
    pub(crate) fn visit_local(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        visit: impl FnMut(&Resource, &StoredObject) -> bool,
    ) {
        self.visit_local_containing(group, plural, namespace, "", visit);
    }

    /// The same for those whose JSON contains `text`; the others are not decoded.
    pub(crate) fn visit_local_containing(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        text: &str,
        mut visit: impl FnMut(&Resource, &StoredObject) -> bool,
    ) {
        let contains = |json: Bytes| std::str::from_utf8(&json).is_ok_and(|json| json.contains(text));
        let Some(resource) = self.0.resources.get(group, plural) else { return };
        let page = self.view().prefix(resource.prefix(namespace).as_bytes(), b"", usize::MAX, 0);
        for row in page.into_iter().flat_map(|page| page.kvs) {
            if (text.is_empty() || self.text(&row).is_ok_and(contains))
                && let Ok(object) = self.decode(&resource, &row)
                && !visit(&resource, &object)
            {
                return;
            }
        }
    }
}

/// Decodes a stored object for a guard. A field of the wrong type is an error.
pub(crate) fn object_of(stored: &StoredObject, ty: Type) -> Result<Object> {
    stored.to_object(ty).map_err(|error| undecodable(stored, ty, &error))
}

/// The same for its spec or its status alone.
pub(crate) fn part_of(stored: &StoredObject, part: Part, ty: Type) -> Result<Struct> {
    stored.decode_part(part, ty).map_err(|error| undecodable(stored, ty, &error))
}

fn undecodable(stored: &StoredObject, ty: Type, error: &apimachinery::stored::Error) -> Error {
    let header = stored.header();
    let slash = if header.namespace.is_empty() { "" } else { "/" };
    // The cause says which value is wrong.
    let cause = std::error::Error::source(error).unwrap_or(error);
    cannot_read(&format!("{} {}{slash}{}", ty.name, header.namespace, header.name), &cause)
}

fn unreadable(row: &KeyValue, error: &apimachinery::stored::Error) -> Error {
    cannot_read(&String::from_utf8_lossy(&row.key), error)
}

/// The error for a stored object that the API cannot have written, and so cannot change either.
pub(crate) fn cannot_read(name: &str, error: &dyn std::fmt::Display) -> Error {
    Status::internal(format!("{name}: {error}: repair or delete it with etcdctl")).into()
}

fn missing(what: &str) -> Error {
    Status::internal(format!("the store's response lacks {what}")).into()
}

fn compare(key: &str, target: CompareTarget, union: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::new(),
        target_union: Some(union),
    }
}

fn absent(key: &str) -> Compare {
    compare(key, CompareTarget::Create, TargetUnion::CreateRevision(0))
}

fn unchanged(key: &str, revision: i64) -> Compare {
    compare(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

fn put(key: Bytes, value: Bytes, lease: i64) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })) }
}

fn delete(key: Bytes) -> RequestOp {
    let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    RequestOp { request: Some(Request::RequestDeleteRange(request)) }
}

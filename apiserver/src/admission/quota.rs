//! ResourceQuota accounting.
//!
//! Usage is kept in each quota's status, and is updated in the transaction that writes the object, conditional on the
//! quotas being unchanged. A quota is therefore never exceeded, even with concurrent writes on several masters. Shortly
//! after something is freed, the quota controller recomputes usage from a snapshot of the store and writes it under the
//! same condition.

use std::{collections::HashMap, sync::Arc};

use api::{kind::Kind, managed_fields};
use apimachinery::{
    Object,
    collect::CollectMap as _,
    view::{
        View as _,
        core::v1::{ResourceQuota, ResourceQuotaSpec},
    },
};
use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use store::View;
use tokio::sync::OwnedMutexGuard;

use crate::{
    admission::quota::resource_list::Amounts,
    error::Result,
    registry::{
        resource::Resource,
        storage::{Storage, object_of},
    },
    response::encode,
};

mod devices;
pub(crate) mod object_bytes;
pub(crate) mod resource_list;
pub(crate) mod scope;
pub(crate) mod usage;

/// Who keeps the books, among the managers of fields.
const MANAGER: &str = "kube-apiserver";

/// A quota as it is in the store.
pub(crate) struct Quota {
    pub(crate) key: String,
    pub(crate) revision: i64,
    pub(crate) name: String,
    pub(crate) object: Object,
}

impl Quota {
    pub(crate) fn spec(&self) -> ResourceQuotaSpec<'_> {
        ResourceQuota::of(&self.object).spec()
    }

    /// What may be used of what.
    pub(crate) fn hard(&self) -> Amounts {
        resource_list::amounts(self.spec().hard())
    }

    fn is_unscoped(&self) -> bool {
        self.spec().scopes().is_empty() && !self.spec().scope_selector().is_set()
    }

    /// What the books say is used of what is limited; `None` where they do not say.
    pub(crate) fn booked(&self) -> Option<Amounts> {
        let used = resource_list::amounts(ResourceQuota::of(&self.object).status().used());
        self.hard().into_keys().map(|name| used.get(&name).map(|amount| (name, *amount))).collect()
    }

    /// The value to store once this much is used now; `None` when the books say so already.
    pub(crate) fn with(&self, used: &Amounts, now: Timestamp) -> Option<Bytes> {
        let hard = self.hard();
        let status = ResourceQuota::of(&self.object).status();
        if resource_list::amounts(status.used()) == *used && resource_list::amounts(status.hard()) == hard {
            return None;
        }
        let mut object = self.object.clone();
        let mut quota = ResourceQuota::edit(&mut object);
        quota.status().hard().set(resource_list::node(&hard));
        quota.status().used().set(resource_list::node(used));
        let now = apimachinery::time::format(now);
        let writer = managed_fields::Writer {
            manager: MANAGER,
            api_version: "v1",
            subresource: "status",
            now: &now,
            ignored: &["spec"],
        };
        managed_fields::update(&writer, Some(&self.object), &mut object);
        Some(apimachinery::stored::value(&mut object))
    }
}

/// The quotas of a namespace, as a view has them.
pub(crate) fn all(storage: &Storage, view: &View, namespace: &str) -> Result<Vec<Quota>> {
    let Some(resource) = storage.resources().get("", "resourcequotas") else { return Ok(Vec::new()) };
    let rows = view.prefix(resource.prefix(namespace).as_bytes(), b"", usize::MAX, 0)?;
    let read = |row: &store::mvccpb::KeyValue| {
        let stored = storage.decode(&resource, row)?;
        let name = stored.header().name.to_string();
        Ok(Quota {
            key: resource.key(namespace, &name),
            revision: stored.revision(),
            name,
            object: object_of(&stored, ResourceQuota::TYPE)?,
        })
    };
    rows.kvs.iter().map(read).collect()
}

/// Counts again what is used of what a quota limits, in a view.
pub(crate) fn count(storage: &Storage, view: &View, namespace: &str, quota: &Quota) -> Result<Amounts> {
    let mut used: Amounts = quota.hard().into_keys().map(|name| (name, Default::default())).collect_map();
    for resource in storage.resources().iter() {
        if counts(resource.kind) && used.keys().any(|name| usage::concerns(resource.kind, name)) {
            count_one(storage, view, namespace, &resource, quota, &mut used)?;
        }
    }
    if let Some(bytes) = used.get_mut(object_bytes::NAME) {
        *bytes = object_bytes::count(storage, view, namespace, quota)?;
    }
    Ok(used)
}

/// True when objects of a kind are counted: those that live in namespaces and are not seen under another name as well.
pub(crate) fn counts(kind: &Kind) -> bool {
    kind.stored && kind.is_namespaced() && kind.stored_as.is_none()
}

fn count_one(
    storage: &Storage,
    view: &View,
    namespace: &str,
    resource: &Resource,
    quota: &Quota,
    used: &mut Amounts,
) -> Result<()> {
    let prefix = resource.prefix(namespace);
    let counted = format!("count/{}", api::status::Grouped::new(resource.kind.group, resource.kind.plural));
    let by_number = used.keys().all(|name| !usage::concerns(resource.kind, name) || *name == counted);
    if by_number && quota.is_unscoped() {
        used.insert(counted, resource_list::count(view.count(prefix.as_bytes())));
        return Ok(());
    }
    for row in view.prefix(prefix.as_bytes(), b"", usize::MAX, 0)?.kvs {
        let object = encode::decode(resource, &storage.decode(resource, &row)?)?;
        if scope::matches(quota.spec(), resource.kind, &object) {
            let own = only(&used_by(storage, namespace, resource.kind, &object)?, used);
            resource_list::add(used, &own);
        }
    }
    Ok(())
}

/// What an object uses. For a ResourceClaim that depends on other objects.
pub(crate) fn used_by(storage: &Storage, namespace: &str, kind: &Kind, object: &Object) -> Result<Amounts> {
    let mut used = usage::of(kind, object);
    if devices::is_claim(kind) {
        used.extend(devices::of(storage, namespace, object)?);
    }
    Ok(used)
}

/// What of `more` stands in `limited`.
pub(crate) fn only(more: &Amounts, limited: &Amounts) -> Amounts {
    more.iter()
        .filter(|(name, _)| limited.contains_key(*name))
        .map(|(name, amount)| (name.clone(), *amount))
        .collect_map()
}

/// A lock for each namespace that has quotas. It serialises the writers of one master, so that they do not overtake each other all the time.
#[derive(Default)]
pub(crate) struct NamespaceLocks(Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>);

/// Holds the lock of a namespace until it is dropped.
pub(crate) type NamespaceGuard = OwnedMutexGuard<()>;

impl NamespaceLocks {
    /// Waits for the lock of a namespace.
    pub(crate) async fn lock(&self, namespace: &str) -> NamespaceGuard {
        let queue = {
            let mut queues = self.0.lock();
            // Queues nobody stands in are forgotten.
            queues.retain(|own, queue| own == namespace || Arc::strong_count(queue) > 1);
            queues.entry(namespace.to_owned()).or_default().clone()
        };
        queue.lock_owned().await
    }
}

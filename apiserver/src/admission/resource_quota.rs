//! ResourceQuota: rejects writes that would exceed a namespace's quota. See [`crate::admission::quota`].

use apimachinery::{
    Object,
    view::{View as _, core::v1::Pod},
};

use super::Change;
use crate::{
    admission::quota::{
        self, NamespaceGuard, NamespaceLocks, Quota, object_bytes,
        resource_list::{self, Amounts},
        scope, usage,
    },
    error::Result,
    registry::storage::ExtraWrite,
};

/// What has to be written together with the object; the namespace stays locked until it is.
#[derive(Default)]
pub(crate) struct Charges {
    /// The new sums.
    pub(crate) sums: Vec<ExtraWrite>,
    _guard: Option<NamespaceGuard>,
}

/// Refuses an object that uses too much, or books what it uses. `growth` is how many bytes larger it gets.
pub(crate) async fn charge(
    change: &Change<'_>,
    locks: &NamespaceLocks,
    object: &Object,
    growth: u64,
) -> Result<Charges> {
    let part = change.subresource.is_empty() || change.is_part("pods", "resize");
    if change.namespace.is_empty() || !part || !quota::counts(change.kind.storage()) {
        return Ok(Charges::default());
    }
    if !has_quotas(change) {
        return Ok(Charges::default());
    }
    let guard = locks.lock(change.namespace).await;
    let view = change.storage.view();
    let mut sums = Vec::new();
    for quota in quota::all(change.storage, &view, change.namespace)? {
        let hard = quota.hard();
        let mut more = increase(change, object, &quota, &hard)?;
        let limits_bytes = hard.contains_key(object_bytes::NAME) && object_bytes::counts(change.kind.storage());
        if growth > 0 && limits_bytes && scope::matches(quota.spec(), change.kind, object) {
            more.insert(object_bytes::NAME.to_owned(), object_bytes::amount(growth));
        }
        if more.is_empty() {
            continue;
        }
        let booked = match quota.booked() {
            Some(booked) => booked,
            None => quota::count(change.storage, &view, change.namespace, &quota)?,
        };
        let mut used = booked.clone();
        resource_list::add(&mut used, &more);
        let mut exceeded = more;
        exceeded.retain(|name, _| used.get(name) > hard.get(name));
        if !exceeded.is_empty() {
            let [requested, used, limited] =
                [&exceeded, &booked, &hard].map(|all| resource_list::text(&quota::only(all, &exceeded)));
            let name = &quota.name;
            let why = format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}");
            return Err(change.forbidden(object.name(), &why));
        }
        if let Some(value) = quota.with(&used, change.config.env.now()) {
            sums.push(ExtraWrite { key: quota.key, revision: quota.revision, value });
        }
    }
    Ok(Charges { sums, _guard: Some(guard) })
}

fn has_quotas(change: &Change<'_>) -> bool {
    let quotas = change.storage.resources().get("", "resourcequotas");
    quotas.is_some_and(|quotas| change.storage.view().count(quotas.prefix(change.namespace).as_bytes()) > 0)
}

/// What the change uses more of what a quota limits.
fn increase(change: &Change<'_>, object: &Object, quota: &Quota, hard: &Amounts) -> Result<Amounts> {
    let used = |object: Option<&Object>| -> Result<Amounts> {
        let counted = object.filter(|object| scope::matches(quota.spec(), change.kind, object));
        let all = counted.map(|object| quota::used_by(change.storage, change.namespace, change.kind.storage(), object));
        Ok(quota::only(&all.transpose()?.unwrap_or_default(), hard))
    };
    let before = used(change.old)?;
    let mut more = used(Some(object))?;
    for (name, amount) in &mut more {
        *amount = *amount - before.get(name).copied().unwrap_or_default();
    }
    more.retain(|_, amount| amount.sign() > 0);
    Ok(more)
}

/// Refuses a pod that does not say how much it needs of what a quota limits.
pub(super) fn constraints(change: &Change<'_>, object: &Object) -> Result<()> {
    // A pod that gets a deadline enters the quotas of the scope `Terminating`.
    let has_deadline = |pod: &Object| Pod::of(pod).spec().active_deadline_seconds().is_some();
    let enters_quota = change.is("", "pods") && change.old.is_none_or(|old| has_deadline(old) != has_deadline(object));
    if !(enters_quota || change.is_part("pods", "resize")) || !has_quotas(change) {
        return Ok(());
    }
    for quota in quota::all(change.storage, &change.storage.view(), change.namespace)? {
        let hard = quota.hard();
        let limited: Vec<&str> = hard.keys().map(String::as_str).collect();
        if scope::matches(quota.spec(), change.kind, object)
            && let Some(unsaid) = usage::unsaid(object, &limited)
        {
            return Err(change.forbidden(object.name(), &format!("failed quota: {}: {unsaid}", quota.name)));
        }
    }
    Ok(())
}

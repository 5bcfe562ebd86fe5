//! Counts what clients hold without a seat: open requests, watches and the memory of bodies and responses.
//!
//! Each is limited for one user, for the service accounts of one namespace together, and for all users together. The cluster's own
//! components have a total of their own, which other users cannot use up.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use kontiki_api::node_identity::NODES;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{hash, schema::service_account};
use crate::request::user::UserInfo;

const MIB: usize = 1 << 20;
/// A tenant that holds no more than this fraction of a user's limit is not refused for what others hold.
const GUARANTEED_FRACTION: usize = 32;

/// What is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Item {
    /// Requests from their arrival until their response is read, except those that stay open.
    Requests,
    /// Requests whose body has not arrived yet.
    Uploads,
    BodyBytes,
    ResponseBytes,
    Watches,
    /// Logs, exec, attach, port-forward and proxy, each of which holds a connection to a node.
    Streams,
}

impl Item {
    const COUNT: usize = 6;

    /// For a user, a namespace, and all users, on a master with ample memory.
    const fn limits(self) -> [usize; 3] {
        match self {
            Self::Requests => [1000, 2000, 8000],
            Self::Uploads => [200, 400, 4000],
            Self::BodyBytes => [32 * MIB, 64 * MIB, 128 * MIB],
            Self::ResponseBytes => [128 * MIB, 192 * MIB, 384 * MIB],
            Self::Watches => [5000, 10_000, 50_000],
            Self::Streams => [500, 1000, 3000],
        }
    }
}

/// Whom a request is counted against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(super) user: u64,
    /// The namespace of a service account; any other user is a tenant alone.
    pub(super) tenant: u64,
    /// Nodes, the control plane and the service accounts of `kube-system`.
    system: bool,
}

impl Owner {
    pub(crate) fn of(user: &UserInfo) -> Self {
        let own = hash(&user.name);
        match service_account(user) {
            Some(("kube-system", _)) => Self { user: own, tenant: !own, system: true },
            Some((namespace, _)) => Self { user: own, tenant: hash((namespace, "namespace")), system: false },
            None => {
                Self { user: own, tenant: !own, system: user.name.starts_with("system:kube-") || user.in_group(NODES) }
            }
        }
    }

    /// Identifies this tenant's writes to one resource in one namespace.
    pub(crate) fn writer_of(self, resource: &str, namespace: &str) -> u64 {
        hash((self.tenant, resource, namespace))
    }

    fn accounts(self) -> [u64; 3] {
        [self.user, self.tenant, u64::from(self.system)]
    }
}

/// A limit that a request would pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Exceeded {
    item: Item,
    /// An index into [`Item::limits`].
    scope: usize,
    limit: usize,
}

impl std::fmt::Display for Exceeded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let limit = self.limit;
        let scope = ["one user", "the service accounts of one namespace", "all users"][self.scope];
        let (limit, what) = match self.item {
            Item::Requests => (limit, "open requests"),
            Item::Uploads => (limit, "unfinished request bodies"),
            Item::BodyBytes => (limit / MIB, "MiB of request bodies"),
            Item::ResponseBytes => (limit / MIB, "MiB of unread responses"),
            Item::Watches => (limit, "open watches"),
            Item::Streams => (limit, "open log, exec, attach, port-forward and proxy streams"),
        };
        write!(f, "the limit of {limit} {what} for {scope} is reached")
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    accounts: Mutex<HashMap<u64, [usize; Item::COUNT]>>,
    /// Memory for responses has become free.
    freed: Notify,
    /// What the limits on memory are divided by; 0 counts as 1.
    divisor: AtomicUsize,
}

/// An amount that is counted until dropped.
pub(super) struct Charge {
    ledger: Arc<Ledger>,
    owner: Owner,
    item: Item,
    amount: usize,
}

impl Ledger {
    pub(super) fn shrink(&self, divisor: usize) {
        self.divisor.store(divisor, Ordering::Relaxed);
    }

    fn limits(&self, item: Item) -> [usize; 3] {
        let divisor_max = match item {
            Item::BodyBytes => 8,
            Item::ResponseBytes => 16,
            Item::Watches => 4,
            Item::Requests | Item::Uploads | Item::Streams => return item.limits(),
        };
        let divisor = self.divisor.load(Ordering::Relaxed).clamp(1, divisor_max);
        item.limits().map(|limit| limit / divisor)
    }

    /// A charge of nothing yet.
    pub(super) fn open(self: &Arc<Self>, owner: Owner, item: Item) -> Charge {
        Charge { ledger: self.clone(), owner, item, amount: 0 }
    }

    pub(super) fn charge(self: &Arc<Self>, owner: Owner, item: Item, amount: usize) -> Result<Charge, Exceeded> {
        let mut charge = self.open(owner, item);
        charge.resize(amount).map(|()| charge)
    }

    /// Waits until there is memory for a response.
    pub(super) async fn reserve(self: &Arc<Self>, owner: Owner, bytes: usize) -> Charge {
        loop {
            let freed = self.freed.notified();
            if let Ok(charge) = self.charge(owner, Item::ResponseBytes, bytes) {
                return charge;
            }
            freed.await;
        }
    }

    /// Refuses a user who is far over the limit through responses that could not be refused.
    pub(super) fn check_overdraft(&self, owner: Owner) -> Result<(), Exceeded> {
        let item = Item::ResponseBytes;
        let held = self.accounts.lock().get(&owner.tenant).map_or(0, |account| account[item as usize]);
        let limit = self.limits(item)[1];
        if held > 2 * limit { Err(Exceeded { item, scope: 1, limit }) } else { Ok(()) }
    }
}

impl Charge {
    /// Changes the amount, if the limits allow it. An amount over the user's limit counts as all of it, so it runs alone.
    pub(super) fn resize(&mut self, amount: usize) -> Result<(), Exceeded> {
        self.set(amount.min(self.ledger.limits(self.item)[0]), true)
    }

    /// The same for an amount that was an estimate: up to twice as much is granted without a check.
    pub(super) fn correct(&mut self, amount: usize) -> Result<(), Exceeded> {
        self.set(amount.min(self.ledger.limits(self.item)[0]), amount > 2 * self.amount)
    }

    /// Changes the amount, whatever the limits say.
    pub(super) fn force(&mut self, amount: usize) {
        self.set(amount, false).ok();
    }

    fn set(&mut self, amount: usize, checked: bool) -> Result<(), Exceeded> {
        if amount == self.amount {
            return Ok(());
        }
        let (item, keys) = (self.item, self.owner.accounts());
        let mut accounts = self.ledger.accounts.lock();
        if checked && amount > self.amount {
            let held = keys.map(|key| accounts.get(&key).map_or(0, |account| account[item as usize]));
            let (held, limits) = (held.map(|held| held - self.amount + amount), self.ledger.limits(item));
            let guaranteed = held[1] <= limits[0] / GUARANTEED_FRACTION;
            if let Some(scope) = (0..3).find(|scope| held[*scope] > limits[*scope]).filter(|_| !guaranteed) {
                return Err(Exceeded { item, scope, limit: limits[scope] });
            }
        }
        for key in keys {
            let account = accounts.entry(key).or_default();
            account[item as usize] = account[item as usize] - self.amount + amount;
            if *account == [0; Item::COUNT] {
                accounts.remove(&key);
            }
        }
        drop(accounts);
        if item == Item::ResponseBytes && amount < self.amount {
            self.ledger.freed.notify_waiters();
        }
        self.amount = amount;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.force(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(namespace: &str, name: &str) -> Owner {
        Owner::of(&UserInfo::service_account(namespace, name, ""))
    }

    #[test]
    fn neither_a_user_nor_a_namespace_nor_all_tenants_can_take_everything() {
        let ledger = Arc::new(Ledger::default());
        let take = |owner, amount| ledger.charge(owner, Item::Watches, amount).map_err(|error| error.to_string());
        let mut held = vec![take(account("a", "one"), 5000).unwrap()];
        let refused = take(account("a", "one"), 1).err().unwrap();
        assert_eq!(refused, "the limit of 5000 open watches for one user is reached");
        held.push(take(account("a", "two"), 5000).unwrap());
        assert!(take(account("a", "three"), 1).err().unwrap().contains("one namespace"));
        held.extend((0..8).map(|number| take(account(&number.to_string(), "one"), 5000).unwrap()));
        assert!(take(account("b", "one"), 1000).err().unwrap().contains("all users"));
        assert!(take(account("b", "one"), 100).is_ok(), "a small share is guaranteed");
        assert!(take(Owner::of(&UserInfo::new("system:node:n", [NODES])), 5000).is_ok());
        drop(held);
        assert!(ledger.accounts.lock().is_empty());
    }

    #[tokio::test]
    async fn a_response_over_the_limit_waits_until_it_is_alone() {
        let (ledger, owner) = (Arc::new(Ledger::default()), account("a", "one"));
        let small = ledger.reserve(owner, MIB).await;
        let mut huge = Box::pin(ledger.reserve(owner, 4096 * MIB));
        assert!(futures_util::poll!(&mut huge).is_pending());
        drop(small);
        let _huge = huge.await;
        assert!(ledger.charge(owner, Item::ResponseBytes, MIB).is_err());
        assert!(ledger.charge(account("b", "one"), Item::ResponseBytes, 100 * MIB).is_ok());
    }
}

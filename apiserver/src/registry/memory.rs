//! The memory budget: it keeps what users store and rewrite from exhausting every master at once (docs/decisions/0100).
//!
//! Each master publishes its [`record`], and the smallest master's gives the [`Limits`] of the store. Each follows its replica to
//! know the [`usage`] of every namespace, and counts the [`churn`] of its own clients. A write is refused when its namespace or
//! its writer has taken too much of what is still free, so the cause of a shortage is refused while there is room for the others.
//!
//! The masters do not coordinate these decisions, so a limit can be exceeded by the writes that the others have under way.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use api::status::Status;
use kontiki_api::phrase::MEMORY_BUDGET;
use parking_lot::Mutex;
use store::{Store, View};
use tokio::{sync::Notify, time::Instant};

use crate::{error::Result, registry::resource::Resource, request::flow_control::Owner, request::user::UserInfo};

mod churn;
pub(crate) mod record;
pub(crate) mod report;
mod usage;

use churn::Churn;
use record::Limits;
use usage::{Account, Usage};

/// A server with this budget has the highest limits on requests and watches.
pub(crate) const AMPLE_BUDGET: u64 = 2 << 30;
/// An update that adds no more than this is ordinary, such as that of an image or of a number of replicas.
const SMALL_GROWTH: u64 = 2048;
/// This part of the objects' share is kept for the cluster's own namespaces and for small updates.
const RESERVED_FRACTION: u64 = 16;
/// The user who announces that a master keeps crashing.
const API_ONLY: &str = "system:kontiki:api-only";
/// The refusals that wait for their Events.
const NOTICES_MAX: usize = 32;

/// The budget of one server. Without [`Self::enable`] it refuses nothing.
#[derive(Default)]
pub(crate) struct Memory {
    state: OnceLock<Mutex<State>>,
    /// What the admitted writes of this master are about to add.
    pending: AtomicU64,
    /// The memory of this master's machine, if it is known.
    pub(crate) machine: OnceLock<u64>,
    /// Where this master asks its node for memory, and where the node responds (docs/decisions/0141).
    pub(crate) files: OnceLock<[PathBuf; 2]>,
    /// Rings when there is a [`Notice`].
    pub(crate) noticed: Notify,
}

struct State {
    own: Limits,
    /// What this master's node has reserved, unless that is the whole budget.
    reserved: Option<u64>,
    /// The limits of the smallest master.
    limits: Limits,
    usage: Usage,
    churn: Churn,
    aged_at: Instant,
    notices: BTreeMap<(&'static str, String), Notice>,
}

/// A refusal to be told in an Event.
pub(crate) struct Notice {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    pub(crate) api_version: String,
    pub(crate) kind: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

/// Who writes which object.
pub(crate) struct Write<'a> {
    pub(crate) user: &'a UserInfo,
    /// The controllers, the scheduler or the API server itself.
    pub(crate) is_control_plane: bool,
    pub(crate) resource: &'a Resource,
    pub(crate) subresource: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

/// The growth of an admitted write, which counts as used until this is dropped.
pub(crate) struct Pending<'a>(&'a AtomicU64, u64);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Write<'_> {
    fn is_event(&self) -> bool {
        self.resource.root == usage::EVENTS
    }

    /// Whether the cluster itself depends on this write. The Events of a node are caused by its pods.
    fn is_vital(&self) -> bool {
        [crate::request::user::API_SERVER, API_ONLY].contains(&self.user.name.as_str())
            || self.user.node_name().is_some() && !self.is_event()
    }

    /// The bytes that the write adds, unless it is needed to keep objects running or to get rid of them.
    pub(crate) fn refusable_growth(&self, old: Option<usize>, new: usize) -> u64 {
        let growth = new.saturating_sub(old.unwrap_or(0)) as u64;
        let is_small = growth <= SMALL_GROWTH;
        let is_upkeep = old.is_some() && (self.is_control_plane || self.subresource == "scale");
        let is_quota = self.resource.root == usage::QUOTAS;
        if self.is_vital() || is_small && (is_upkeep || is_quota) { 0 } else { growth }
    }

    /// The control plane's writes in `kube-system`, such as the table of all routes, serve every tenant.
    fn may_be_throttled(&self) -> bool {
        !(self.is_vital() || self.is_control_plane && self.namespace == "kube-system")
    }

    fn writer(&self) -> u64 {
        Owner::of(self.user).writer_of(&self.resource.root, self.namespace)
    }

    fn describe_writer(&self) -> String {
        let place = if self.namespace.is_empty() { String::new() } else { format!(" in namespace {}", self.namespace) };
        format!("{:.256} on {}{place}", self.user.name, self.resource.kind.plural)
    }
}

impl Memory {
    /// Begins to enforce a budget. Returns whether there was none before.
    pub(crate) fn enable(&self, budget: u64, store: &Store) -> bool {
        let mut usage = Usage::default();
        usage.follow(&store.view());
        let own = Limits::of(budget, usage.total(), record::own(store));
        let (reserved, churn, notices) = Default::default();
        let limits = record::smallest(own, store);
        let state = State { own, reserved, limits, usage, churn, aged_at: Instant::now(), notices };
        self.state.set(Mutex::new(state)).inspect(|()| self.forget_growth()).is_ok()
    }

    /// Derives this master's own limits again, from a replica that is up to date.
    pub(crate) fn revise(&self, store: &Store) -> Option<Limits> {
        let mut state = self.state.get()?.lock();
        state.follow(&store.view());
        state.own = Limits::of(state.own.budget, state.usage.total(), record::own(store));
        Some(state.own)
    }

    /// Updates the node's reservation. Returns this master's limits within it, and the reservation that it wants.
    pub(crate) fn keep_to(&self, update: impl FnOnce(Option<u64>) -> Option<u64>) -> Option<(Limits, u64)> {
        let mut state = self.state.get()?.lock();
        state.reserved = update(state.reserved);
        Some((state.own.within(state.reserved), state.own.wanted(state.usage.total())))
    }

    /// Nobody knows at a start which namespace has grown lately. Whichever goes on growing must be refused before a larger one.
    pub(crate) fn forget_growth(&self) {
        if let Some(state) = self.state.get() {
            let state = &mut *state.lock();
            state.usage.cap_recent(state.limits.objects / 4);
        }
    }

    /// Follows the replica, and lets earlier writes fade. Returns how many bytes of history have to go.
    pub(crate) fn look(&self, store: &Store) -> Excess {
        let Some(state) = self.state.get() else { return Excess::default() };
        let (state, view, now) = (&mut *state.lock(), store.view(), Instant::now());
        state.limits = record::smallest(state.own.within(state.reserved), store);
        state.follow(&view);
        let passed = now - std::mem::replace(&mut state.aged_at, now);
        state.churn.age(passed);
        if !state.is_tight() {
            state.usage.age(passed);
        }
        let bytes = state.usage.history(&view).saturating_sub(state.history_limit());
        Excess { bytes, is_urgent: bytes > state.limits.history() }
    }

    /// Refuses a writer who replaces too many bytes too quickly.
    pub(crate) fn throttle(&self, write: &Write<'_>) -> Result<()> {
        let Some(state) = self.state.get().filter(|_| write.may_be_throttled()) else { return Ok(()) };
        let (writer, state) = (write.writer(), &mut *state.lock());
        let Some(rate) = state.churn.excessive_rate(writer, state.limits.history()) else { return Ok(()) };
        let message = format!(
            "the writes of {} replace {} a second, which would push other clients' history out of the masters' memory: \
             write less often, make the objects smaller, or raise --memory-budget and the masters' --kube-reserved",
            write.describe_writer(),
            report::size(rate)
        );
        self.notice(state, "WritesThrottled", write, &message);
        Err(Status::too_many_requests(message, 1).into())
    }

    /// Counts a version that becomes history against its writer.
    pub(crate) fn replace(&self, write: &Write<'_>, bytes: usize) {
        if let Some(state) = self.state.get() {
            let writer = write.writer();
            state.lock().churn.charge(writer, bytes as u64, || write.describe_writer());
        }
    }

    /// Refuses a write for whose growth its namespace has no room. `old` and `new` are the object's sizes.
    pub(crate) fn admit(
        &self,
        store: &Store,
        write: &Write<'_>,
        old: Option<usize>,
        new: usize,
    ) -> Result<Pending<'_>> {
        let growth = write.refusable_growth(old, new);
        let pending = self.pending.fetch_add(growth, Ordering::Relaxed) + growth;
        let admitted = Pending(&self.pending, growth);
        let Some(state) = self.state.get().filter(|_| growth > 0) else { return Ok(admitted) };
        let (mut state, view) = (state.lock(), store.view());
        // With a quarter in use nobody is refused, and this bound of the use needs no look at any key.
        if usage::upper_bound(&view) + pending < state.limits.objects / 4 {
            return Ok(admitted);
        }
        state.follow(&view);
        let key = write.resource.key(write.namespace, write.name);
        let account = Account::of(key.as_bytes());
        let is_small_update = old.is_some() && growth <= SMALL_GROWTH;
        let allowance = state.allowance(account, pending, is_small_update);
        // Operators go on in a namespace that is full, but leave half of the reserve to the cluster's own.
        let is_upkeep = is_small_update && (write.subresource == "status" || write.resource.kind.plural == "leases");
        let upkeep_limit = state.limits.objects - state.limits.objects / RESERVED_FRACTION / 2;
        let held = state.usage.of(account);
        // The other writes that are under way may be of the same namespace.
        if held.recent + pending <= allowance || is_upkeep && state.usage.total() + pending <= upkeep_limit {
            return Ok(admitted);
        }
        let [held, total, limit] = [held.bytes, state.usage.total(), state.limits.objects].map(report::size);
        let message = format!(
            "exceeded {MEMORY_BUDGET}: {account} take {held}, and all objects {total} of {limit}; \
             delete some, or {}",
            record::remedy(state.own, state.limits, store)
        );
        self.notice(
            &mut state,
            "MemoryBudgetExceeded",
            write,
            &format!("refused {}: {message}", write.describe_writer()),
        );
        Err(Status::forbidden(write.resource.kind.resource(), write.name, &message).into())
    }

    fn notice(&self, state: &mut State, reason: &'static str, write: &Write<'_>, message: &str) {
        if state.notices.len() < NOTICES_MAX {
            state.notices.entry((reason, write.namespace.to_owned())).or_insert_with(|| Notice {
                reason,
                message: message.to_owned(),
                api_version: write.resource.kind.api_version(),
                kind: write.resource.kind.kind.to_owned(),
                namespace: write.namespace.to_owned(),
                name: format!("{:.253}", write.name),
            });
            self.noticed.notify_one();
        }
    }

    /// The refusals since the last call: one for each reason and namespace.
    pub(crate) fn take_notices(&self) -> Vec<Notice> {
        let notices = self.state.get().map(|state| std::mem::take(&mut state.lock().notices));
        notices.unwrap_or_default().into_values().collect()
    }
}

/// History beyond its limit.
#[derive(Default)]
pub(crate) struct Excess {
    pub(crate) bytes: u64,
    /// There is so much that the leader does not seem to compact it.
    pub(crate) is_urgent: bool,
}

impl State {
    fn follow(&mut self, view: &View) {
        let replaced = self.usage.follow(view);
        self.churn.add(replaced);
    }

    /// How much the account may have grown recently. One that may not create any more can still change what it has.
    fn allowance(&self, account: Account<'_>, pending: u64, is_small_update: bool) -> u64 {
        let reserved = if is_small_update || account.is_system() { 0 } else { self.limits.objects / RESERVED_FRACTION };
        account.allowance(self.limits.objects.saturating_sub(self.usage.total() + pending + reserved))
    }

    /// Whether objects take so much that namespaces may be refused.
    fn is_tight(&self) -> bool {
        self.usage.total() > self.limits.objects / 3 * 2
    }

    /// History may use what objects leave free, so that deleting many does not shorten it.
    fn history_limit(&self) -> u64 {
        self.limits.history() + self.limits.object_share().saturating_sub(self.usage.total())
    }
}

//! API Priority and Fairness, and the other bounds that keep one client from taking the server from the others.
//!
//! A [`Ticket`] takes a request through these steps:
//!
//! 1. [`schema`]: the first matching FlowSchema gives its priority level and its flow.
//! 2. [`ledger`]: it counts against its user's open requests, and its body against the user's memory. It has no seat yet.
//! 3. [`level`]: it waits in a fair queue for as many seats as its [`Cost`] says. [`borrowing`] moves idle seats between levels.
//! 4. [`cpu`]: expensive work runs outside the request threads, shared fairly between users.
//! 5. The seats are freed before the response is sent. Its memory counts until the client has read it.
//!
//! This module reads nothing from the store: [`FlowControl::replace`] is given the objects.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
    time::Duration,
};

use apimachinery::{
    collect::CollectMap as _,
    view::{
        self, Unstructured, View as _,
        flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration},
    },
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::Value;
use tokio::{sync::watch, time::Instant};

mod backlog;
mod borrowing;
pub(crate) mod connections;
mod cpu;
pub(crate) mod debug;
pub(crate) mod defaults;
mod ledger;
mod level;
mod metrics;
mod schema;
mod ticket;

pub(crate) use backlog::Backlog;
pub(crate) use cpu::Load;
pub(crate) use ledger::Owner;
pub(crate) use ticket::{Cost, Reader, ResponseSize, Ticket};

use cpu::Cpu;
use ledger::Ledger;
use level::{Level, LevelSpec};
use metrics::Metrics;
use schema::Schema;

/// The seats of one server: Kubernetes' default of 400 reads and 200 writes.
const SEATS: usize = 600;
/// A level that is short of seats asks the others at most this often.
const REBALANCE: Duration = Duration::from_millis(100);
/// A level keeps seats for its highest demand in this period and the one before.
const DEMAND_PERIOD: Duration = Duration::from_secs(10);

/// The two kinds of objects that configure flow control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    FlowSchema,
    PriorityLevel,
}

impl ObjectKind {
    pub(crate) const ALL: [Self; 2] = [Self::FlowSchema, Self::PriorityLevel];

    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::FlowSchema => "flowschemas",
            Self::PriorityLevel => "prioritylevelconfigurations",
        }
    }

    pub(crate) fn of(object: &Value) -> Self {
        if Unstructured::of(object).kind() == "FlowSchema" { Self::FlowSchema } else { Self::PriorityLevel }
    }
}

/// Objects of one kind by name.
pub(crate) type Objects = BTreeMap<String, Value>;

/// The flow control of one server.
pub(crate) struct FlowControl {
    table: ArcSwap<Table>,
    sources: Mutex<Sources>,
    changes: watch::Sender<()>,
    balanced: Mutex<Balanced>,
    ledger: Arc<Ledger>,
    cpu: Arc<Cpu>,
    metrics: Metrics,
}

/// The configuration in force.
struct Table {
    /// In the order of matching.
    schemas: Vec<Arc<Schema>>,
    /// For a user who is in neither of the groups that `catch-all` names.
    fallback: Arc<Schema>,
    levels: BTreeMap<String, Arc<Level>>,
}

/// What the table is made from, by [`ObjectKind`].
#[derive(Default)]
struct Sources {
    stored: [Objects; 2],
    /// The mandatory objects, and the suggested ones until they are first seen in the store. A new cluster is protected before
    /// they are written.
    built_in: [Objects; 2],
}

struct Balanced {
    at: Instant,
    period_start: Instant,
}

impl FlowControl {
    /// Flow control with Kubernetes' default objects.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let mut sources = Sources::default();
        for object in defaults::objects() {
            sources.built_in[ObjectKind::of(&object) as usize].insert(name(&object).to_owned(), object);
        }
        let (metrics, now) = (Metrics::register(registry), Instant::now());
        let flow_control = Self {
            table: ArcSwap::from_pointee(Table::new(&sources, &BTreeMap::new(), &metrics)),
            sources: Mutex::new(sources),
            changes: watch::Sender::new(()),
            balanced: Mutex::new(Balanced { at: now, period_start: now }),
            ledger: Arc::default(),
            cpu: Arc::new(Cpu::new(std::thread::available_parallelism().map_or(1, usize::from))),
            metrics,
        };
        flow_control.rebalance(true);
        flow_control
    }

    /// Divides the limits on what clients hold in memory, for a master with a small budget.
    pub(crate) fn shrink(&self, divisor: u64) {
        self.ledger.shrink(usize::try_from(divisor).unwrap_or(usize::MAX));
    }

    /// Puts these objects in force in place of the earlier ones of their kind. Requests that wait keep their places.
    pub(crate) fn replace(&self, kind: ObjectKind, objects: Objects) {
        let mut sources = self.sources.lock();
        sources.built_in[kind as usize].retain(|name, _| defaults::is_mandatory(name) || !objects.contains_key(name));
        sources.stored[kind as usize] = objects;
        self.table.store(Arc::new(Table::new(&sources, &self.table.load().levels, &self.metrics)));
        self.rebalance(true);
        self.changes.send_replace(());
    }

    /// The objects that were last given to [`Self::replace`].
    pub(crate) fn stored(&self, kind: ObjectKind) -> Objects {
        self.sources.lock().stored[kind as usize].clone()
    }

    /// Tells of each [`Self::replace`].
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Divides the seats among the levels again, unless that was just done and it is not `urgent`.
    fn rebalance(&self, urgent: bool) {
        let (mut balanced, now) = (self.balanced.lock(), Instant::now());
        if !urgent && now < balanced.at + REBALANCE {
            return;
        }
        balanced.at = now;
        let periods = (now - balanced.period_start).as_secs() / DEMAND_PERIOD.as_secs();
        if periods > 0 {
            balanced.period_start = now;
        }
        let table = self.table.load();
        let claims: Vec<_> = table.levels.values().map(|level| level.claim(periods)).collect();
        for (level, seats) in table.levels.values().zip(borrowing::divide(SEATS, &claims)) {
            level.set_seats(seats);
        }
    }

    /// Updates the gauges of the levels. Returns how many reads and how many writes hold seats.
    pub(crate) fn observe(&self) -> [usize; 2] {
        self.rebalance(false);
        let levels: Vec<_> = self.table.load().levels.values().map(|level| level.snapshot()).collect();
        self.metrics.observe(&levels);
        [0, 1].map(|sort| levels.iter().map(|level| level.executing[sort]).sum())
    }
}

impl Table {
    fn new(sources: &Sources, before: &BTreeMap<String, Arc<Level>>, metrics: &Metrics) -> Self {
        let objects = |kind: ObjectKind| {
            let (stored, built_in) = (&sources.stored[kind as usize], &sources.built_in[kind as usize]);
            stored.iter().chain(built_in.iter().filter(|(name, _)| !stored.contains_key(*name)))
        };
        let mut levels = BTreeMap::new();
        for (name, object) in objects(ObjectKind::PriorityLevel) {
            let level = before.get(name).cloned().unwrap_or_else(|| Arc::new(Level::new(name)));
            let object = PriorityLevelConfiguration::of(object);
            level.configure(LevelSpec::of(object));
            levels.insert(name.clone(), (level, object));
        }
        // A schema without its level is dangling, and matches nothing.
        let schema = |object: &Value| {
            let (level, level_object) = levels.get(level_of(object))?;
            Some(Arc::new(Schema::new(FlowSchema::of(object), level.clone(), *level_object, metrics)))
        };
        let mut schemas: Vec<_> = objects(ObjectKind::FlowSchema).filter_map(|(_, object)| schema(object)).collect();
        schemas.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
        let fallback = schemas.iter().find(|schema| schema.name == defaults::CATCH_ALL).cloned();
        let fallback = fallback.expect("the mandatory objects are built in, and validation fixes their spec");
        Self { schemas, fallback, levels: levels.into_iter().map(|(name, (level, _))| (name, level)).collect_map() }
    }
}

/// The name of an object.
pub(crate) fn name(object: &Value) -> &str {
    view::metadata(object).name()
}

/// The name of the level that a FlowSchema refers to.
pub(crate) fn level_of(schema: &Value) -> &str {
    FlowSchema::of(schema).spec().priority_level_configuration().name()
}

/// A hash that is the same in every run, so that a simulation can be repeated.
fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

#[cfg(test)]
mod tests;

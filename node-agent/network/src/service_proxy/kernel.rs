//! Programs the proxy's tables, restores them when another program changes them, and deletes stale conntrack entries.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::claims::Update;
use super::frontends::{Frontend, Protocol};
use super::links::Links;
use super::ruleset::Ruleset;
use super::{Filter, Known};
use crate::network::families;
use crate::network::netfilter::conntrack::Flow;
use crate::network::netfilter::nf_tables::Batch;
use crate::network::netfilter::{Family, Socket};
use crate::tasks::blocking;

/// A search for unanswered connections walks the kernel's whole table, so the removals of this time share one. It comes before TCP
/// repeats its first packet, after a second.
pub(super) const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// The packet filter.
pub(super) struct Kernel {
    state: Arc<Mutex<State>>,
    postponed_search: Option<AbortOnDropHandle<()>>,
}

struct State {
    socket: Option<Socket>,
    tables: Vec<Table>,
    /// The generation of nf_tables at which the tables were known to be intact.
    intact_at: Option<u32>,
    /// Until then, only an urgent search for stale flows is made.
    next_search: Instant,
}

/// The table of one IP version. That of IPv6 exists only while there are such Services.
struct Table {
    family: Family,
    name: String,
    links: Links,
    wanted: Ruleset,
    /// Whether the kernel has `wanted`. If not, nobody knows what it has.
    is_programmed: bool,
    /// Frontends whose flows may lead to former endpoints.
    stale: BTreeSet<Frontend>,
}

impl Kernel {
    pub(super) fn new(name: &str, links: &Links) -> Self {
        let table = |family| Table {
            family,
            name: name.to_owned(),
            links: links.clone(),
            wanted: Ruleset::new(family),
            is_programmed: false,
            stale: BTreeSet::new(),
        };
        let tables = families().map(table).collect();
        let state = State { socket: None, tables, intact_at: None, next_search: Instant::now() };
        Self { state: Arc::new(Mutex::new(state)), postponed_search: None }
    }
}

/// Removes the tables of this name. Blocks.
pub(super) fn remove(name: &str) -> io::Result<()> {
    let mut socket = Socket::open()?;
    families().try_for_each(|family| discard_all(&mut socket, family, name).map(drop))
}

/// The name of the copy that serves while a table is replaced.
fn stand_in(name: &str) -> String {
    format!("{name}-next")
}

/// The name of the table that exists while connections are reset.
pub(super) fn resetting(name: &str) -> String {
    format!("{name}-reset")
}

/// Removes the temporary tables that a crash may have left. Returns the number of transactions.
fn discard_temporary(socket: &mut Socket, family: Family, name: &str) -> io::Result<u32> {
    [stand_in(name), resetting(name)].iter().map(|name| discard(socket, family, name).map(u32::from)).sum()
}

/// Removes those and the table itself.
fn discard_all(socket: &mut Socket, family: Family, name: &str) -> io::Result<u32> {
    Ok(discard_temporary(socket, family, name)? + u32::from(discard(socket, family, name)?))
}

/// Returns whether there was such a table.
pub(super) fn discard(socket: &mut Socket, family: Family, name: &str) -> io::Result<bool> {
    if !socket.has_table_in(family, name)? {
        return Ok(false);
    }
    let mut batch = Batch::of(family, name);
    batch.delete_table();
    socket.commit(batch).map(|()| true)
}

impl Filter for Kernel {
    async fn sync(&mut self, _known: &Known, update: Update, check: bool) -> io::Result<()> {
        let state = self.state.clone();
        let due = blocking(move || state.lock().sync(&update, check)).await?;
        self.postponed_search =
            due.map(|due| AbortOnDropHandle::new(tokio::spawn(search_at(due, self.state.clone()).boxed())));
        Ok(())
    }
}

async fn search_at(due: Instant, state: Arc<Mutex<State>>) {
    sleep_until(due).await;
    let search = move || {
        let mut state = state.lock();
        // Without a socket the last sync has failed, and its retry searches.
        if let Some(mut socket) = state.socket.take() {
            state.delete_stale_flows(&mut socket, false);
            state.socket = Some(socket);
        }
    };
    spawn_blocking(search).await.ok();
}

impl State {
    /// Returns when to search for stale flows, if some may be left.
    fn sync(&mut self, update: &Update, check: bool) -> io::Result<Option<Instant>> {
        // The update is taken over first: it does not come again if anything fails.
        let changes: Vec<Option<Batch>> = self.tables.iter_mut().map(|table| table.take(update)).collect();
        let mut socket = self.socket.take().map_or_else(Socket::open, Ok)?;
        let mut generation = socket.generation()?;
        let (mut is_intact, mut result) = (self.intact_at.take() == Some(generation), Ok(()));
        for (table, change) in self.tables.iter_mut().zip(changes) {
            match table.program(&mut socket, change) {
                Ok(committed) => generation = generation.wrapping_add(committed),
                Err(error) => result = Err(error),
            }
        }
        // While only this proxy changes the kernel's rules, a check reads nothing but the generation.
        if check && !is_intact {
            for table in self.tables.iter_mut().filter(|table| table.is_programmed) {
                table.check(&mut socket)?;
            }
            is_intact = true;
        }
        self.delete_stale_flows(&mut socket, update.is_urgent);
        result?;
        self.intact_at = is_intact.then_some(generation);
        self.socket = Some(socket);
        Ok(self.stale().next().map(|_| self.next_search))
    }

    fn stale(&self) -> impl Iterator<Item = &Frontend> {
        self.tables.iter().flat_map(|table| &table.stale)
    }

    /// A UDP flow never waits, because it loses every datagram meanwhile.
    fn delete_stale_flows(&mut self, socket: &mut Socket, is_urgent: bool) {
        let now = Instant::now();
        if self.stale().any(|frontend| is_urgent || now >= self.next_search || is_udp(frontend)) {
            self.next_search = now + SEARCH_INTERVAL;
            self.tables.iter_mut().for_each(|table| table.delete_stale_flows(socket));
        }
    }
}

impl Table {
    fn is_needed(&self) -> bool {
        self.family == Family::V4 || !self.wanted.is_empty()
    }

    /// Returns the transaction for an update, or `None` if the whole table has to be replaced.
    fn take(&mut self, update: &Update) -> Option<Batch> {
        let (was_needed, mut batch) = (self.is_needed(), Batch::of(self.family, &self.name));
        for (frontend, now) in &update.frontends {
            let before = self.wanted.frontends().get(frontend);
            // Connections that began before the Service existed were not translated.
            let is_new = before.is_none() && now.is_some() && Family::of(frontend.address) == self.family;
            let sets = before.into_iter().flat_map(|it| it.inside.iter().chain([&it.endpoints, &it.suspected]));
            let stays =
                |endpoint| now.as_ref().is_some_and(|now| now.has(endpoint) || now.suspected.contains(endpoint));
            if is_new || !sets.flatten().all(stays) {
                self.stale.insert(*frontend);
            }
        }
        let changed = self.wanted.update(update, &mut batch);
        self.stale.extend(changed.into_iter().filter(is_udp));
        (std::mem::take(&mut self.is_programmed) && was_needed == self.is_needed()).then_some(batch)
    }

    /// Returns how many transactions that took.
    fn program(&mut self, socket: &mut Socket, change: Option<Batch>) -> io::Result<u32> {
        let committed = match change {
            Some(batch) if batch.is_empty() => 0,
            Some(batch) => socket.commit(batch).map(|()| 1)?,
            None if self.is_needed() => {
                // While there was no table, flows began that lead nowhere.
                self.stale.extend(self.wanted.frontends().keys());
                self.replace(socket)?
            }
            None => discard_all(socket, self.family, &self.name)?,
        };
        self.is_programmed = true;
        Ok(committed)
    }

    /// A packet that is within a table at the moment of its replacement finds its maps empty, and would leave untranslated. So a
    /// copy stands by. Returns the number of transactions.
    fn replace(&self, socket: &mut Socket) -> io::Result<u32> {
        let (copy, is_in_use) = (stand_in(&self.name), socket.has_table_in(self.family, &self.name)?);
        if is_in_use {
            socket.commit(self.wanted.whole(&copy, &self.links))?;
        }
        socket.commit(self.wanted.whole(&self.name, &self.links))?;
        Ok(1 + u32::from(is_in_use) + discard_temporary(socket, self.family, &self.name)?)
    }

    fn check(&mut self, socket: &mut Socket) -> io::Result<()> {
        if self.is_needed() && !socket.holds(&self.wanted.whole(&self.name, &self.links))? {
            tracing::warn!(table = self.name, "another program changed the rules of Services; restoring them");
            self.is_programmed = false;
            self.program(socket, None)?;
        }
        Ok(())
    }

    /// The kernel keeps a UDP flow's translation for as long as its client sends. It keeps that of an unanswered connection too,
    /// for the client's next attempt and for whoever uses its port next.
    fn delete_stale_flows(&mut self, socket: &mut Socket) {
        if self.stale.is_empty() || !self.is_programmed {
            return;
        }
        let frontend =
            |flow: &Flow| Frontend { address: flow.to.0, protocol: Protocol(flow.protocol), port: flow.to.1 };
        let backends = |flow: &Flow| self.wanted.frontends().get(&frontend(flow));
        let is_stale = |flow: &Flow| {
            self.stale.contains(&frontend(flow)) && !backends(flow).is_some_and(|it| it.has(&flow.answered_by))
        };
        let is_suspected = |flow: &Flow| backends(flow).is_some_and(|it| it.suspected.contains(&flow.answered_by));

        let has_suspects = |at: &Frontend| self.wanted.frontends().get(at).is_some_and(|it| !it.suspected.is_empty());
        let mut result = Ok(0);
        if self.stale.iter().any(|frontend| !is_udp(frontend) || has_suspects(frontend)) {
            result = socket.forget_unanswered(self.family, is_stale);
        }
        if self.stale.iter().any(is_udp) {
            let must_move = |flow: &Flow| flow.protocol == Protocol::UDP.0 && is_stale(flow) && !is_suspected(flow);
            result = result.and(socket.forget(self.family, must_move));
        }
        match result {
            Ok(_) => self.stale.clear(),
            Err(error) => tracing::warn!(%error, "cannot delete the conntrack entries of removed endpoints"),
        }
    }
}

fn is_udp(frontend: &Frontend) -> bool {
    frontend.protocol == Protocol::UDP
}

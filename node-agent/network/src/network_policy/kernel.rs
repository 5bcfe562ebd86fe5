//! Keeps the kernel's table equal to the state: by small transactions, or by replacing it. All of it blocks.

use std::io;

use super::chains::Chain;
use super::policy::Direction;
use super::state::State;
use super::table::{Changes, Table};
use crate::network::netfilter::Socket;
use crate::network::netfilter::nf_tables::Batch;
use crate::network::veth::hex;

/// One agent's table.
#[derive(Debug, Default)]
pub(super) struct Kernel {
    name: String,
    /// It stays open: closing it waits until the kernel has freed what was deleted.
    socket: Option<Socket>,
    present: Present,
    /// The generation of nf_tables when the last round of checks began.
    checked: Option<u32>,
}

#[derive(Debug, Default)]
enum Present {
    #[default]
    Unknown,
    Nothing,
    Table(Box<Table>),
}

impl Kernel {
    /// `agent` is unique for an agent on its machine.
    pub(super) fn new(agent: &str) -> Self {
        let suffix = hex(agent, 4);
        Self { name: format!("kontiki-policies-{suffix}"), ..Self::default() }
    }

    /// Whether the kernel has all that `state` says.
    pub(super) fn is_current(&self, state: &State) -> bool {
        match self.present {
            Present::Unknown => false,
            Present::Nothing => !state.has_policies() && !state.has_changes(),
            Present::Table(_) => state.has_policies() && !state.has_changes(),
        }
    }

    /// How many pods are isolated in each direction, if the table is as it should be.
    pub(super) fn isolated(&self) -> Option<[usize; 2]> {
        match &self.present {
            Present::Unknown => None,
            Present::Nothing => Some([0, 0]),
            Present::Table(table) => Some(table.isolated()),
        }
    }

    /// Brings the table to `state`.
    pub(super) fn sync(&mut self, state: &mut State) -> io::Result<()> {
        let changes = state.take_changes();
        match std::mem::take(&mut self.present) {
            Present::Nothing if !state.has_policies() => self.present = Present::Nothing,
            _ if !state.has_policies() => self.remove()?,
            Present::Table(mut table) => {
                let mut batch = Batch::inet(&self.name);
                table.apply(&changes, &mut batch);
                match self.commit(batch) {
                    Ok(()) => self.present = Present::Table(table),
                    Err(error) => {
                        tracing::warn!(%error, "cannot update the rules of NetworkPolicies; replacing them");
                        self.replace(state.take_everything())?;
                    }
                }
            }
            Present::Unknown | Present::Nothing => self.replace(state.take_everything())?,
        }
        Ok(())
    }

    /// Replaces the table in one transaction. If the kernel refuses the rules, isolated pods get no new connection at all.
    pub(super) fn replace(&mut self, mut everything: Changes) -> io::Result<()> {
        let error = match self.load(&everything) {
            Ok(table) => {
                self.present = Present::Table(Box::new(table));
                return Ok(());
            }
            Err(error) => error,
        };
        for subject in everything.subjects.iter_mut().filter_map(|(_, subject)| subject.as_mut()) {
            for (chain, direction) in subject.chains.iter_mut().zip(Direction::BOTH) {
                *chain = chain.is_some().then(|| Chain::of_pod(direction, Vec::new()));
            }
        }
        let consequence = match self.load(&everything) {
            Ok(_) => "new connections of isolated pods are dropped",
            Err(_) => "running pods keep the rules that the kernel has, if any",
        };
        Err(io::Error::new(
            error.kind(),
            format!("the kernel refuses the table inet {}: {error}; {consequence}", self.name),
        ))
    }

    fn load(&mut self, everything: &Changes) -> io::Result<Table> {
        let mut batch = Batch::inet(&self.name);
        let mut table = Table::new(&mut batch);
        table.apply(everything, &mut batch);
        self.commit(batch)?;
        Ok(table)
    }

    /// Finds out whether another program has removed or changed the table. The next [`Self::sync`] then replaces it.
    pub(super) fn check(&mut self) {
        let (Present::Table(table), Some(socket)) = (&mut self.present, &mut self.socket) else { return };
        if table.is_between_checks() {
            // Nothing has changed since the last full round of checks began.
            let generation = socket.generation().ok();
            if std::mem::replace(&mut self.checked, generation) == generation && generation.is_some() {
                return;
            }
        }
        let mut expected = Batch::inet(&self.name);
        table.describe(&mut expected);
        if !socket.holds(&expected).unwrap_or(false) {
            tracing::warn!(table = self.name, "another program changed the rules of NetworkPolicies; restoring them");
            self.present = Present::Unknown;
        }
    }

    /// Whether the kernel has the table, which it has while the cluster has a policy.
    pub(super) fn has_table(&self) -> io::Result<bool> {
        Ok(Socket::open()?.chains()?.iter().any(|chain| chain.table == self.name))
    }

    pub(super) fn remove(&mut self) -> io::Result<()> {
        if self.has_table()? {
            let mut batch = Batch::inet(&self.name);
            batch.discard_table();
            self.commit(batch)?;
        }
        self.present = Present::Nothing;
        Ok(())
    }

    fn commit(&mut self, batch: Batch) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        // After a failure the socket may hold unread errors, and is dropped.
        let mut socket = self.socket.take().map_or_else(Socket::open, Ok)?;
        socket.commit(batch)?;
        self.socket = Some(socket);
        Ok(())
    }
}

//! The changes of role that this member has caused, each with its reason.

use super::replica::Replica;

/// A subscriber that lags by more changes misses the oldest.
pub(crate) const QUEUED_MAX: usize = 32;

/// How a member's role has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// It has replaced another leader.
    Elected,
    /// It has offered leadership to another voter.
    SteppedDown,
    /// It was a spare, and now votes.
    Promoted,
    /// It was a voter, and is now a spare.
    Demoted,
}

/// One change of a member's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The member's name.
    pub name: String,
    /// What has changed.
    pub transition: Transition,
    /// A clause that can follow "because".
    pub reason: &'static str,
}

impl Replica {
    /// Logs the change, and passes it to the subscribers.
    pub(crate) fn report_role_change(&self, member: u64, transition: Transition, reason: &'static str) {
        let name = self.nodes().remove(&member).map_or_default(|info| info.name);
        tracing::info!(name, member = format!("{member:016x}"), ?transition, reason, "a member's role has changed");
        // There need not be a subscriber.
        self.role_changes.send(RoleChange { name, transition, reason }).ok();
    }
}

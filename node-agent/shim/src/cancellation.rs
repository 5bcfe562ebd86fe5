//! Cuts the wait for a hook or an OCI runtime's command short when a new agent waits for the shim.
//!
//! An agent that starts serves no pod until every shim has told it its state. The time counts from the agent's arrival and not
//! for each program, so several that hang do not add up.

use std::{
    cell::{Cell, RefCell},
    os::fd::OwnedFd,
    rc::Rc,
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec};

/// For a start, an exec or a signal, which the new agent asks for again.
pub(crate) const WORK_GRACE: Duration = Duration::from_secs(1);
/// For `poststop` hooks and deletions, which follow a start that was cut short.
pub(crate) const CLEANUP_GRACE: Duration = Duration::from_secs(2);
/// Why a program was killed.
pub(crate) const REASON: &str = "killed because the agent has restarted";

thread_local! {
    static LISTENER: RefCell<Option<Rc<OwnedFd>>> = const { RefCell::new(None) };
    static ARRIVAL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Names the socket to which agents connect.
pub(crate) fn watch(listener: Rc<OwnedFd>) {
    LISTENER.set(Some(listener));
}

/// An agent has connected, and waits until its first request is read.
pub(crate) fn agent_waits() {
    ARRIVAL.set(ARRIVAL.get().or_else(|| Some(Instant::now())));
}

/// No agent that has been accepted waits any more.
pub(crate) fn reset() {
    ARRIVAL.set(None);
}

/// Whether a new agent has waited for `grace`.
pub(crate) fn is_due(grace: Duration) -> bool {
    if LISTENER.with_borrow(|listener| listener.as_deref().is_some_and(has_connection)) {
        agent_waits();
    }
    ARRIVAL.get().is_some_and(|arrival| arrival.elapsed() >= grace)
}

fn has_connection(listener: &OwnedFd) -> bool {
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    rustix::event::poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&at_once)) == Ok(1)
}

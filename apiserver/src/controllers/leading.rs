//! Runs a task only while this master is the acting leader.
//!
//! The loop starts the task with the fence of the current term, and drops it at every change of leadership. So at most one instance
//! runs, and each term begins with a new one. A deposed leader may learn of that late; the store refuses what it writes meanwhile,
//! provided that the task sends the fence with each write. The task must be safe to drop at any `await`.

use tokio_util::sync::CancellationToken;

use crate::{request::user::Fence, server::Server};

/// Returns when `stop` is cancelled, the store has stopped, or the future from `lead` ends.
pub(crate) async fn while_leading<F: Future>(server: &Server, stop: &CancellationToken, lead: impl Fn(Fence) -> F) {
    let mut leadership = server.storage.store().leadership();
    loop {
        let now = *leadership.borrow_and_update();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            _ = lead(Fence { term: now.term }), if now.acting => return,
        }
    }
}

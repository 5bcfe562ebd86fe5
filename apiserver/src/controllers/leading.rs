//! Runs a task for as long as this master is the one that acts.

use std::sync::Arc;

use crate::{request::user::Fence, server::Server};

/// Starts `lead` with the term's fence whenever this master acts, and drops it at each change of leadership. Returns at
/// shutdown, or when `lead` does.
pub(super) async fn while_leading<F: Future<Output = ()>>(server: Arc<Server>, lead: impl Fn(Arc<Server>, Fence) -> F) {
    let mut leadership = server.storage.store().leadership();
    loop {
        let now = *leadership.borrow_and_update();
        tokio::select! {
            biased;
            () = server.shutdown.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            () = lead(server.clone(), Fence { term: now.term }), if now.acting => return,
        }
    }
}

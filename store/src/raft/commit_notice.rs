//! Telling a follower how far the log is committed, without a message for it where entries follow anyway.
//!
//! openraft sends an append without entries after each commit. Where writes follow each other closely that is a third of all
//! messages, and each wakes a follower just before the next entries do, which say the same. So such a notice waits a moment for
//! them: but not the first after a pause, and never one to a follower whose own clients may be waiting for it.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout};

use super::type_config::Types;

/// A notice that comes so soon after the last one waits, and so long at most.
const CLOSE: Duration = Duration::from_millis(2);

/// The requests of one stream, without the notices that the next request overtakes.
pub(super) fn thin_out(
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin,
    has_clients: impl Fn() -> bool + Send,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send {
    stream::unfold((requests.fuse(), has_clients, None::<Instant>), async |(mut requests, has_clients, mut last)| {
        let mut request = requests.next().await?;
        if request.entries.is_empty()
            && last.replace(Instant::now()).is_some_and(|last| last.elapsed() < CLOSE)
            && !has_clients()
            && let Ok(Some(next)) = timeout(CLOSE, requests.next()).await
        {
            request = next;
        }
        Some((request, (requests, has_clients, last)))
    })
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::type_config::{Entry, LogId, Vote};

    /// Requests come at these milliseconds, with so many entries; the same of what is sent.
    async fn sent(requests: &[(u64, usize)], has_clients: bool) -> Vec<(u128, usize)> {
        let start = Instant::now();
        let requests = stream::iter(requests.to_vec()).then(|(at, entries)| async move {
            tokio::time::sleep_until(start + Duration::from_millis(at)).await;
            let entry = |_| Entry { log_id: LogId::new_term_index(1, 1), payload: EntryPayload::Blank };
            let entries = (0..entries).map(entry).collect();
            AppendEntriesRequest { vote: Vote::new_committed(1, 1), prev_log_id: None, leader_commit: None, entries }
        });
        let sent = thin_out(Box::pin(requests), move || has_clients);
        sent.map(|request| (start.elapsed().as_millis(), request.entries.len())).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn notices_between_close_writes_are_left_out_and_the_last_one_comes_late() {
        let requests = [(0, 1), (1, 0), (1, 1), (2, 0), (2, 1), (3, 0), (50, 1), (51, 0)];
        assert_eq!(sent(&requests, false).await, [(0, 1), (1, 0), (1, 1), (2, 1), (5, 0), (50, 1), (51, 0)]);
        assert_eq!(sent(&requests, true).await, requests.map(|(at, entries)| (at.into(), entries)));
    }
}

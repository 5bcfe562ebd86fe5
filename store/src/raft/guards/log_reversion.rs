//! Drops the responses that a follower sent before it lost part of its log.
//!
//! Heartbeats have their own connection, so one can report the loss while an earlier response to entries or to a snapshot is still
//! in flight. openraft would count that response afterwards, and could commit entries that no majority holds. So the conflict is
//! reported only after every call that was open at that moment has ended.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

/// The error of a call that was ended.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the follower lost part of its log during the call")]
pub(crate) struct Reverted;

/// The calls to one follower since it last lost entries.
#[derive(Default)]
struct Generation {
    ended: CancellationToken,
    calls: TaskTracker,
}

/// A leader's open replication calls, by follower. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct OpenCalls(Arc<Mutex<BTreeMap<u64, Generation>>>);

/// A stream of appends or a snapshot transfer. It is open until it is dropped.
pub(crate) struct Call {
    ended: CancellationToken,
    _open: TaskTrackerToken,
}

impl OpenCalls {
    /// Registers a call, before its first request is sent.
    pub(crate) fn open(&self, follower: u64) -> Call {
        let mut followers = self.0.lock();
        followers.retain(|_, generation| !generation.calls.is_empty());
        let generation = followers.entry(follower).or_default();
        Call { ended: generation.ended.clone(), _open: generation.calls.token() }
    }

    /// Ends the open calls to a follower, and returns once they have been dropped.
    pub(crate) async fn end(&self, follower: u64) {
        let Some(Generation { ended, calls }) = self.0.lock().remove(&follower) else { return };
        ended.cancel();
        calls.close();
        calls.wait().await;
    }
}

impl Call {
    /// The result of `work`, unless the call is ended first.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, Reverted> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => Err(Reverted),
            result = work => Ok(result),
        }
    }

    /// The responses until the call is ended, and then one error.
    pub(crate) fn responses<T>(self, responses: impl Stream<Item = T>) -> impl Stream<Item = Result<T, Reverted>> {
        let responses = responses.take_until(self.ended.clone().cancelled_owned()).map(Ok);
        responses
            .chain(stream::once(async move { self.is_ended().then_some(Err(Reverted)) }).filter_map(async |end| end))
    }

    fn is_ended(&self) -> bool {
        self.ended.is_cancelled()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_conflict_waits_for_open_calls_and_their_late_responses_are_dropped() {
        let calls = OpenCalls::default();
        let mut entries = Box::pin(calls.open(2).responses(stream::iter(["early", "late"])));
        let (snapshot, other_follower) = (calls.open(2), calls.open(3));
        assert_eq!(entries.next().await, Some(Ok("early")));

        let mut conflict = pin!(calls.end(2));
        assert_eq!((&mut conflict).now_or_never(), None, "openraft may still be handling the early response");
        assert_eq!(entries.next().await, Some(Err(Reverted)));
        assert_eq!(snapshot.run(async { "late" }).await, Err(Reverted));
        drop((entries, snapshot));

        let later = calls.open(2);
        assert_eq!(conflict.now_or_never(), Some(()));
        assert_eq!(later.responses(stream::iter(["new"])).collect::<Vec<_>>().await, [Ok("new")]);
        assert_eq!(other_follower.run(async { "kept" }).await, Ok("kept"));
    }
}

//! The threads of controllers and scheduler. However long one object keeps them busy, requests are served.

use std::{num::NonZero, thread::available_parallelism, time::Duration};

use anyhow::{Context as _, Result};
use futures_util::FutureExt as _;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::watch,
    time::{Instant, timeout},
};

/// One slow reconcile must not stop all others, even on one core.
const THREADS_MIN: usize = 2;
const THREADS_MAX: usize = 8;
const PROBE_PERIOD: Duration = Duration::from_secs(1);
/// The request threads and the store count as stalled if they make no progress for this long.
const STALLED: Duration = Duration::from_secs(2);

/// A runtime that may be dropped inside another one.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs `work`, and all that it spawns, on a new runtime.
pub(crate) async fn run_apart(work: impl Future<Output = Result<()>> + Send + 'static) -> Result<()> {
    let count = available_parallelism().map_or(1, NonZero::get).clamp(THREADS_MIN, THREADS_MAX);
    let runtime = Builder::new_multi_thread().worker_threads(count).thread_name("controllers").enable_all().build();
    let runtime = runtime.context("cannot start the controllers' threads")?;
    let task = runtime.spawn(work);
    let _threads = Threads(Some(runtime));
    task.await?
}

/// Tells whether nodes can renew their leases: that takes a quorum, a store that makes progress, and request threads that respond.
pub(super) async fn tell_availability(
    requests: Handle,
    mut quorum: watch::Receiver<bool>,
    mut progresses: impl FnMut() -> bool,
    available: watch::Sender<bool>,
) {
    let mut progressed = Instant::now();
    loop {
        let responds = timeout(STALLED, requests.spawn(async {}.boxed())).await.is_ok();
        if progresses() {
            progressed = Instant::now();
        }
        let now = responds && *quorum.borrow() && progressed.elapsed() < STALLED;
        available.send_if_modified(|known| std::mem::replace(known, now) != now);
        tokio::select! {
            // A loss that is over already counts too.
            Ok(()) = quorum.changed() => available.send_modify(|known| *known = false),
            () = store::polls::wait(PROBE_PERIOD) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_that_blocks_its_thread_leaves_the_callers_thread_free() {
        let ((began, has_begun), (release, released)) = (tokio::sync::oneshot::channel(), std::sync::mpsc::channel());
        let work = tokio::spawn(run_apart(async move {
            began.send(()).unwrap();
            Ok(released.recv_timeout(Duration::from_secs(60))?)
        }));
        has_begun.await.unwrap();
        release.send(()).unwrap();
        work.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_request_threads_count_as_a_lost_quorum() {
        let stalled = Threads(Builder::new_current_thread().build().ok());
        for (requests, expected) in [(Handle::current(), true), (stalled.0.as_ref().unwrap().handle().clone(), false)] {
            let (sender, mut available) = watch::channel(!expected);
            tokio::spawn(tell_availability(requests, watch::channel(true).1, || true, sender));
            timeout(STALLED * 2, available.wait_for(|now| *now == expected)).await.unwrap().unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_without_progress_counts_as_a_lost_quorum_and_a_slow_one_does_not() {
        for (steps, is_lost) in [([true, false], false), ([false, false], true)] {
            let ((sender, mut available), mut steps) = (watch::channel(true), steps.into_iter().cycle());
            let progresses = move || steps.next().unwrap();
            tokio::spawn(tell_availability(Handle::current(), watch::channel(true).1, progresses, sender));
            assert_eq!(timeout(STALLED * 5, available.changed()).await.is_ok(), is_lost);
        }
    }
}

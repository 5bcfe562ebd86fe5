//! Spaces out the writes of an object that sums up many pods.
//!
//! In a rollout each pod changes several times, and each change would rewrite its Service's endpoints, which every node reads,
//! and the statuses of its ReplicaSet and its Deployment. The first change after a quiet time is written at once, and so is any
//! change that its controller knows to be urgent.

use std::time::Duration;

use crate::framework::Context;
use crate::framework::caches::Cached;

/// With fewer pods every change is written at once.
const PODS_MIN: usize = 20;
const PAUSE_PER_POD: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// How much longer further changes are gathered after the last version of an object that sums up so many pods.
pub(crate) fn pause_left(context: &Context<'_>, written: &Cached, pods: usize) -> Option<Duration> {
    // What was there before this leader began was not written by it.
    if pods < PODS_MIN || written.received <= context.watching_since {
        return None;
    }
    let pause = PAUSE_PER_POD.saturating_mul(u32::try_from(pods).unwrap_or(u32::MAX)).min(PAUSE_MAX);
    pause.checked_sub(context.elapsed_since(written.received)).filter(|left| !left.is_zero())
}

//! Waits in code that runs on a thread of its own, or outside any runtime.

use std::time::{Duration, Instant};

use anyhow::Result;

/// Checks a condition every `period` until it holds, for at most `limit`. Returns whether it does.
pub(crate) fn until(limit: Duration, period: Duration, mut holds: impl FnMut() -> Result<bool>) -> Result<bool> {
    let deadline = Instant::now() + limit;
    while !holds()? {
        if Instant::now() > deadline {
            return Ok(false);
        }
        pause(period);
    }
    Ok(true)
}

#[allow(clippy::disallowed_methods, reason = "the pace of a thread that looks at something again and again")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

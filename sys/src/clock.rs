//! The clock that the agent shares with its shims.
#![allow(unsafe_code, reason = "clock_gettime writes through a pointer")]

use std::time::Duration;

use nix::libc;

/// The time since boot. Unlike `Instant`, it counts suspend and means the same to every process.
pub fn boot_time() -> Duration {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live `timespec`. The call fails only for a bad pointer or a kernel before 2.6.39.
    unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut now) };
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
}

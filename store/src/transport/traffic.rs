//! Counters of bytes sent and received, before encryption.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A connection adds what it has carried to the sum once in so many bytes: the sum is everybody's, and each message would wait
/// for it.
const TOLD_EVERY: u64 = 16 * 1024;

/// What all connections of one sort have carried.
#[derive(Debug)]
pub(crate) struct Carried {
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
}

pub(crate) static BETWEEN_MEMBERS: Carried = Carried::nothing();
pub(crate) static WITH_CLIENTS: Carried = Carried::nothing();

impl Carried {
    const fn nothing() -> Self {
        Self { received: AtomicU64::new(0), sent: AtomicU64::new(0) }
    }
}

/// Counts for one connection.
#[derive(Debug)]
pub(crate) struct Meter {
    all: &'static Carried,
    received: u64,
    sent: u64,
}

impl Meter {
    pub(crate) fn of(all: &'static Carried) -> Self {
        Self { all, received: 0, sent: 0 }
    }

    pub(crate) fn received(&mut self, bytes: usize) {
        self.received += bytes as u64;
        self.tell_much();
    }

    pub(crate) fn sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
        self.tell_much();
    }

    fn tell_much(&mut self) {
        if self.received + self.sent >= TOLD_EVERY {
            self.tell();
        }
    }

    fn tell(&mut self) {
        self.all.received.fetch_add(std::mem::take(&mut self.received), Relaxed);
        self.all.sent.fetch_add(std::mem::take(&mut self.sent), Relaxed);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.tell();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_connection_carried_is_told_now_and_then_and_at_its_end() {
        static ALL: Carried = Carried::nothing();
        let told = || [&ALL.received, &ALL.sent].map(|bytes| bytes.load(Relaxed));
        let mut meter = Meter::of(&ALL);
        meter.received(100);
        assert_eq!(told(), [0, 0]);
        meter.sent(20_000);
        assert_eq!(told(), [100, 20_000]);
        meter.received(7);
        drop(meter);
        assert_eq!(told(), [107, 20_000]);
    }
}

//! Timers that stay set from one request of a connection to the next.
//!
//! Nearly every time limit ends unused, and setting and removing a timer each take the runtime's lock. So a timer is left
//! to run out, and is only then moved to the deadline of whoever waits.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use hyper::rt;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// A timer for one waiter at a time. A wait that was given up may still wake its task once.
#[derive(Default)]
pub(super) struct Alarm(Mutex<Option<Pin<Box<Sleep>>>>);

impl Alarm {
    pub(super) async fn until(&self, deadline: Instant) {
        poll_fn(|context| self.poll_until(deadline, context)).await;
    }

    fn poll_until(&self, deadline: Instant, context: &mut Context<'_>) -> Poll<()> {
        let mut slot = self.0.lock();
        let timer = slot.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() < deadline {
            ready!(timer.as_mut().poll(context));
        }
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(context)
    }
}

/// What a request needs while it waits for a backend.
#[derive(Default)]
pub(super) struct Alarms {
    /// For the route's timeouts.
    pub(super) response: Alarm,
    /// For the checks of a silent connection.
    pub(super) silence: Alarm,
}

/// hyper's timer for one HTTP/1 connection, where it limits only the wait for a request's head.
#[derive(Default)]
pub(super) struct HeadTimer(Arc<Alarm>);

impl rt::Timer for HeadTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn rt::Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn rt::Sleep>> {
        Box::pin(Wait { alarm: Arc::clone(&self.0), deadline: Instant::from_std(deadline) })
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

struct Wait {
    alarm: Arc<Alarm>,
    deadline: Instant,
}

impl Future for Wait {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.alarm.poll_until(self.deadline, context)
    }
}

impl rt::Sleep for Wait {}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_wait_ends_at_its_own_deadline_after_one_that_was_given_up() {
        let alarm = Alarm::default();
        for (given_up, awaited) in [(5, 50), (3_600_000, 5)] {
            let now = Instant::now();
            let after = |millis: u64| now + Duration::from_millis(millis);
            alarm.until(after(given_up)).now_or_never();
            tokio::time::timeout(Duration::from_secs(30), alarm.until(after(awaited))).await.unwrap();
            assert!(Instant::now() >= after(awaited));
        }
    }
}

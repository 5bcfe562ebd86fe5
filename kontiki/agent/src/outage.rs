//! Tells from the probes of the masters that none can serve, long before a request would time out.

use std::time::Duration;

use client::{Masters, masters::Health};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

const INTERVAL: Duration = Duration::from_millis(100);
/// A change of leader takes less.
const CONFIRMED_AFTER: Duration = Duration::from_millis(500);

/// A master whose probe is still open may be ready.
fn are_down(masters: &Masters) -> bool {
    masters.list().iter().all(|(_, health)| matches!(health, Health::Dead | Health::Leaderless | Health::Unready))
}

/// Waits until no master has been ready for a moment.
pub(crate) async fn begun(masters: &Masters) {
    let (mut since, mut changes) = (Instant::now(), masters.changes());
    while since.elapsed() < CONFIRMED_AFTER {
        sleep(INTERVAL).await;
        while !are_down(masters) {
            // `masters` holds the sender.
            changes.changed().await.ok();
            since = Instant::now();
        }
    }
}

/// Keeps `down` up to date until it is dropped.
pub(crate) async fn follow(masters: Masters, down: watch::Sender<bool>) {
    loop {
        begun(&masters).await;
        down.send_replace(true);
        while are_down(&masters) {
            sleep(INTERVAL).await;
        }
        down.send_replace(false);
    }
}

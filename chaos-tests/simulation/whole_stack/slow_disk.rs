//! Clients leave a master whose disk is slow, also when no single fsync takes a second.

use std::{sync::Arc, time::Duration};

use client::masters::Health;
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    Run, start,
    users::{PATH, kube, masters, send},
};

const FLUSH: Duration = Duration::from_millis(900);
/// As for the writers of `kontiki chaos`.
const WRITE_TIMEOUT: Duration = Duration::from_millis(800);
/// For a client to discover all masters, and for them to measure each other.
const SETTLE: Duration = Duration::from_secs(3);
const FAULT: Duration = Duration::from_secs(5);

/// Starts a client that writes through `master` until it has a reason to leave. Returns its longest write gap so far.
fn writer(run: &mut Run<'_>, master: u64) -> Arc<Mutex<Duration>> {
    let longest = Arc::<Mutex<Duration>>::default();
    let gap = longest.clone();
    run.sim.client("writer", async move {
        let client = kube([master], &CancellationToken::new());
        let (object, mut acknowledged) = (json!({"metadata": {"generateName": "written-"}}), Instant::now());
        loop {
            let written = timeout(WRITE_TIMEOUT, send(&client, Method::POST, PATH, &object)).await;
            let so_far = *gap.lock();
            *gap.lock() = so_far.max(acknowledged.elapsed());
            if matches!(written, Ok(Ok(_))) {
                acknowledged = Instant::now();
            }
            sleep(Duration::from_millis(40)).await;
        }
    });
    longest
}

/// The former leader has to flush the new term before it applies anything again, which takes three flushes.
#[test]
fn writes_go_on_while_the_former_leader_waits_for_its_disk() -> Result<(), String> {
    let mut run = start(1, None)?;
    let (leader, term) = (run.machines[0].clone(), run.term());
    assert_eq!(leader.store().and_then(|store| store.status().leader), Some(leader.id));
    let longest = writer(&mut run, leader.id);
    run.advance(SETTLE)?;
    *longest.lock() = Duration::ZERO;
    leader.disk.slow_down(FLUSH);
    run.advance(FAULT)?;
    assert!(run.term() > term, "leadership has not moved");
    let gap = *longest.lock();
    assert!(gap < WRITE_TIMEOUT * 2, "no write was acknowledged for {gap:?} of simulated time");

    leader.disk.repair();
    run.advance(FLUSH * 2)?;
    stays_ready(&mut run, leader.id, FLUSH)
}

#[test]
fn masters_whose_disks_are_equally_slow_stay_ready() -> Result<(), String> {
    let mut run = start(1, None)?;
    writer(&mut run, 1);
    run.advance(SETTLE)?;
    run.machines.iter().for_each(|machine| machine.disk.slow_down(FLUSH / 2));
    run.advance(FAULT)?;
    stays_ready(&mut run, 1, FLUSH * 2)
}

/// Asks one master for its readiness, again and again.
fn stays_ready(run: &mut Run<'_>, master: u64, time: Duration) -> Result<(), String> {
    let ready = CancellationToken::new();
    let done = ready.clone();
    run.sim.client("prober", async move {
        let masters = masters([master], &done);
        let address = masters.pick(Instant::now() + SETTLE).await?.address;
        let end = Instant::now() + time;
        while Instant::now() < end {
            if !masters.list().contains(&(address, Health::Ready)) {
                return Err(format!("{address} is not ready: {:?}", masters.list()).into());
            }
            sleep(Duration::from_millis(100)).await;
        }
        done.cancel();
        Ok(())
    });
    run.until(time + SETTLE, "the probes end", |_| ready.is_cancelled())
}

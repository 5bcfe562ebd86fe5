//! Keeps expensive work off the request threads, and shares the CPUs fairly between the users who cause it.
//!
//! Seats alone do not protect latency on a small machine: two large lists occupy both request threads of two cores. So a future
//! that is expensive is polled only in a *turn*, during which its thread has handed its other tasks to another thread. The next
//! turn goes to the user who has had the least time. No turn is held while the future waits.
//!
//! Work is expensive if that is known beforehand, or if its user's recent work was: every poll is timed.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::Notify,
    task::block_in_place,
    time::{Instant, timeout},
};

/// Microseconds of a request thread that a request may take on average. What it takes beyond them is its user's debt, and what it
/// leaves pays debt back.
const ALLOWANCE: u64 = 500;
/// With more debt than this, all work of a user takes turns.
const DEBT_LIMIT: u64 = 30_000;
const DEBT_MAX: u64 = 1_000_000;
/// Users who share a slot only take turns sooner.
const DEBT_SLOTS: u64 = 1024;
/// A future that does not take its turn for this long is passed over. A client that stops reading can cause that.
const NO_SHOW: Duration = Duration::from_millis(100);

/// What is known about the cost of some work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// It is cheap, and never waits for a turn.
    Trivial,
    /// It keeps a Lease, so it takes turns only if its user's other requests of this kind were slow.
    Lease,
    Unknown,
    Heavy,
}

pub(super) struct Cpu {
    /// The turns that one user can have at once. All users have twice as many, so that one user never makes another wait.
    cores: usize,
    /// The users' debts in microseconds, by slot.
    debts: Box<[AtomicU64]>,
    /// Their debts from [`Load::Lease`] alone.
    lease_debts: Box<[AtomicU64]>,
    arrivals: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    running: usize,
    /// The time used by the user who started last. A user who comes starts there.
    clock: Duration,
    users: BTreeMap<u64, User>,
    /// The arrival that was told to take the next turn, and when.
    called: Option<(u64, Instant)>,
}

#[derive(Default)]
struct User {
    running: usize,
    used: Duration,
    /// By arrival: a request that has begun ends, and frees its memory, before later ones begin.
    waiting: BTreeMap<u64, Arc<Notify>>,
}

/// A turn, or the wait for one.
struct Turn<'a> {
    cpu: &'a Cpu,
    user: u64,
    arrival: u64,
    started: Option<Instant>,
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

impl Cpu {
    pub(super) fn new(cores: usize) -> Self {
        let debts = || (0..DEBT_SLOTS).map(|_| AtomicU64::new(0)).collect();
        Self { cores, debts: debts(), lease_debts: debts(), arrivals: AtomicU64::new(0), state: Mutex::default() }
    }

    /// Drives `work` to its end, in turns while it is expensive.
    pub(super) async fn run<F: Future>(&self, user: u64, load: Load, mut work: Pin<&mut F>) -> F::Output {
        let slot = usize::try_from(user % DEBT_SLOTS).unwrap_or_default();
        // The work counts towards all of these debts, and the first decides whether it takes turns.
        let debts: &[&AtomicU64] = match load {
            Load::Lease => &[&self.lease_debts[slot], &self.debts[slot]],
            Load::Unknown => &[&self.debts[slot]],
            Load::Trivial | Load::Heavy => &[],
        };
        let (mut allowance, mut arrival) = (ALLOWANCE, None);
        let is_expensive = || load == Load::Heavy || debts.first().is_some_and(|debt| debt.load(Relaxed) > DEBT_LIMIT);
        loop {
            // A simulation has one thread, which cannot hand its tasks over.
            let turn = if is_expensive() && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
                let arrival = *arrival.get_or_insert_with(|| self.arrivals.fetch_add(1, Relaxed));
                Box::pin(self.turn(user, arrival, &is_expensive)).await
            } else {
                None
            };
            let (polled, took) = poll_fn(|context| {
                let mut poll = || {
                    let (start, used) = (Instant::now(), thread_cpu_time());
                    let polled = work.as_mut().poll(context);
                    // On a busy machine a long poll is mostly one that was preempted, which is no fault of its user.
                    let elapsed = start.elapsed();
                    let is_long = elapsed > Duration::from_micros(allowance);
                    (polled, if is_long { elapsed.min(thread_cpu_time().saturating_sub(used)) } else { elapsed })
                };
                Poll::Ready(if turn.is_some() { block_in_place(poll) } else { poll() })
            })
            .await;
            drop(turn);
            let took = u64::try_from(took.as_micros()).unwrap_or(DEBT_MAX);
            let excess = took.saturating_sub(allowance);
            allowance = allowance.saturating_sub(took);
            let repaid = if polled.is_ready() { allowance } else { 0 };
            let settle = |old: u64| Some((old + excess).saturating_sub(repaid).min(DEBT_MAX)).filter(|new| *new != old);
            for debt in debts {
                debt.try_update(Relaxed, Relaxed, settle).ok();
            }
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => futures_util::pending!(),
            }
        }
    }

    /// Waits for a turn, or returns `None` once `is_needed` is false. When a debt is paid, the user's new requests run at once. On a
    /// busy master they would keep the older ones waiting in the queue for seconds.
    async fn turn(&self, user: u64, arrival: u64, is_needed: &(dyn Fn() -> bool + Sync)) -> Option<Turn<'_>> {
        let (mut turn, call) = (Turn { cpu: self, user, arrival, started: None }, Arc::new(Notify::new()));
        while !self.try_start(user, arrival, &call) {
            timeout(NO_SHOW, call.notified()).await.ok();
            if !is_needed() {
                return None;
            }
        }
        turn.started = Some(Instant::now());
        Some(turn)
    }

    /// Joins the queue, and starts if it is first there.
    fn try_start(&self, key: u64, arrival: u64, call: &Arc<Notify>) -> bool {
        let mut state = self.state.lock();
        let clock = state.clock;
        let user = state.users.entry(key).or_insert_with(|| User { used: clock, ..User::default() });
        user.waiting.entry(arrival).or_insert_with(|| call.clone());
        if let (Some((other, next)), Some((called, at))) = (state.next(self.cores), state.called)
            && next == called
            && next != arrival
            && at.elapsed() >= NO_SHOW
        {
            // It joins again when it is polled.
            state.change(other, |user| drop(user.waiting.remove(&next)));
        }
        let starts = state.next(self.cores) == Some((key, arrival));
        if starts {
            let mut used = clock;
            state.change(key, |user| {
                user.waiting.remove(&arrival);
                user.running += 1;
                used = used.max(user.used);
            });
            (state.running, state.clock, state.called) = (state.running + 1, used, None);
        }
        state.call_next(self.cores);
        starts
    }
}

impl State {
    /// The user and the arrival whose turn is next, if a turn is free.
    fn next(&self, cores: usize) -> Option<(u64, u64)> {
        if self.running >= cores * 2 {
            return None;
        }
        let ready = self.users.iter().filter(|(_, user)| user.running < cores);
        let first = ready.filter_map(|(key, user)| Some((user.used, *user.waiting.first_key_value()?.0, *key))).min();
        first.map(|(_, arrival, key)| (key, arrival))
    }

    fn call_next(&mut self, cores: usize) {
        let Some((key, arrival)) = self.next(cores) else {
            self.called = None;
            return;
        };
        if self.called.is_none_or(|(called, _)| called != arrival)
            && let Some(call) = self.users.get(&key).and_then(|user| user.waiting.get(&arrival))
        {
            call.notify_one();
            self.called = Some((arrival, Instant::now()));
        }
    }

    /// Changes a user's entry, and removes it if it is idle then.
    fn change(&mut self, key: u64, change: impl FnOnce(&mut User)) {
        let Some(user) = self.users.get_mut(&key) else { return };
        change(user);
        if user.running == 0 && user.waiting.is_empty() {
            self.users.remove(&key);
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.cpu.state.lock();
        state.running -= usize::from(self.started.is_some());
        state.change(self.user, |user| match self.started {
            Some(started) => (user.running, user.used) = (user.running - 1, user.used + started.elapsed()),
            None => drop(user.waiting.remove(&self.arrival)),
        });
        state.call_next(self.cpu.cores);
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc};

    use futures_util::poll;

    use super::*;

    const SOON: Duration = Duration::from_secs(20);

    async fn turn(cpu: &Cpu, user: u64, arrival: u64) -> Turn<'_> {
        cpu.turn(user, arrival, &|| true).await.expect("a turn that is needed is not given up")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn work_that_never_yields_stops_neither_other_tasks_nor_another_users_heavy_work() {
        for load in [Load::Heavy, Load::Unknown] {
            let cpu = Arc::new(Cpu::new(1));
            cpu.debts[1].store(DEBT_MAX, Relaxed);
            let (started, mut has_started) = tokio::sync::mpsc::channel(8);
            let block = |_| {
                let ((release, released), cpu, started) = (mpsc::channel::<()>(), cpu.clone(), started.clone());
                let work = async move { started.try_send(()).map(|()| released.recv_timeout(SOON)).unwrap() };
                (release, tokio::spawn(async move { cpu.run(1, load, pin!(work)).await }))
            };
            let (releases, blocked): (Vec<_>, Vec<_>) = (0..4).map(block).unzip();
            has_started.recv().await.unwrap();
            let other = cpu.clone();
            tokio::spawn(async move { other.run(2, Load::Heavy, pin!(async {})).await }).await.unwrap();
            assert!(has_started.is_empty(), "one user has one turn for each core");
            releases.iter().for_each(|release| release.send(()).unwrap());
            for task in blocked {
                assert_eq!(task.await.unwrap(), Ok(()));
            }
            assert!(cpu.state.lock().users.is_empty());
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_request_stops_waiting_for_a_turn_when_its_users_debt_is_paid() {
        let cpu = Cpu::new(1);
        cpu.debts[1].store(DEBT_MAX, Relaxed);
        let _only_turn = turn(&cpu, 1, u64::MAX).await;
        let (work, heavy_work) = (pin!(async {}), pin!(async {}));
        let (mut request, mut heavy) =
            (pin!(cpu.run(1, Load::Unknown, work)), pin!(cpu.run(1, Load::Heavy, heavy_work)));
        assert!(poll!(&mut request).is_pending() && poll!(&mut heavy).is_pending());
        cpu.debts[1].store(0, Relaxed);
        timeout(SOON, request).await.expect("it runs without a turn");
        assert!(poll!(&mut heavy).is_pending(), "heavy work needs a turn without any debt");
        assert_eq!(cpu.state.lock().users[&1].waiting.len(), 1);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_lease_waits_for_a_turn_only_after_slow_requests_for_leases() {
        let cpu = Cpu::new(1);
        cpu.debts[1].store(DEBT_MAX / 2, Relaxed);
        let _only_turn = turn(&cpu, 1, u64::MAX).await;
        let compute = pin!(async {
            let until = thread_cpu_time() + Duration::from_micros(DEBT_LIMIT * 2);
            while thread_cpu_time() < until {}
        });
        assert!(poll!(pin!(cpu.run(1, Load::Lease, compute))).is_ready(), "the user's other debt does not hold it up");
        assert!(cpu.debts[1].load(Relaxed) > DEBT_MAX / 2, "it counts as any other request does");
        let next = pin!(async {});
        assert!(poll!(pin!(cpu.run(1, Load::Lease, next))).is_pending());
    }

    #[tokio::test]
    async fn debt_is_cpu_time_and_not_time_without_a_cpu() {
        let (cpu, long) = (Cpu::new(1), Duration::from_micros(DEBT_LIMIT * 2));
        let (_sender, silent) = mpsc::channel::<()>();
        cpu.run(1, Load::Unknown, pin!(async { silent.recv_timeout(long).unwrap_err() })).await;
        assert!(cpu.debts[1].load(Relaxed) < DEBT_LIMIT);
        let compute = async {
            let until = thread_cpu_time() + long;
            while thread_cpu_time() < until {}
        };
        cpu.run(1, Load::Unknown, pin!(compute)).await;
        assert!(cpu.debts[1].load(Relaxed) > DEBT_LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_future_that_is_not_polled_does_not_hold_up_the_others() {
        let cpu = Cpu::new(1);
        let first = turn(&cpu, 1, 0).await;
        let mut abandoned = pin!(turn(&cpu, 1, 1));
        assert!(poll!(&mut abandoned).is_pending());
        drop(first);
        drop(timeout(NO_SHOW * 3, turn(&cpu, 1, 2)).await.expect("it is passed over"));
        timeout(NO_SHOW * 3, abandoned).await.expect("it joins again");
    }

    #[tokio::test(start_paused = true)]
    async fn the_user_who_has_had_least_goes_first() {
        let cpu = Cpu::new(1);
        let (greedy, _other) = (turn(&cpu, 1, 0).await, turn(&cpu, 2, 1).await);
        let (mut again, mut newcomer) = (pin!(turn(&cpu, 1, 2)), pin!(turn(&cpu, 3, 3)));
        assert!(poll!(&mut again).is_pending() && poll!(&mut newcomer).is_pending());
        tokio::time::advance(NO_SHOW / 2).await;
        drop(greedy);
        assert!(poll!(&mut again).is_pending() && poll!(&mut newcomer).is_ready());
    }
}

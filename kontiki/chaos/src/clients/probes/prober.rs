//! Repeats a probe's look until the run ends.

use std::{
    collections::VecDeque,
    sync::Arc,
    thread::{JoinHandle, ScopedJoinHandle},
    time::{Duration, Instant},
};

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::{PERIOD, Probe, Probed, STEADY, Sample};
use crate::blocking::pause;

/// A running probe.
pub(crate) struct Prober {
    pub(crate) probe: Probe,
    /// In the order in which they began, and without gaps.
    samples: Arc<Mutex<Vec<Sample>>>,
    stop: CancellationToken,
    thread: JoinHandle<()>,
}

impl Prober {
    /// Begins to look.
    pub(crate) fn start(probe: Probe, cluster: &Cluster) -> Result<Self> {
        let samples = Arc::new(Mutex::new(Vec::new()));
        let stop = CancellationToken::new();
        let thread = std::thread::Builder::new().spawn({
            let looker =
                Looker { probe: probe.clone(), cluster: cluster.clone(), samples: samples.clone(), stop: stop.clone() };
            move || looker.run()
        })?;
        Ok(Self { probe, samples, stop, thread })
    }

    /// The last look, once there was one.
    pub(crate) fn last(&self) -> Option<Sample> {
        self.samples.lock().last().cloned()
    }

    /// Whether a look since this time has succeeded, after [`STEADY`] without a failure.
    pub(crate) fn is_steady_since(&self, time: Instant) -> bool {
        let samples = self.samples.lock();
        let Some(last) = samples.last().filter(|last| last.began >= time) else { return false };
        let last_failure = samples.iter().rfind(|sample| sample.failure.is_some());
        last_failure.is_none_or(|failure| last.began >= failure.began + STEADY)
    }

    /// Forgets all looks so far.
    pub(crate) fn forget(&self) {
        self.samples.lock().clear();
    }

    /// Ends the looking and gives all of it.
    pub(crate) fn finish(self) -> Probed {
        self.stop.cancel();
        if self.thread.join().is_err() {
            self.samples.lock().push(panicked());
        }
        Probed { name: self.probe.name, samples: std::mem::take(&mut self.samples.lock()) }
    }
}

/// The work of a prober's thread.
struct Looker {
    probe: Probe,
    cluster: Cluster,
    samples: Arc<Mutex<Vec<Sample>>>,
    stop: CancellationToken,
}

impl Looker {
    /// A command or a Job may change something, so only one of those runs at a time.
    fn run(&self) {
        if self.probe.http.is_some() && self.probe.period.is_none() {
            self.side_by_side();
        } else {
            self.in_turn();
        }
    }

    /// The last look is not cut short, which would count as a failure.
    fn look(&self) -> Sample {
        self.probe.sample(&self.cluster, self.probe.timeout_of_look(), &CancellationToken::new())
    }

    fn in_turn(&self) {
        while !self.stop.is_cancelled() {
            let sample = self.look();
            let rest = self.probe.period.unwrap_or(PERIOD).saturating_sub(sample.took);
            self.samples.lock().push(sample);
            pause(rest);
        }
    }

    /// Sends each request when it is due, as users do, however many still wait. Those that are open at the end count too.
    fn side_by_side(&self) {
        std::thread::scope(|scope| {
            let outcome = |look: ScopedJoinHandle<'_, Sample>| look.join().unwrap_or_else(|_| panicked());
            let mut open = VecDeque::new();
            while !self.stop.is_cancelled() {
                open.push_back(scope.spawn(|| self.look()));
                pause(PERIOD);

                let finished = open.iter().take_while(|look| look.is_finished()).count();
                self.samples.lock().extend(open.drain(..finished).map(outcome));
            }

            let last = Vec::from_iter(open.into_iter().map(outcome));
            self.samples.lock().extend(last);
        });
    }
}

fn panicked() -> Sample {
    Sample { began: Instant::now(), took: Duration::ZERO, failure: Some("its thread panicked".to_owned()) }
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, net::TcpListener};

    use super::*;

    #[test]
    fn a_request_that_hangs_does_not_keep_the_next_ones_from_being_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let probe = Probe::parse(&format!("web=http://{}/", listener.local_addr().unwrap())).unwrap();
        let probe = Probe { timeout: Some(Duration::from_secs(60)), ..probe };
        let prober = Prober::start(probe, &Cluster::plan("/none".into(), 7, 40_000, 1, 0, false)).unwrap();

        let mut waiting = Vec::from_iter(listener.incoming().take(3).map(Result::unwrap));
        assert!(prober.last().is_none(), "the first request has ended before the third was sent");
        for stream in &mut waiting {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
        }
        drop(listener);
        prober.finish();
    }

    #[test]
    fn requests_that_are_open_at_the_end_count() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let probe = Probe::parse(&format!("web=http://{}/", listener.local_addr().unwrap())).unwrap();
        let prober = Prober::start(probe, &Cluster::plan("/none".into(), 7, 40_000, 1, 0, false)).unwrap();

        let _silent = listener.accept().unwrap();
        assert!(prober.finish().samples[0].failure.is_some());
    }
}

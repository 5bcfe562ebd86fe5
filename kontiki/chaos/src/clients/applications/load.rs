//! A client that starts a request at a fixed period, whether or not earlier ones have ended.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::clients::probes::Sample;

/// A request that takes this long has failed. TCP repeats a lost first packet no sooner.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Why such a request has failed.
pub(crate) const NO_RESPONSE: &str = "no response";
/// A client is served steadily when none of its requests has failed for this long.
const STEADY: Duration = Duration::from_secs(1);

/// What a client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Ingress,
    LoadBalancer,
    Dns,
    Service,
    Database,
    ClusterIp,
    NodePort,
    /// The `kubernetes` Service.
    Api,
}

impl Way {
    /// Those of `--faults machines`.
    pub(crate) const AT_MACHINES: [Self; 6] =
        [Self::ClusterIp, Self::NodePort, Self::LoadBalancer, Self::Ingress, Self::Dns, Self::Api];
    /// Those of `--faults applications`.
    pub(crate) const ALL: [Self; 5] = [Self::Ingress, Self::LoadBalancer, Self::Dns, Self::Service, Self::Database];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ingress => "Ingress",
            Self::LoadBalancer => "LoadBalancer",
            Self::Dns => "DNS",
            Self::Service => "Service by name",
            Self::Database => "database",
            Self::ClusterIp => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::Api => "API",
        }
    }

    fn period(self) -> Duration {
        Duration::from_millis(if matches!(self, Self::Ingress | Self::LoadBalancer) { 20 } else { 40 })
    }
}

/// The requests of one client, in the order in which they began.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    pub(crate) way: Way,
    /// The worker whose pod sent them, or to whose own address they went.
    pub(crate) from: Option<String>,
    pub(crate) samples: Vec<Sample>,
}

/// A running client.
pub(super) struct Load {
    pub(super) way: Way,
    pub(super) from: Option<String>,
    log: Arc<Mutex<Log>>,
    _task: AbortOnDropHandle<()>,
}

/// Each request is known by when it began.
#[derive(Default)]
struct Log {
    samples: Vec<Sample>,
    pending: Vec<Instant>,
    last_success: Option<Instant>,
    last_failure: Option<(Instant, String)>,
}

impl Load {
    /// `request` gives the next request, or none while the client's pod does not run.
    pub(super) fn start<F: Future<Output = Result<()>> + Send + 'static>(
        way: Way,
        from: Option<&str>,
        request: impl FnMut() -> Option<F> + Send + 'static,
    ) -> Self {
        Self::every(way.period(), way, from, request)
    }

    /// The same with another period than the way's usual one.
    pub(super) fn every<F: Future<Output = Result<()>> + Send + 'static>(
        period: Duration,
        way: Way,
        from: Option<&str>,
        mut request: impl FnMut() -> Option<F> + Send + 'static,
    ) -> Self {
        let log = Arc::new(Mutex::new(Log::default()));
        let shared = log.clone();
        let task = tokio::spawn(FutureExt::boxed(async move {
            let (mut requests, mut ticks) = (JoinSet::new(), tokio::time::interval(period));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                ticks.tick().await;
                while requests.try_join_next().is_some() {}
                let (log, began) = (shared.clone(), Instant::now());
                let Some(request) = request() else { continue };
                log.lock().pending.push(began);
                requests.spawn(FutureExt::boxed(async move {
                    let outcome = timeout(REQUEST_TIMEOUT, request).await.unwrap_or_else(|_| Err(anyhow!(NO_RESPONSE)));
                    log.lock().end(began, outcome.err().map(|error| format!("{error:#}")));
                }));
            }
        }));
        Self { way, from: from.map(str::to_owned), log, _task: AbortOnDropHandle::new(task) }
    }

    /// A request that began after `since` has succeeded.
    pub(super) fn was_served(&self, since: Instant) -> Result<()> {
        let log = self.log.lock();
        (log.last_success >= Some(since)).then_some(()).with_context(|| self.complaint(&log))
    }

    /// After `since` and after the last failure, all requests of a while have succeeded.
    pub(super) fn is_steady(&self, since: Instant) -> Result<()> {
        let log = self.log.lock();
        ensure!(log.is_steady(since), self.complaint(&log));
        Ok(())
    }

    fn complaint(&self, log: &Log) -> String {
        let from = self.from.as_ref().map_or_default(|worker| format!(" at {worker}"));
        match &log.last_failure {
            Some((at, why)) if at.elapsed() < 2 * (STEADY + REQUEST_TIMEOUT) => {
                format!("the {}{from} fails: {why}", self.way.name())
            }
            _ => format!("no request reaches the {}{from}", self.way.name()),
        }
    }

    /// Ends it, and gives the requests that have ended.
    pub(super) fn finish(self) -> Requests {
        let mut samples = std::mem::take(&mut self.log.lock().samples);
        samples.sort_by_key(|sample| sample.began);
        Requests { way: self.way, from: self.from, samples }
    }
}

impl Log {
    fn end(&mut self, began: Instant, failure: Option<String>) {
        self.pending.retain(|other| *other != began);
        match &failure {
            None => self.last_success = self.last_success.max(Some(began)),
            Some(why) => self.last_failure = self.last_failure.take().max(Some((began, why.clone()))),
        }
        self.samples.push(Sample { began, took: began.elapsed(), failure });
    }

    fn is_steady(&self, since: Instant) -> bool {
        let until = self.last_failure.as_ref().map_or(since, |(at, _)| since.max(*at)) + STEADY;
        self.last_success >= Some(until) && self.pending.iter().all(|began| *began >= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_hangs_among_good_ones_is_not_steady() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut log = Log { pending: vec![at(500)], ..Log::default() };
        log.end(at(1100), None);
        assert!(!log.is_steady(start));
        log.end(at(500), Some("no response".into()));
        assert!(!log.is_steady(start));
        log.end(at(1600), None);
        assert!(log.is_steady(start) && !log.is_steady(at(700)));
    }
}

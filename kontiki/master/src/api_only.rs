//! A master that keeps crashing serves only the API for a while, so that the object which causes the crashes can be deleted.
//!
//! Meanwhile it has a Lease in `kube-system`, and hands leadership to any master that has none. See docs/decisions/0101.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use apiserver::ApiServer;
use client::{
    EventRecorder,
    event_recorder::{Event, Severity},
};
use jiff::Timestamp;
use kontiki_access::master_events;
use kontiki_problems::notice::API_ONLY;
use store::Store;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    components::notice_client,
    crashes::{CrashLoop, Crashes},
};

const COMPONENT: &str = API_ONLY.component;
const POLL: Duration = Duration::from_secs(1);
/// Crashes are forgotten once everything has run for this long.
const STABLE: Duration = Duration::from_secs(600);

pub(crate) struct ApiOnly {
    api: ApiServer,
    store: Store,
    client: kube::Client,
    name: String,
    ended: CancellationToken,
    stop: CancellationToken,
}

impl ApiOnly {
    pub(crate) fn new(api: &ApiServer, store: &Store, name: &str, stop: &CancellationToken) -> Self {
        let client = notice_client(api, &API_ONLY);
        Self {
            api: api.clone(),
            store: store.clone(),
            client,
            name: name.to_owned(),
            ended: CancellationToken::new(),
            stop: stop.clone(),
        }
    }

    /// Runs `work` as soon as this master does more than serve the API.
    pub(crate) fn hold_back<F: Future<Output = Result<()>>>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<()>> + use<F> {
        let (ended, stop, work) = (self.ended.clone(), self.stop.clone(), Box::pin(work));
        async move { if stop.run_until_cancelled(ended.cancelled()).await.is_some() { work.await } else { Ok(()) } }
    }

    /// Runs until the master stops.
    pub(crate) async fn run(self, crashes: Arc<Crashes>) -> Result<()> {
        let (recorder, writer) = EventRecorder::new(COMPONENT, &self.name);
        let steps = async {
            if let Some(crash_loop) = crashes.take_crash_loop() {
                self.wait_out(&crash_loop, &recorder).await;
            }
            self.ended.cancel();
            while !self.api.is_ready() || self.withdraw(&recorder).await.is_err() {
                sleep(POLL).await;
            }
            sleep(STABLE).await;
            crashes.set_count(0);
        };
        tokio::join!(
            self.stop.run_until_cancelled(steps),
            Box::pin(writer.run(self.client.clone(), self.stop.clone()))
        );
        Ok(())
    }

    async fn wait_out(&self, CrashLoop { crashes, last_cause, period }: &CrashLoop, recorder: &EventRecorder) {
        let began = Instant::now();
        let until = apimachinery::clock::now().saturating_add(*period).unwrap_or(Timestamp::MAX);
        let message = format!(
            "master {} has crashed {crashes} times, last from {last_cause}, and serves only the API until {until:.0}",
            self.name
        );
        let advised = format!("{message}: {}", API_ONLY.advice);
        tracing::error!("{advised}");
        let mut is_announced = false;
        // The clock may be set in either direction meanwhile.
        while began.elapsed() < *period && apimachinery::clock::now() < until {
            if !is_announced && self.api.is_ready() {
                match API_ONLY.post(&self.client, &self.name, &message).await {
                    Ok(()) => {
                        is_announced = true;
                        recorder.record(self.event(Severity::Warning, "APIOnly", advised.clone()));
                    }
                    Err(error) => tracing::warn!(%error, "cannot announce that this master serves only the API"),
                }
            }
            // Two masters that do not know of each other's state would pass leadership back and forth.
            if is_announced && self.store.leadership().borrow().acting {
                self.hand_over().await;
            }
            sleep(POLL).await;
        }
        tracing::info!("starting the controllers and the scheduler again");
    }

    async fn withdraw(&self, recorder: &EventRecorder) -> Result<()> {
        if API_ONLY.withdraw(&self.client, &self.name).await? {
            let message = format!("master {} runs the controllers and the scheduler again", self.name);
            recorder.record(self.event(Severity::Normal, "APIOnlyEnded", message));
        }
        Ok(())
    }

    async fn hand_over(&self) {
        let Ok(limited) = API_ONLY.list(&self.client).await else { return };
        for member in self.store.members() {
            let is_healthy = member.name != self.name && limited.iter().all(|(name, _)| *name != member.name);
            if is_healthy && !member.learner && self.store.move_leader(member.id).await.is_ok() {
                return tracing::info!(to = member.name, "handed leadership to a master that runs the controllers");
            }
        }
    }

    fn event(&self, severity: Severity, reason: &str, message: String) -> Event {
        Event { about: master_events::subject(&self.name), severity, reason: reason.to_owned(), message }
    }
}

//! Posts the cluster's problems and a heartbeat to the URLs that the operator has named (docs/decisions/0182).
//!
//! The leader posts what `cluster_status` finds among the machines, and what its own slower survey finds elsewhere. Without a
//! quorum there is no leader, so every master watches for that by itself.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use apimachinery::clock;
use apiserver::{Fence, Permission};
use axum::{Router, http::request::Parts, response::IntoResponse as _, routing::post};
use futures_util::future::join;
use kontiki_access::{connection::Connection, target::Target};
use kontiki_problems::{
    list::{Analysis, Problems, Scope},
    masters,
    notice::ALERTS_FAILING,
    survey,
};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use self::ledger::Alert;
pub use self::{
    outbox::{Delivery, Outbox, Place},
    receiver::Receiver,
};
pub(crate) use self::{planned::excuse_planned, receiver::Receivers};
use crate::{args::ServerArgs, components, last_error::LastError, reply::Reply, upgrade::Upgrades};

mod ledger;
mod outbox;
mod planned;
mod receiver;

/// `POST` sends a test alert and its end.
const TEST_PATH: &str = "/kontiki/v1/alerts/test";
/// How soon a check is repeated while its result may be about to begin or end an alert.
pub(crate) const RECHECK: Duration = Duration::from_secs(5);
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(60);
/// The pause between surveys grows with the cluster, so that they take a small share of the leader's CPU time.
const SURVEY_PAUSE: Duration = Duration::from_secs(60);
const SURVEY_PAUSE_PER_POD: Duration = Duration::from_millis(3);

/// A master's part in the alerts.
pub(crate) struct Alerts {
    pub(crate) upgrades: Arc<Upgrades>,
    receivers: Receivers,
    analysis: Option<Analysis>,
}

impl Alerts {
    pub(crate) fn new(upgrades: &Arc<Upgrades>, args: &ServerArgs) -> Result<Arc<Self>> {
        let receivers = Receivers::of(&args.alerts)?;
        Ok(Arc::new(Self { upgrades: upgrades.clone(), receivers, analysis: args.analysis }))
    }

    /// The leader's outbox for one term, if there is a receiver.
    pub(crate) fn outbox(&self, fence: Fence) -> Option<Outbox> {
        self.receivers.problems.as_ref()?;
        Some(Outbox::open(Place::Row(self.upgrades.service.store.clone(), fence.term)))
    }

    fn notices(&self) -> kube::Client {
        components::notice_client(&self.upgrades.service.api, &ALERTS_FAILING)
    }

    fn delivery(&self, receiver: &Receiver) -> Delivery {
        Delivery::new(receiver.clone(), self.upgrades.master.settings.cluster_id, self.notices())
    }

    /// Finds the broken objects in a task of its own, because that blocks the task which polls it.
    pub(crate) async fn analyse(&self, scope: Scope) -> Result<Problems> {
        let analysis = self.analysis.context("this program cannot analyse objects")?;
        AbortOnDropHandle::new(tokio::spawn(analysis(components::reader(&self.upgrades.service.api), scope))).await?
    }

    /// The leader's work, apart from the checks of the machines.
    pub(crate) async fn lead(&self, outbox: Option<&Outbox>) {
        let report = async {
            match self.receivers.problems.as_ref().zip(outbox) {
                Some((receiver, outbox)) => {
                    tokio::join!(outbox.run(self.delivery(receiver)), self.keep_surveying(outbox));
                }
                None => self.withdraw_notice(Receivers::PROBLEMS).await,
            }
        };
        let beat = async {
            match &self.receivers.heartbeat {
                Some(receiver) => self.send_heartbeats(receiver).await,
                None => self.withdraw_notice(Receivers::HEARTBEAT).await,
            }
        };
        tokio::join!(report, beat);
    }

    /// A receiver that failed may have been removed from the flags.
    async fn withdraw_notice(&self, flag: &str) {
        while ALERTS_FAILING.withdraw(&self.notices(), flag).await.is_err() {
            sleep(RECHECK).await;
        }
    }

    async fn send_heartbeats(&self, receiver: &Receiver) {
        let mut delivery = self.delivery(receiver);
        let heartbeat = Alert::signal("Watchdog", "The cluster has a quorum.", clock::now());
        loop {
            // Only a majority's responses prove that this master still leads.
            if self.upgrades.service.store.read_index().await.is_err() {
                sleep(RECHECK).await;
            } else if delivery.attempt(&heartbeat, || ()).await {
                sleep(HEARTBEAT_PERIOD).await;
            }
        }
    }

    async fn keep_surveying(&self, outbox: &Outbox) {
        let store = &self.upgrades.service.store;
        let mut last_error = LastError::default();
        loop {
            let pods = u32::try_from(store.view().count(b"/registry/pods/")).unwrap_or(u32::MAX);
            sleep(SURVEY_PAUSE + SURVEY_PAUSE_PER_POD * pods).await;

            let found = Box::pin(self.survey()).await;
            if let Ok(found) = &found
                && store.has_quorum()
            {
                outbox.observe(Scope::Everything, &excuse_planned(store, found), Instant::now());
            }
            last_error.log(found.map(drop), "cannot look for problems now");
        }
    }

    /// What `kontiki why` finds on this master.
    async fn survey(&self) -> Result<Problems> {
        let Upgrades { dir, master, .. } = &*self.upgrades;
        let connection = Connection::Master(dir.clone(), Box::new(master.clone()), Target::of_master(dir, master)?);
        survey::find(&connection, self.analyse(Scope::Everything)).await
    }

    /// Reports the loss of the quorum and its return. It sleeps while all is well, and ends at once without a receiver.
    pub(crate) async fn watch_quorum(&self) {
        let Some(receiver) = &self.receivers.problems else { return };
        let outbox = Outbox::open(Place::File(self.upgrades.dir.join("alerts.json")));
        let mut quorum = self.upgrades.service.store.quorum();
        loop {
            let has_quorum = *quorum.borrow_and_update();
            // A master that reached neither the others nor the receiver was probably cut off, which the leader has reported.
            if has_quorum {
                outbox.discard_unposted_beginnings();
            }
            let work = join(outbox.run(self.delivery(receiver)), self.check_quorum(has_quorum, &outbox));
            tokio::select! {
                _ = work => return,
                changed = quorum.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn check_quorum(&self, has_quorum: bool, outbox: &Outbox) {
        let mut last_error = LastError::default();
        while !has_quorum || !outbox.is_empty() {
            sleep(RECHECK).await;
            let found = if has_quorum { Ok(Problems::default()) } else { self.lost_quorum().await };
            let observed = found.map(|found| outbox.observe(Scope::Machines, &found, Instant::now()));
            last_error.log(observed, "cannot check the quorum now");
        }
    }

    /// Of the masters that respond to each other, only the first by name begins the alert.
    async fn lost_quorum(&self) -> Result<Problems> {
        let group = self.upgrades.store_report().await?;
        let first = group.store.members.iter().find(|member| member.state.is_some() && !member.tie_breaker);
        let is_first = first.is_none_or(|first| first.name == self.upgrades.master.name);

        let mut found = masters::lost_quorum(&group);
        for problem in &mut found.items {
            problem.is_consequence = !is_first;
        }
        Ok(found)
    }

    /// The route with which an administrator tries the receiver.
    pub(crate) fn routes(self: Arc<Self>) -> Router {
        let serve = move |mut parts: Parts| async move {
            self.upgrades.service.api.permit(&mut parts, Permission::Administrator).await?;
            self.send_test().await?;
            Reply::Ok("The receiver has accepted a test alert and its end.\n".into_response())
        };
        Router::new().route(TEST_PATH, post(serve))
    }

    async fn send_test(&self) -> Result<()> {
        let receiver =
            self.receivers.problems.as_ref().context("there is no receiver: run `kontiki config set alert-to=URL`")?;
        let cluster_id = self.upgrades.master.settings.cluster_id;
        let mut alert = Alert::signal("KontikiTest", "An administrator is testing the alerts.", clock::now());
        receiver.post(cluster_id, &alert).await?;

        alert.ends_at = Some(clock::now());
        receiver.post(cluster_id, &alert).await
    }
}

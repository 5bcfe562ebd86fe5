//! Keeps a ledger of alerts durable, and delivers its changes. A slow receiver holds up nothing but the deliveries.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use kontiki_host::files;
use kontiki_pki::records;
use kontiki_problems::{
    list::{Problems, Scope},
    notice::ALERTS_FAILING,
};
use store::{Proposal, Store};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    ledger::{Alert, Ledger},
    receiver::Receiver,
};
use crate::last_error::LastError;

const ROW: &str = "/kontiki/alerts";
const SAVE_RETRY: Duration = Duration::from_secs(5);
/// After this many failures in a row, `kontiki why` shows the receiver.
const LASTING_FAILURES: u32 = 4;
const RETRY_SECONDS_MAX: u64 = 30;

/// Where a ledger is kept.
pub enum Place {
    /// The row that one leader leaves to the next. It is written only in this term.
    Row(Store, u64),
    /// A master's own file, which needs no quorum.
    File(PathBuf),
}

impl Place {
    fn load(&self) -> Result<Ledger> {
        let stored = match self {
            Self::Row(store, _) => store.view().get(ROW.as_bytes()).map(|row| row.value.to_vec()),
            Self::File(path) => files::read_if_present(path)?,
        };
        stored.map_or_else(|| Ok(Ledger::default()), |json| Ledger::decode(&json))
    }

    async fn save(&self, json: Vec<u8>) -> Result<()> {
        match self {
            Self::Row(store, term) => {
                let write = records::txn(Vec::new(), vec![records::put(ROW, json)]);
                store.txn(write, Proposal { fence: Some(*term), ..Proposal::default() }).await?;
                Ok(())
            }
            Self::File(path) => {
                let path = path.clone();
                tokio::task::spawn_blocking(move || files::write_durably(&path, &json, 0o600)).await?
            }
        }
    }
}

/// The attempts to post to one receiver.
pub struct Delivery {
    receiver: Receiver,
    cluster_id: u64,
    notices: kube::Client,
    failures: u32,
    last_error: LastError,
}

impl Delivery {
    /// A lasting failure is published with the client `notices`.
    pub fn new(receiver: Receiver, cluster_id: u64, notices: kube::Client) -> Self {
        Self { receiver, cluster_id, notices, failures: 0, last_error: LastError::default() }
    }

    /// Returns whether the receiver has accepted the alert. If not, it first waits until the next attempt is due.
    pub(super) async fn attempt(&mut self, alert: &Alert, on_success: impl FnOnce()) -> bool {
        let flag = self.receiver.flag;
        let Err(error) = self.receiver.post(self.cluster_id, alert).await else {
            on_success();
            self.failures = 0;
            let withdrawn = ALERTS_FAILING.withdraw(&self.notices, flag).await;
            self.last_error.log(withdrawn.map(drop), "cannot record that alerts are delivered");
            return true;
        };

        let pause = Duration::from_secs(2_u64.saturating_pow(self.failures).min(RETRY_SECONDS_MAX));
        self.failures = self.failures.saturating_add(1);
        if self.failures >= LASTING_FAILURES {
            // This fails without a quorum, and is repeated after the next attempt.
            drop(ALERTS_FAILING.post(&self.notices, flag, &format!("{error:#}")).await);
        }
        self.last_error.log(Err(error), "an alert was not delivered, and will be posted again");
        sleep(pause).await;
        false
    }
}

/// The alerts of one leader's term, or one master's alert about the quorum.
pub struct Outbox {
    ledger: watch::Sender<Ledger>,
    place: Place,
}

impl Outbox {
    /// Continues the ledger that the place holds.
    pub fn open(place: Place) -> Self {
        let ledger = place.load().unwrap_or_else(|error| {
            tracing::warn!(error = format!("{error:#}"), "cannot read the open alerts, so they may be posted again");
            Ledger::default()
        });
        Self { ledger: watch::Sender::new(ledger), place }
    }

    /// Takes the result of a check that has ended at `now`.
    pub fn observe(&self, scope: Scope, found: &Problems, now: Instant) {
        self.ledger.send_modify(|ledger| ledger.observe(scope, found, now, apimachinery::clock::now()));
    }

    pub(super) fn discard_unposted_beginnings(&self) {
        self.ledger.send_modify(Ledger::discard_unposted_beginnings);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ledger.borrow().is_empty()
    }

    /// Runs until it is dropped.
    pub async fn run(&self, delivery: Delivery) {
        tokio::join!(self.deliver(delivery), self.persist());
    }

    async fn deliver(&self, mut delivery: Delivery) {
        let mut changes = self.ledger.subscribe();
        while changes.wait_for(|ledger| !ledger.unposted().is_empty()).await.is_ok() {
            // An alert that the receiver refuses does not hold back the others.
            let unposted = changes.borrow().unposted();
            for alert in unposted {
                delivery.attempt(&alert, || self.ledger.send_modify(|ledger| ledger.note_posted(&alert))).await;
            }
        }
    }

    async fn persist(&self) {
        let mut changes = self.ledger.subscribe();
        let mut saved = self.place.load().unwrap_or_default().encode();
        let mut last_error = LastError::default();
        while changes.wait_for(|ledger| ledger.encode() != saved).await.is_ok() {
            let json = changes.borrow().encode();
            let outcome = self.place.save(json.clone()).await;
            match outcome {
                Ok(()) => saved = json,
                Err(_) => sleep(SAVE_RETRY).await,
            }
            last_error.log(outcome, "cannot record the open alerts now");
        }
    }
}

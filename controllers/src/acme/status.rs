//! What users are told: the notices about a request, and the condition Ready that sums them up.

use ::ingress::acme::{FAILED, PENDING, REFUSED, SKIPPED};
use kontiki_api::acme_certificate::AcmeCertificateStatus;
use kontiki_api::condition::{self, Condition, Status};

use super::ledger::{Ledger, second, time};

const ISSUED: &str = "CertificateIssued";
const NOT_REQUESTED: &str = "NotRequested";
const NOTICES_MAX: usize = 16;

/// Why something is not settled. The most severe reason comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    Failed,
    Refused,
    Pending,
    Skipped,
}

impl Reason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Failed => FAILED,
            Self::Refused => REFUSED,
            Self::Pending => PENDING,
            Self::Skipped => SKIPPED,
        }
    }

    pub(crate) fn is_failure(self) -> bool {
        self <= Self::Refused
    }
}

/// A reason and its message.
pub(crate) type Notice = (Reason, String);

/// A bounded list of distinct notices, the most severe first.
#[derive(Default)]
pub(crate) struct Notices(pub(crate) Vec<Notice>);

impl Notices {
    pub(super) fn add(&mut self, reason: Reason, message: String) {
        let notice = (reason, message);
        if !self.0.contains(&notice) {
            self.0.insert(self.0.partition_point(|known| known.0 <= reason), notice);
            self.0.truncate(NOTICES_MAX);
        }
    }
}

fn set_ready(status: &mut AcmeCertificateStatus, ready: Status, reason: &str, message: &str, now: i64) {
    condition::set(&mut status.conditions, Condition::ready(ready, reason, message, time(now).0));
}

/// Sets the condition of a certificate that something asks for. Without a notice, its Secret is up to date.
pub(super) fn summarise(status: &mut AcmeCertificateStatus, notices: &Notices, now: i64) {
    let Some((reason, _)) = notices.0.first() else {
        return set_ready(status, Status::True, ISSUED, "the Secret holds a certificate for all hosts", now);
    };
    let ready = if reason.is_failure() { Status::False } else { Status::Unknown };
    let messages = Vec::from_iter(notices.0.iter().map(|(_, message)| message.as_str()));
    set_ready(status, ready, reason.as_str(), &messages.join("; "), now);
}

/// Deals with a certificate that nothing asks for. It is removed from the ledger once there is nothing to remember.
pub(super) fn retire(ledger: &mut Ledger, secret: &str, now: i64) {
    let is_foreign = ledger.is_foreign(secret);
    let status = ledger.status_mut(secret);
    (status.requested_by, status.hosts) = (Vec::new(), Vec::new());
    (status.expiration_time, status.renewal_time) = (None, None);
    if is_foreign {
        let message = "creating an AcmeCertificate orders nothing: give an Ingress or a Gateway that names this Secret \
                       the annotation kontiki.io/acme=true, or delete this object";
        set_ready(status, Status::False, NOT_REQUESTED, message, now);
    } else if !status.orders.is_empty() || status.issued.as_ref().is_some_and(|it| second(it.expiration_time) > now) {
        let message = "nothing asks for it, so it is not renewed; it is deleted once it has expired and its orders no \
                       longer count";
        set_ready(status, Status::Unknown, NOT_REQUESTED, message, now);
    } else {
        ledger.statuses.remove(secret);
    }
}

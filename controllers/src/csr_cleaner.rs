//! Deletes a CertificateSigningRequest an hour after it was issued, denied or failed, and after a day without such an outcome.
//! One whose certificate expires sooner goes then. A PodCertificateRequest is deleted 15 minutes after its creation.

use std::time::Duration;

use apimachinery::env::InjectedBug;
use apimachinery::view;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;

use crate::framework::caches::resources::{CERTIFICATE_SIGNING_REQUESTS, POD_CERTIFICATE_REQUESTS};
use crate::framework::plan::{Deletion, Plan};
use crate::framework::{Context, Controller, Item, Watch, itself};
use crate::shared::storage_objects::{is_deleting, json_of};
use crate::shared::wall_clock;

const AFTER_OUTCOME: SignedDuration = SignedDuration::from_hours(1);
const WITHOUT_OUTCOME: SignedDuration = SignedDuration::from_hours(24);
const POD_REQUEST_LIFETIME: SignedDuration = SignedDuration::from_mins(15);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "csr_cleaner",
    component: "certificatesigningrequest-cleaner-controller",
    workers: 1,
    watches: &[Watch::of(CERTIFICATE_SIGNING_REQUESTS, itself), Watch::of(POD_CERTIFICATE_REQUESTS, itself)],
    reconcile: gather,
};

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let entry = context.caches.get(&item.resource, &item.key)?;
    let request = Some(json_of(&entry)).filter(|request| !is_deleting(request))?;
    let created = view::metadata(&request).creation_timestamp().as_time()?;
    let end = if item.resource == POD_CERTIFICATE_REQUESTS {
        created.checked_add(POD_REQUEST_LIFETIME).ok()?
    } else {
        expiry(&context.caches.typed(&item.key)?)?
    };

    let is_hasty = context.env.has(InjectedBug::CleanPendingRequests);
    let mut plan = Plan::default();
    let skew = wall_clock::skew(context, item, created);
    match Duration::try_from(end.duration_since(context.now) - skew) {
        Ok(left) if !left.is_zero() && !is_hasty => plan.wake(left),
        _ => plan.request(Deletion::new(item.resource.clone(), &request, "it has expired")),
    }
    Some(plan)
}

fn expiry(request: &CertificateSigningRequest) -> Option<Timestamp> {
    let created = request.metadata.creation_timestamp.as_ref()?.0;
    let status = request.status.as_ref();
    let is_issued = status.and_then(|status| status.certificate.as_ref()).is_some_and(|pem| !pem.0.is_empty());
    let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let ends = conditions.iter().filter_map(|condition| {
        let kept = match condition.type_.as_str() {
            "Denied" | "Failed" => AFTER_OUTCOME,
            "Approved" if is_issued => AFTER_OUTCOME,
            "Approved" => WITHOUT_OUTCOME,
            _ => return None,
        };
        condition.last_update_time.as_ref().map_or(created, |time| time.0).checked_add(kept).ok()
    });
    let end = ends.min().or_else(|| created.checked_add(WITHOUT_OUTCOME).ok());
    let expires = status.and_then(|status| not_after(&status.certificate.as_ref()?.0));
    end.into_iter().chain(expires).min()
}

fn not_after(pem: &[u8]) -> Option<Timestamp> {
    let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
    let seconds = block.parse_x509().ok()?.validity().not_after.timestamp();
    Timestamp::from_second(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::CONTROLLER;
    use crate::testing::{caches, plan_for};

    #[test]
    fn a_pods_request_is_kept_for_a_quarter_of_an_hour() {
        for (created, expected) in
            [("23:56", "wake after 60s\n"), ("23:55", "delete podcertificaterequests.certificates.k8s.io a/r\n")]
        {
            let given = format!(
                "{{apiVersion: certificates.k8s.io/v1, kind: PodCertificateRequest, \
                 metadata: {{name: r, namespace: a, uid: r1, creationTimestamp: '2025-12-31T{created}:00Z'}}}}"
            );
            assert_eq!(plan_for(&caches(&given), &CONTROLLER, "podcertificaterequests a/r").to_string(), expected);
        }
    }

    #[test]
    fn a_request_is_kept_for_an_hour_after_its_outcome_and_for_a_day_without_one() {
        let deleted = "delete certificatesigningrequests.certificates.k8s.io r\n";
        let condition = |kind: &str, time: &str| {
            format!("conditions: [{{type: {kind}, status: 'True', lastUpdateTime: '2025-12-31T{time}:00Z'}}]")
        };
        let mut expired = rcgen::CertificateParams::default();
        expired.not_after = rcgen::date_time_ymd(2025, 12, 31);
        let expired = expired.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let expired = serde_json::to_string(&k8s_openapi::ByteString(expired.into())).unwrap();
        for (created, status, expected) in [
            ("20:00", format!("{}, certificate: {expired}", condition("Approved", "23:11")), deleted),
            ("00:11", String::new(), "wake after 60s\n"),
            ("00:10", String::new(), deleted),
            ("20:00", condition("Denied", "23:11"), "wake after 60s\n"),
            ("20:00", condition("Denied", "23:10"), deleted),
            ("20:00", condition("Failed", "23:10"), deleted),
            ("00:00", condition("Approved", "00:11"), "wake after 60s\n"),
            ("20:00", condition("Approved", "23:10") + ", certificate: UEVN", deleted),
        ] {
            let given = format!(
                "{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, status: {{{status}}}, \
                 metadata: {{name: r, uid: r1, creationTimestamp: '2025-12-31T{created}:00Z'}}, \
                 spec: {{request: UEVN, signerName: example.com/a}}}}"
            );
            let plan = plan_for(&caches(&given), &CONTROLLER, "certificatesigningrequests r");
            assert_eq!(plan.to_string(), expected, "{created} {status}");
        }
    }
}

//! How controllers read a timestamp that lies in the future. Either its writer's clock was ahead, or this master's is behind.
//!
//! A wait that only delays work goes by [`age`], and is then over. A deadline that deletes or fails something adds [`skew`], and so is
//! never early, whichever clock is wrong.

use jiff::{SignedDuration, Timestamp};

use crate::framework::{Context, Item};

/// Clocks that are right differ by less.
pub(crate) const TOLERANCE: SignedDuration = SignedDuration::from_secs(60);

/// Whether the timestamp of a past event lies in the future.
pub(crate) fn is_ahead(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > TOLERANCE
}

/// The time since an event. One that [`is_ahead`] counts as equally far in the past.
pub(crate) fn age(time: Timestamp, now: Timestamp) -> SignedDuration {
    if is_ahead(time, now) { time.duration_since(now) } else { now.duration_since(time) }
}

/// By how much, at least, a timestamp of this object is too late: it was written before the cache received the object.
pub(crate) fn skew(context: &Context<'_>, item: &Item, time: Timestamp) -> SignedDuration {
    let entry = context.caches.get(&item.resource, &item.key).filter(|_| is_ahead(time, context.now));
    entry.map_or(SignedDuration::ZERO, |entry| {
        let cached_for = context.elapsed_since(entry.received).as_secs();
        time.duration_since(context.now) + SignedDuration::from_secs(cached_for.cast_signed())
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::testing::plan_soon_after;
    use crate::{csr_cleaner, job, ttl_after_finished};

    #[tokio::test(start_paused = true)]
    async fn a_deadline_that_begins_in_the_future_runs_from_the_arrival_of_its_object() {
        let future = "'2027-02-05T00:00:00Z'";
        let job = |limit: &str, status: String| {
            let head = "apiVersion: batch/v1, kind: Job, metadata: {name: x, namespace: a, uid: u}";
            let spec = format!("template: {{}}, selector: {{matchLabels: {{a: b}}}}, {limit}: 86400");
            format!("{{{head}, spec: {{{spec}}}, status: {{{status}}}}}")
        };
        let failed = format!("conditions: [{{type: Failed, status: 'True', lastTransitionTime: {future}}}]");
        let running = job("activeDeadlineSeconds", format!("startTime: {future}"));
        let request = format!(
            "{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, \
             metadata: {{name: x, uid: u, creationTimestamp: {future}}}, spec: {{request: '', signerName: a/b}}}}"
        );
        for (controller, item, given, end) in [
            (&ttl_after_finished::CONTROLLER, "jobs a/x", job("ttlSecondsAfterFinished", failed), "delete"),
            (&job::CONTROLLER, "jobs a/x", running, "DeadlineExceeded"),
            (&csr_cleaner::CONTROLLER, "certificatesigningrequests x", request, "delete"),
        ] {
            let [early, late] =
                [23, 25].map(|hours| plan_soon_after(Duration::from_hours(hours), controller, item, &given));
            assert!(!early.contains(end) && late.contains(end), "{early}\n{late}");
        }
    }
}

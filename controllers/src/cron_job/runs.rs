//! Remembers which scheduled times have run, so that a clock that is set back repeats none.
//!
//! Usually those are all times from the CronJob's creation to `status.lastScheduleTime`. But a clock that was ahead has skipped
//! times which are still to run. So whenever a run does not directly follow the last one, an annotation records the spans that
//! have run, as in `FIRST/LAST,FIRST/`. The open span ends at `status.lastScheduleTime`.

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::CronJob;
use kube::ResourceExt as _;

use super::seconds;
use super::timetable::Timetable;

pub(super) const ANNOTATION: &str = "kontiki.io/scheduled-runs";
/// Beyond so many closed spans, the nearest two are merged.
const SPANS_MAX: usize = 8;

/// Consecutive times of the schedule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    first: Timestamp,
    last: Timestamp,
}

/// Whether a Job was started for this scheduled time, even if it has been deleted since.
pub(super) fn has_run(cron_job: &CronJob, time: Timestamp) -> bool {
    spans(cron_job).iter().any(|span| (span.first..=span.last).contains(&time))
}

/// The annotation's new value when `time` becomes the last scheduled time, or `None` if it needs no change.
pub(super) fn annotation_after(cron_job: &CronJob, time: Timestamp) -> Option<String> {
    let last = last_schedule(cron_job);
    if last == Some(time) {
        return None;
    }
    let timetable = Timetable::new(&cron_job.spec.schedule, cron_job.spec.time_zone.as_deref()).ok();
    let expected = timetable.zip(last.or(created(cron_job))).and_then(|(timetable, since)| timetable.next(since));
    if expected == Some(time) {
        return None;
    }

    let mut spans = spans(cron_job);
    spans.sort();
    while spans.len() > SPANS_MAX {
        merge_nearest(&mut spans);
    }
    let closed = spans.iter().map(|span| format!("{}/{},", seconds(span.first), seconds(span.last)));
    Some(closed.chain([format!("{}/", seconds(time))]).collect())
}

/// The long gap that a wrong clock has left stays open. Takes at least two spans, in order.
fn merge_nearest(spans: &mut Vec<Span>) {
    let gap_before = |at: &usize| spans[*at].first.duration_since(spans[at - 1].last);
    let Some(at) = (1..spans.len()).min_by_key(gap_before) else { return };
    let merged = spans.remove(at);
    spans[at - 1].last = spans[at - 1].last.max(merged.last);
}

fn spans(cron_job: &CronJob) -> Vec<Span> {
    let recorded = cron_job.annotations().get(ANNOTATION);
    let mut spans = Vec::new();
    let mut open_since = created(cron_job);
    for span in recorded.into_iter().flat_map(|text| text.split(',')) {
        let Some((first, last)) = span.split_once('/') else { continue };
        match (first.parse(), last.parse()) {
            (Ok(first), Ok(last)) => spans.push(Span { first, last }),
            (Ok(first), Err(_)) => open_since = Some(first),
            (Err(_), _) => {}
        }
    }

    if let Some(last) = last_schedule(cron_job) {
        spans.push(Span { first: open_since.map_or(last, |first| first.min(last)), last });
    }
    spans
}

fn created(cron_job: &CronJob) -> Option<Timestamp> {
    cron_job.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

pub(super) fn last_schedule(cron_job: &CronJob) -> Option<Timestamp> {
    Some(cron_job.status.as_ref()?.last_schedule_time.as_ref()?.0)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    fn stored() -> CronJob {
        serde_json::from_str(include_str!("../../../testing/fixtures/format-32/cron-job.json")).unwrap()
    }

    fn at(time: &str) -> Timestamp {
        format!("{time}:00:00Z").parse().unwrap()
    }

    fn run(cron_job: &mut CronJob, time: Timestamp) {
        if let Some(value) = annotation_after(cron_job, time) {
            cron_job.metadata.annotations.get_or_insert_default().insert(ANNOTATION.to_owned(), value);
        }
        cron_job.status.get_or_insert_default().last_schedule_time = Some(Time(time));
    }

    #[test]
    fn the_runs_of_a_clock_that_was_ahead_are_remembered_and_the_skipped_times_are_not() {
        let mut cron_job = stored();
        run(&mut cron_job, at("2026-01-01T06"));
        run(&mut cron_job, at("2026-01-01T07"));
        for (time, expected) in [
            ("2026-01-01T01", true),
            ("2026-01-01T06", true),
            ("2026-01-01T08", false),
            ("2026-06-01T02", false),
            ("2026-06-01T04", true),
            ("2026-06-01T06", false),
        ] {
            assert_eq!(has_run(&cron_job, at(time)), expected, "{time}");
        }
    }

    #[test]
    fn many_small_gaps_close_no_large_one() {
        let mut cron_job = stored();
        let times: Vec<Timestamp> = (10..30).map(|day| at(&format!("2026-06-{day}T00"))).collect();
        for time in &times {
            run(&mut cron_job, *time);
        }
        assert_eq!(spans(&cron_job).len(), SPANS_MAX + 1);
        assert!(times.iter().all(|time| has_run(&cron_job, *time)));
        assert!(!has_run(&cron_job, at("2026-03-01T00")));
    }
}

//! Tests of pod replacement.

use expect_test::expect;

use super::{STARTED, TRACKED, check, exit, job, pod};

const ONE: &str = "completions: 1, parallelism: 1, backoffLimit: 6";

#[test]
fn a_failed_pod_is_replaced_after_ten_seconds_then_twenty() {
    let first = pod("a", "Failed", "", &exit(1, "09:55"));
    check(
        &(job(ONE, &format!("failed: 1, {STARTED}")) + &first),
        expect![[r#"
            patch jobs.batch/status a/sum {"metadata":{"annotations":{"kontiki.io/recent-failures":"1/2026-01-01T00:09:55Z"},"resourceVersion":"7"},"status":{}}
            wake after 5s
        "#]],
    );
    let second = pod("b", "Failed", "", &exit(1, "09:57"));
    check(
        &(job(ONE, &format!("failed: 2, {STARTED}")) + &first + &second),
        expect![[r#"
            patch jobs.batch/status a/sum {"metadata":{"annotations":{"kontiki.io/recent-failures":"2/2026-01-01T00:09:57Z"},"resourceVersion":"7"},"status":{}}
            wake after 17s
        "#]],
    );
    let success = pod("c", "Succeeded", "", &exit(0, "09:58"));
    let spec = ONE.replace("completions: 1", "completions: 2");
    check(
        &(job(&spec, &format!("failed: 2, succeeded: 1, {STARTED}")) + &first + &second + &success),
        expect![[r#"
        create pods a/sum-4w4q7 labels={"app":"sum"}
          say Normal SuccessfulCreate on sum: Created pod: sum-4w4q7
    "#]],
    );
}

#[test]
fn a_pod_on_its_way_out_is_replaced_at_once_or_when_it_ended() {
    let leaving = "deletionTimestamp: '2026-01-01T00:09:40Z', deletionGracePeriodSeconds: 30";
    let given = pod("a", "Running", &format!("{TRACKED}, {leaving}"), "");
    let status = STARTED.replace("terminating: 0", "terminating: 1");
    check(
        &(job(ONE, &status) + &given),
        expect![[r#"
            patch jobs.batch/status a/sum {"metadata":{"annotations":{"kontiki.io/recent-failures":"1/2026-01-01T00:09:10Z"},"resourceVersion":"7"},"status":{"uncountedTerminatedPods":{"failed":["a"]}}}
            patch pods a/a {"metadata":{"finalizers":[],"resourceVersion":"10","uid":"a"}}
            create pods a/sum-4w4q7 labels={"app":"sum"}
              say Normal SuccessfulCreate on sum: Created pod: sum-4w4q7
        "#]],
    );
    let patient = format!("{ONE}, podReplacementPolicy: Failed");
    check(
        &(job(&patient, &status) + &given),
        expect![[r#"
        nothing to do
    "#]],
    );
    // Nobody looks after its end: its node is gone.
    check(
        &(job(&patient, &status) + &given.replace("Seconds: 30", "Seconds: 0")),
        expect![[r#"
            patch jobs.batch/status a/sum {"metadata":{"annotations":{"kontiki.io/recent-failures":"1/2026-01-01T00:09:40Z"},"resourceVersion":"7"},"status":{"uncountedTerminatedPods":{"failed":["a"]}}}
            patch pods a/a {"metadata":{"finalizers":[],"resourceVersion":"10","uid":"a"}}
        "#]],
    );
}

#[test]
fn restarts_in_place_count_as_failures() {
    let restarts = |count: u32| {
        let container = format!("name: c, restartCount: {count}, image: i, imageID: '', ready: false");
        pod("p", "Running", TRACKED, &format!("containerStatuses: [{{{container}}}]"))
    };
    let given = job(&ONE.replace("6", "2"), &format!("active: 1, {STARTED}")).replace("Never", "OnFailure");
    check(
        &(given.clone() + &restarts(1)),
        expect![[r#"
        nothing to do
    "#]],
    );
    check(
        &(given + &restarts(2)),
        expect![[r#"
        patch jobs.batch/status a/sum {"metadata":{"resourceVersion":"7"},"status":{"conditions":[{"lastProbeTime":"2026-01-01T00:10:00Z","lastTransitionTime":"2026-01-01T00:10:00Z","message":"Job has reached the specified backoff limit","reason":"BackoffLimitExceeded","status":"True","type":"FailureTarget"}]}}
        delete pods a/p
          say Normal SuccessfulDelete on sum: Deleted pod: p
    "#]],
    );
}

#[test]
fn the_back_off_outlasts_the_failed_pods() {
    let failed = |at| pod("a", "Failed", TRACKED, &exit(1, at));
    for (recorded, pods, wait, written) in [
        ("3/2026-01-01T00:09:50Z", String::new(), Some(30), None),
        ("3/2026-01-01T00:09:50Z", failed("09:50"), Some(30), None),
        ("3/2026-01-01T00:09:50Z", failed("09:55"), Some(75), Some(r#""4/2026-01-01T00:09:55Z""#)),
        ("3/2026-01-01T00:09:50Z", pod("a", "Succeeded", TRACKED, &exit(0, "09:55")), None, Some("null")),
        ("3/2027-01-01T00:09:50Z", failed("09:55"), Some(5), Some(r#""1/2026-01-01T00:09:55Z""#)),
        ("nonsense", String::new(), None, Some("null")),
    ] {
        let annotated = format!("uid: j1, annotations: {{kontiki.io/recent-failures: '{recorded}'}},");
        let given = job("completions: 2", STARTED).replace("uid: j1,", &annotated) + &pods;
        let plan = crate::testing::plan_for(&crate::testing::caches(&given), &super::CONTROLLER, "jobs a/sum");
        assert_eq!(plan.wake_after.map(|after| after.as_secs()), wait, "{given}");

        let text = plan.to_string();
        let value = text.split_once(r#"recent-failures":"#).and_then(|(_, rest)| rest.split('}').next());
        assert_eq!(value, written, "{text}");
        assert_eq!(text.contains("create pods"), wait.is_none(), "{text}");
    }
}

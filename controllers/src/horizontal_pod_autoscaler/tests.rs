//! Upstream's arithmetic, behaviours and conditions, as tables.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::*;
use State::{Deleting, Failed, JustReady, Missing, NeverReady, Pending, Ready, Unready};

const NOW: i64 = 1_900_000_000;

/// A pod that requests one core, with its usage in thousandths.
#[derive(Debug, Clone, Copy)]
enum State {
    Ready(i64),
    /// It was ready once, long after its start.
    Unready(i64),
    NeverReady(i64),
    /// It became ready during the window of its metrics.
    JustReady(i64),
    Deleting(i64),
    Failed(i64),
    Pending,
    Missing,
}

fn ago(seconds: i64) -> String {
    Timestamp::from_second(NOW - seconds).unwrap().to_string()
}

fn pod(name: &str, state: State) -> Value {
    let (phase, started, ready, changed) = match state {
        Ready(_) | Missing | Deleting(_) => ("Running", 1000, "True", 990),
        Unready(_) => ("Running", 1000, "False", 10),
        NeverReady(_) => ("Running", 1000, "False", 990),
        JustReady(_) => ("Running", 20, "True", 2),
        Failed(_) => ("Failed", 1000, "False", 10),
        Pending => ("Pending", 1, "False", 1),
    };
    json!({
        "metadata": { "name": name, "deletionTimestamp": matches!(state, Deleting(_)).then(|| ago(0)) },
        "spec": { "containers": [{ "name": "app", "resources": { "requests": { "cpu": "1", "memory": "1" } } }] },
        "status": {
            "phase": phase, "startTime": ago(started),
            "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": ago(changed) }],
        },
    })
}

fn item(name: &str, containers: &[(&str, i64)]) -> Value {
    let containers = containers.iter().map(
        |(name, used)| json!({ "name": name, "usage": { "cpu": format!("{used}m"), "memory": format!("{used}m") } }),
    );
    json!({ "metadata": { "name": name }, "timestamp": ago(0), "window": "5.25s", "containers": Vec::from_iter(containers) })
}

fn facts(pod: Value) -> PodFacts {
    PodFacts::of(&serde_json::from_value::<Pod>(pod).unwrap())
}

fn utilization(resource: &str, percent: i32) -> Value {
    json!({ "type": "Resource", "resource": { "name": resource, "target": { "type": "Utilization", "averageUtilization": percent } } })
}

fn average(value: &str) -> Value {
    json!({ "type": "Resource", "resource": { "name": "cpu", "target": { "type": "AverageValue", "averageValue": value } } })
}

fn autoscaler(metrics: &[Value], behavior: &Value) -> HorizontalPodAutoscaler {
    let target = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" });
    let spec = json!({ "scaleTargetRef": target, "minReplicas": 1, "maxReplicas": 100, "metrics": metrics, "behavior": behavior });
    serde_json::from_value(json!({ "metadata": { "name": "web" }, "spec": spec })).unwrap()
}

fn view<'a>(autoscaler: &'a HorizontalPodAutoscaler, replicas: i32, states: &[State]) -> View<'a> {
    let (mut pods, mut items) = (Vec::new(), Vec::new());
    for (index, state) in states.iter().enumerate() {
        let name = format!("p{index}");
        pods.push(facts(pod(&name, *state)));
        if let Ready(used) | Unready(used) | NeverReady(used) | JustReady(used) | Deleting(used) | Failed(used) = *state
        {
            items.push(item(&name, &[("app", used)]));
        }
    }
    let metrics = Ok(read_metrics(&json!({ "items": items })));
    View {
        autoscaler,
        replicas,
        running: replicas,
        pods: Ok(pods),
        metrics,
        samples: Vec::new(),
        now: Timestamp::from_second(NOW).unwrap(),
        instant: Instant::now(),
    }
}

fn recommendation(view: &View<'_>) -> Option<i32> {
    recommend(view, &mut Outcome::new(view.autoscaler, view.now)).map(|(replicas, _)| replicas)
}

fn condition<'a>(outcome: &'a Outcome, kind: &str) -> (&'a str, &'a str, &'a str) {
    let found = outcome.status.conditions.iter().flatten().find(|condition| condition.type_ == kind).unwrap();
    (&found.status, found.reason.as_deref().unwrap(), found.message.as_deref().unwrap())
}

#[test]
fn one_metric_asks_for_as_many_replicas_as_upstream() {
    type Case<'a> = (&'a str, Value, i32, &'a [State], Option<i32>);
    let cpu = |percent| utilization("cpu", percent);
    let cases: &[Case<'_>] = &[
        ("up", cpu(30), 3, &[Ready(300), Ready(500), Ready(700)], Some(5)),
        ("down", cpu(50), 5, &[Ready(100), Ready(300), Ready(500), Ready(250), Ready(250)], Some(3)),
        ("within the tolerance", cpu(100), 3, &[Ready(1010), Ready(1030), Ready(1020)], Some(3)),
        ("on the tolerance", cpu(100), 2, &[Ready(1100), Ready(1109)], Some(2)),
        ("past the tolerance", cpu(100), 2, &[Ready(1110), Ready(1110)], Some(3)),
        ("unready pods dampen a rise", cpu(30), 3, &[NeverReady(300), Ready(500), Ready(700)], Some(4)),
        ("unready pods prevent a rise", cpu(30), 3, &[Ready(400), NeverReady(500), Pending], Some(3)),
        ("start-up load is ignored", cpu(30), 3, &[Ready(400), JustReady(900), JustReady(900)], Some(3)),
        ("a pod that was ready counts", cpu(30), 2, &[Ready(600), Unready(600)], Some(4)),
        ("readiness is only for CPU", utilization("memory", 30), 2, &[Ready(600), NeverReady(600)], Some(4)),
        (
            "unready pods do not hold a fall",
            cpu(30),
            5,
            &[Ready(100), Ready(100), Ready(300), Pending, Pending],
            Some(2),
        ),
        ("leaving pods are ignored", cpu(30), 2, &[Ready(500), Ready(700), Failed(900), Deleting(900)], Some(4)),
        ("missing pods use their request", cpu(100), 4, &[Ready(400), Ready(95), Missing, Missing], Some(3)),
        ("or the target, if higher", cpu(300), 4, &[Ready(400), Ready(95), Missing, Missing], Some(3)),
        ("missing pods prevent a fall", cpu(50), 2, &[Ready(100), Missing], Some(2)),
        ("missing pods prevent a rise", cpu(100), 2, &[Ready(1900), Missing], Some(2)),
        ("missing pods dampen a rise", cpu(50), 3, &[Ready(2000), Missing, Missing], Some(4)),
        ("a surge does not turn a fall into a rise", cpu(100), 2, &[Ready(100), Missing, Missing, Missing], Some(2)),
        ("an average", average("15m"), 3, &[Ready(20), Ready(10), Ready(30)], Some(4)),
        ("missing pods use the average", average("100m"), 4, &[Ready(10), Ready(10), Ready(10), Missing], Some(2)),
        ("no metrics", cpu(50), 2, &[Missing, Missing], None),
        ("no ready pod", cpu(50), 1, &[NeverReady(0)], None),
    ];
    for (name, metric, replicas, states, expected) in cases {
        let autoscaler = autoscaler(std::slice::from_ref(metric), &Value::Null);
        assert_eq!(recommendation(&view(&autoscaler, *replicas, states)), *expected, "{name}");
    }
}

#[test]
fn custom_and_external_metrics_ask_for_as_many_replicas_as_upstream() {
    type Case<'a> = (&'a str, &'a str, &'a [&'a str], &'a [State], Option<i32>);
    let three: &[State] = &[Ready(0); 3];
    let cases: &[Case<'_>] = &[
        ("Pods", "AverageValue", &["20", "10", "30"], three, Some(6)),
        ("Pods", "AverageValue", &["1", "1"], three, Some(2)),
        ("Pods", "AverageValue", &["14", "14", "900"], &[Ready(0), Ready(0), Pending], Some(3)),
        ("Object", "Value", &["20"], three, Some(6)),
        ("Object", "Value", &["20"], &[Ready(0), Ready(0), Unready(0)], Some(4)),
        ("Object", "Value", &["10500m"], three, Some(3)),
        ("Object", "AverageValue", &["41"], three, Some(5)),
        ("Object", "Value", &["20", "20"], three, None),
        ("External", "Value", &["5", "15"], three, Some(6)),
        ("External", "AverageValue", &["30", "1"], three, Some(3)),
        ("External", "AverageValue", &["0"], three, Some(0)),
        ("External", "AverageValue", &["50", "many"], three, None),
        ("External", "AverageValue", &[], three, None),
    ];
    for (kind, target, values, states, expected) in cases {
        let field = if *target == "Value" { "value" } else { "averageValue" };
        let source = json!({
            "metric": { "name": "load" }, "describedObject": { "kind": "Service", "name": "web" },
            "target": { "type": target, (field): "10" },
        });
        let autoscaler = autoscaler(&[json!({ "type": kind, (kind.to_lowercase()): source })], &Value::Null);
        let items = values.iter().enumerate();
        let items =
            items.map(|(index, value)| json!({ "describedObject": { "name": format!("p{index}") }, "value": value }));
        let samples = vec![read_samples(&json!({ "items": Vec::from_iter(items) }))];
        let view = View { samples, ..view(&autoscaler, 3, states) };
        assert_eq!(recommendation(&view), *expected, "{kind} {target} {values:?}");
    }
}

#[test]
fn each_direction_has_its_own_tolerance() {
    let behavior = json!({ "scaleUp": { "tolerance": "10m" }, "scaleDown": { "tolerance": "0.6" } });
    let autoscaler = autoscaler(&[utilization("cpu", 100)], &behavior);
    for (used, expected) in [(1020, 5), (1010, 4), (450, 4), (390, 2)] {
        assert_eq!(recommendation(&view(&autoscaler, 4, &[Ready(used); 4])), Some(expected), "{used}");
    }
}

#[test]
fn requests_are_those_of_the_container_of_the_pod_or_of_all_long_running_containers() {
    let mut sidecar = pod("p0", Ready(0));
    sidecar["spec"]["initContainers"] = json!([
        { "name": "setup" },
        { "name": "side", "restartPolicy": "Always", "resources": { "requests": { "cpu": "1" } } },
    ]);
    let (mut own, mut lacking) = (sidecar.clone(), sidecar.clone());
    own["spec"]["resources"] = json!({ "requests": { "cpu": "4" } });
    lacking["spec"]["containers"][0]["resources"] = json!({});
    let container = |name: &str| {
        let source =
            json!({ "name": "cpu", "container": name, "target": { "type": "Utilization", "averageUtilization": 25 } });
        json!({ "type": "ContainerResource", "containerResource": source })
    };
    for (pod, metric, expected) in [
        (&sidecar, utilization("cpu", 25), Some(4)),
        (&own, utilization("cpu", 25), Some(2)),
        (&own, container("app"), Some(6)),
        (&lacking, container("side"), Some(2)),
        (&lacking, utilization("cpu", 25), None),
        (&sidecar, container("other"), None),
    ] {
        let autoscaler = autoscaler(&[metric], &Value::Null);
        let metrics = Ok(read_metrics(&json!({ "items": [item("p0", &[("app", 1500), ("side", 500)])] })));
        let view = View { pods: Ok(vec![facts(pod.clone())]), metrics, ..view(&autoscaler, 1, &[]) };
        assert_eq!(recommendation(&view), expected, "{:?}", autoscaler.spec.metrics);
    }
}

#[test]
fn a_missing_metric_gives_a_condition_and_never_fewer_replicas() {
    let external =
        json!({ "type": "External", "external": { "metric": { "name": "queue" }, "target": { "type": "Value" } } });
    let both = autoscaler(&[external, utilization("cpu", 50)], &Value::Null);
    let idle = reconcile(&view(&both, 2, &[Ready(0); 2]), &mut History::default());
    let (status, reason, message) = condition(&idle, SCALING_ACTIVE);
    assert_eq!((&idle.rescale, status, reason), (&None, "False", "FailedGetExternalMetric"));
    assert!(message.contains("no metrics returned from external metrics API"), "{message}");
    let busy = reconcile(&view(&both, 2, &[Ready(1000); 2]), &mut History::default());
    let reason = "cpu resource utilization (percentage of request) above target".to_owned();
    assert_eq!(busy.rescale, Some(Rescale { replicas: 4, reason }));

    let cpu = autoscaler(&[utilization("cpu", 50)], &Value::Null);
    let silent = reconcile(&view(&cpu, 2, &[Missing; 2]), &mut History::default());
    let message = "the HPA was unable to compute the replica count: failed to get cpu utilization: \
        unable to get metrics for resource cpu: no metrics returned from resource metrics API";
    assert_eq!(
        (&silent.rescale, condition(&silent, SCALING_ACTIVE)),
        (&None, ("False", "FailedGetResourceMetric", message))
    );
    let events = Vec::from_iter(silent.events.iter().map(|event| event.reason.as_str()));
    assert_eq!(events, ["FailedGetResourceMetric", "FailedComputeMetricsReplicas"]);
}

#[test]
fn the_bounds_hold_without_metrics_and_zero_replicas_disable_scaling() {
    let mut autoscaler = autoscaler(&[utilization("cpu", 50)], &Value::Null);
    autoscaler.spec.min_replicas = Some(3);
    for (replicas, expected) in [(0, None), (1, Some(3)), (3, None), (101, Some(100))] {
        let outcome = reconcile(&view(&autoscaler, replicas, &[]), &mut History::default());
        assert_eq!(outcome.rescale.map(|rescale| rescale.replicas), expected, "{replicas}");
    }
    let outcome = reconcile(&view(&autoscaler, 0, &[]), &mut History::default());
    assert_eq!(condition(&outcome, SCALING_ACTIVE).1, "ScalingDisabled");
}

#[test]
fn an_unusable_selector_stops_scaling_with_upstreams_condition_and_events() {
    let autoscaler = autoscaler(&[utilization("cpu", 50)], &Value::Null);
    let ambiguous = SelectorProblem::Ambiguous("app=web".to_owned(), vec!["shop/a".to_owned(), "shop/b".to_owned()]);
    for (problem, reason, event) in [
        (SelectorProblem::Missing, "InvalidSelector", "SelectorRequired"),
        (SelectorProblem::Invalid("bad".to_owned()), "InvalidSelector", "InvalidSelector"),
        (ambiguous, "AmbiguousSelector", "AmbiguousSelector"),
    ] {
        let view = View { pods: Err(problem), ..view(&autoscaler, 2, &[Ready(0); 2]) };
        let outcome = reconcile(&view, &mut History::default());
        assert_eq!((&outcome.rescale, condition(&outcome, SCALING_ACTIVE).1), (&None, reason));
        let events = Vec::from_iter(outcome.events.iter().map(|event| event.reason.as_str()));
        assert_eq!(events, [event, "FailedComputeMetricsReplicas"]);
    }
}

/// Seconds since the start, the recommendation, the replicas afterwards, and the reason of a condition.
type Step = (u64, i32, i32, &'static str);

#[test]
fn windows_and_policies_moderate_changes_over_time() {
    let policy = |kind: &str, value: i32| json!({ "type": kind, "value": value, "periodSeconds": 60 });
    let rules = |window: i32, select: &str| json!({ "stabilizationWindowSeconds": window, "selectPolicy": select, "policies": [policy("Pods", 4), policy("Percent", 10)] });
    let both = |window, select| json!({ "scaleUp": rules(window, select), "scaleDown": rules(window, select) });
    let (up, down) = ("ScaleUpLimit", "ScaleDownLimit");
    let cases: &[(Value, i32, &[Step])] = &[
        (Value::Null, 1, &[(0, 50, 4, up), (5, 50, 4, up), (15, 50, 8, up), (30, 10, 16, "ScaleDownStabilized")]),
        (
            Value::Null,
            8,
            &[(0, 2, 8, "ScaleDownStabilized"), (299, 3, 8, "ScaleDownStabilized"), (300, 2, 3, "DesiredWithinRange")],
        ),
        (Value::Null, 60, &[(0, 500, 100, "TooManyReplicas"), (300, 0, 1, "TooFewReplicas")]),
        (both(0, "Max"), 80, &[(0, 10, 72, down), (59, 10, 72, down), (60, 10, 64, down)]),
        (both(0, "Max"), 20, &[(0, 10, 16, down), (10, 50, 24, up), (80, 26, 26, "ReadyForNewScale")]),
        (both(0, "Min"), 25, &[(0, 50, 28, up), (60, 1, 25, down)]),
        (both(0, "Disabled"), 5, &[(0, 50, 5, up), (60, 1, 5, down)]),
        (
            both(30, "Max"),
            5,
            &[(0, 7, 5, "ScaleUpStabilized"), (20, 9, 5, "ScaleUpStabilized"), (30, 8, 8, "ReadyForNewScale")],
        ),
    ];
    for (behavior, first, steps) in cases {
        let autoscaler = autoscaler(&[], behavior);
        let start = Instant::now();
        let (mut history, mut replicas) = (History::starting_at(*first, start), *first);
        for (second, recommended, expected, reason) in *steps {
            let view = View { instant: start + Duration::from_secs(*second), ..view(&autoscaler, replicas, &[]) };
            let mut outcome = Outcome::new(&autoscaler, view.now);
            let next = moderate(&view, &mut history, *recommended, &mut outcome);
            history.record_change(replicas, next, view.instant);
            replicas = next;
            let reasons = [ABLE_TO_SCALE, SCALING_LIMITED].map(|kind| condition(&outcome, kind).1);
            assert!(next == *expected && reasons.contains(reason), "{behavior} at {second}: {next}, {reasons:?}");
        }
    }
}

/// A workload without ready pods, whose autoscaler has `minReplicas: 0` and follows the length of a queue.
struct Consumer {
    autoscaler: HorizontalPodAutoscaler,
    replicas: i32,
}

impl Consumer {
    fn new(target: &Value) -> Self {
        let metric = json!({ "type": "External", "external": { "metric": { "name": "queue" }, "target": target } });
        let doubling = json!({ "policies": [{ "type": "Percent", "value": 100, "periodSeconds": 15 }] });
        let mut autoscaler = autoscaler(&[metric], &json!({ "scaleUp": doubling }));
        autoscaler.spec.min_replicas = Some(0);
        Self { autoscaler, replicas: 1 }
    }

    fn decide(&self, queue: i64) -> Outcome {
        let pods = if self.replicas == 0 { &[][..] } else { &[Pending] };
        let samples = vec![Ok(vec![(String::new(), queue * 1000)])];
        reconcile(&View { samples, ..view(&self.autoscaler, self.replicas, pods) }, &mut History::default())
    }

    /// Carries out one sync, and returns the replicas and the status of the condition ScaledToZero.
    fn sync(&mut self, queue: i64) -> String {
        let mut outcome = self.decide(queue);
        if let Some(rescale) = outcome.rescale.clone() {
            self.replicas = rescale.replicas;
            outcome.rescaled(&rescale, Ok(()));
        }
        let result = format!("{} {}", self.replicas, condition(&outcome, SCALED_TO_ZERO).0);
        self.autoscaler.status = Some(outcome.status);
        result
    }
}

fn ten_per_pod() -> Value {
    json!({ "type": "AverageValue", "averageValue": "10" })
}

#[test]
fn a_workload_goes_to_zero_and_returns_with_any_load() {
    for target in [ten_per_pod(), json!({ "type": "Value", "value": "10" })] {
        // A queue of 10 is within the tolerance.
        for load in [1, 10] {
            let mut consumer = Consumer::new(&target);
            let steps = [0, 0, 0, load, load].map(|queue| consumer.sync(queue));
            assert_eq!(steps, ["1 Unknown", "0 True", "0 True", "1 False", "1 False"], "{target} {load}");
        }
    }
}

#[test]
fn a_users_zero_stays_and_the_autoscalers_own_follows_the_minimum() {
    let mut consumer = Consumer::new(&ten_per_pod());
    assert_eq!([0, 0].map(|queue| consumer.sync(queue)), ["1 Unknown", "0 True"]);
    consumer.autoscaler.spec.min_replicas = Some(2);
    assert_eq!(consumer.sync(0), "2 False");
    consumer.replicas = 0;
    assert_eq!(consumer.sync(50), "0 False");

    // The user starts the workload that the autoscaler had stopped, and then stops it.
    let mut consumer = Consumer::new(&ten_per_pod());
    assert_eq!([0, 0].map(|queue| consumer.sync(queue)), ["1 Unknown", "0 True"]);
    consumer.replicas = 1;
    assert_eq!(consumer.sync(10), "1 False");
    consumer.replicas = 0;
    assert_eq!(consumer.sync(50), "0 False");

    consumer.autoscaler.status = None;
    assert_eq!(condition(&consumer.decide(50), SCALING_ACTIVE).1, "ScalingDisabled");
}

#[test]
fn a_workload_returns_from_zero_although_the_status_after_the_rescale_was_lost() {
    let mut consumer = Consumer::new(&ten_per_pod());
    assert_eq!(consumer.sync(0), "1 Unknown");
    consumer.replicas = consumer.decide(0).rescale.unwrap().replicas;
    assert_eq!([0, 5].map(|queue| consumer.sync(queue)), ["0 True", "1 False"]);
}

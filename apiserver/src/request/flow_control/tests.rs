//! Classification and queuing, with a paused clock.

use std::pin::pin;

use futures_util::{StreamExt, poll, stream::FuturesUnordered};
use http::Method;
use kontiki_api::node_identity::NODES;
use serde_json::json;

use super::*;
use crate::request::{
    info::RequestInfo,
    user::{MASTERS, UserInfo},
};

const ONE_SEAT: Cost = Cost { bytes: 0, response_bytes: 0, load: Load::Unknown };
const WAIT: Duration = Duration::from_secs(15);

fn info(request: &str) -> RequestInfo {
    let (method, path) = request.split_once(' ').unwrap();
    RequestInfo::new(&method.parse::<Method>().unwrap(), &path.parse().unwrap())
}

fn objects(objects: impl IntoIterator<Item = Value>) -> Objects {
    objects.into_iter().map(|object| (name(&object).to_owned(), object)).collect()
}

/// Flow control in which the group `guests` has a level of one seat that cannot borrow.
fn with_one_seat(response: &Value) -> FlowControl {
    let flow_control = FlowControl::new(&mut Registry::default());
    let limited = json!({ "nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": response });
    let level = json!({ "metadata": { "name": "small" }, "spec": { "type": "Limited", "limited": limited } });
    let schema = json!({ "metadata": { "name": "guests" }, "spec": {
        "priorityLevelConfiguration": { "name": "small" }, "matchingPrecedence": 50,
        "distinguisherMethod": { "type": "ByUser" },
        "rules": [{
            "subjects": [{ "group": { "name": "guests" } }],
            "nonResourceRules": [{ "verbs": ["get"], "nonResourceURLs": ["/apis/*"] }],
        }],
    } });
    flow_control.replace(ObjectKind::PriorityLevel, objects([level]));
    flow_control.replace(ObjectKind::FlowSchema, objects([schema]));
    flow_control
}

fn queuing(length: usize) -> Value {
    json!({ "type": "Queue", "queuing": { "queues": 64, "handSize": 2, "queueLengthLimit": length } })
}

/// A guest's request that holds its seat for `seconds`; its name, or the status code of its rejection.
async fn request(flow_control: &FlowControl, name: &'static str, seconds: f64) -> Result<&'static str, u16> {
    let (user, info) = (UserInfo::new(name, ["guests"]), info("GET /apis/apps"));
    let ticket = flow_control.classify(&user, &info, None);
    let _seats =
        ticket.seats(&user, &info, ONE_SEAT, Instant::now() + WAIT).await.map_err(|error| error.0.http_code())?;
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    Ok(name)
}

fn schema_of(flow_control: &FlowControl, user: &UserInfo, request: &str) -> String {
    let table = flow_control.table.load();
    table.schemas.iter().find(|schema| schema.matches(user, &info(request))).unwrap_or(&table.fallback).name.clone()
}

#[tokio::test]
async fn the_default_objects_classify_as_in_kubernetes() {
    let flow_control = FlowControl::new(&mut Registry::default());
    let user = |name: &str, group: &str| Arc::unwrap_or_clone(UserInfo::new(name, [group]));
    let (node, tenant) = (user("system:node:n", NODES), UserInfo::service_account("a", "b", ""));
    let (scheduler, own) = (user("system:kube-scheduler", "x"), UserInfo::service_account("kube-system", "b", ""));
    let lease = "PUT /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n";
    for (user, request, expected) in [
        (&user("admin", MASTERS), "GET /api/v1/pods", "exempt"),
        (&tenant, "GET /livez", "probes"),
        (&tenant, "GET /readyz/etcd", "probes"),
        (&tenant, "GET /readyzz", "service-accounts"),
        (&node, lease, "system-node-high"),
        (&node, "PATCH /api/v1/nodes/n/status", "system-node-high"),
        (&node, "GET /api/v1/nodes/n/proxy", "system-nodes"),
        (&node, "GET /api/v1/pods", "system-nodes"),
        (&scheduler, lease, "system-leader-election"),
        (&scheduler, "GET /api/v1/pods", "kube-scheduler"),
        (&own, "GET /api/v1/pods", "kube-system-service-accounts"),
        (&tenant, lease, "service-accounts"),
        (&user("jane", "dev"), "GET /api/v1/pods", "global-default"),
        (&UserInfo::default(), "GET /api/v1/pods", "catch-all"),
    ] {
        assert_eq!(schema_of(&flow_control, user, request), expected, "{} {request}", user.name);
    }
}

#[tokio::test]
async fn a_schema_whose_level_is_gone_matches_nothing() {
    let (flow_control, guest) = (with_one_seat(&queuing(1)), UserInfo::new("a", ["guests"]));
    assert_eq!(schema_of(&flow_control, &guest, "GET /apis/apps"), "guests");
    flow_control.replace(ObjectKind::PriorityLevel, Objects::new());
    assert_eq!(schema_of(&flow_control, &guest, "GET /apis/apps"), "global-default");
}

#[tokio::test(start_paused = true)]
async fn a_light_flow_overtakes_the_backlog_of_a_heavy_one() {
    let flow_control = with_one_seat(&queuing(50));
    let mut requests: FuturesUnordered<_> = (0..40).map(|_| request(&flow_control, "heavy", 0.1)).collect();
    assert_eq!(requests.by_ref().take(5).count().await, 5);
    requests.push(request(&flow_control, "light", 0.1));
    let order: Vec<_> = requests.map(Result::unwrap).collect().await;
    assert!(order[..3].contains(&"light"), "{order:?}");
    assert_eq!(flow_control.observe(), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn requests_are_rejected_without_queues_with_full_queues_and_after_waiting_too_long() {
    // The first runs at once. With a hand of two queues of three, six wait.
    for (response, seconds, served) in
        [(json!({ "type": "Reject" }), 1.0, 1), (queuing(3), 1.0, 7), (queuing(50), 4.0, 4)]
    {
        let flow_control = with_one_seat(&response);
        let requests: FuturesUnordered<_> = (0..10).map(|_| request(&flow_control, "a", seconds)).collect();
        let results: Vec<_> = requests.collect().await;
        assert_eq!(results.iter().filter(|result| **result == Err(429)).count(), 10 - served, "{response}");
        let level = flow_control.table.load().levels["small"].snapshot();
        assert!(level.queues.is_empty() && level.executing == [0, 0], "{response}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_is_listed_until_its_client_goes_away() {
    let flow_control = with_one_seat(&queuing(5));
    let dump = |table: &str| {
        let path = format!("/debug/api_priority_and_fairness/{table}");
        let query = crate::request::query::Query::parse("includeRequestDetails=1").unwrap();
        let text = debug::dump(&flow_control, &path, &query, jiff::Timestamp::UNIX_EPOCH).unwrap();
        text.lines().filter(|line| line.starts_with("small")).map(|line| line.replace(' ', "")).collect::<String>()
    };
    let (mut running, mut waiting) =
        (pin!(request(&flow_control, "a", 1.0)), Box::pin(request(&flow_control, "b", 1.0)));
    assert!(poll!(&mut running).is_pending() && poll!(&mut waiting).is_pending());
    assert_eq!(dump("dump_priority_levels"), "small,1,false,false,1,1,1,0,0,0");
    assert!(
        dump("dump_requests").contains(",0,b,1970-01-01T00:00:00Z,1,b,get,/apis/apps"),
        "{}",
        dump("dump_requests")
    );
    assert!(dump("dump_queues").contains(",1,0,0,"));
    drop(waiting);
    assert_eq!(dump("dump_priority_levels"), "small,0,false,false,0,1,1,1,0,1");
}

#[tokio::test(start_paused = true)]
async fn large_lists_take_many_seats_and_borrow_but_never_the_seats_of_leases() {
    let flow_control = FlowControl::new(&mut Registry::default());
    let (tenant, list) = (UserInfo::service_account("a", "b", ""), info("GET /api/v1/pods"));
    let (ticket, cost) = (flow_control.classify(&tenant, &list, None), Cost { bytes: 1_000_000, ..ONE_SEAT });
    let mut held = Vec::new();
    while let Ok(seats) = ticket.seats(&tenant, &list, cost, Instant::now() + WAIT).await {
        held.push(seats);
    }
    let seats = |level: &str| flow_control.table.load().levels[level].snapshot().seats;
    let current = seats("workload-low").current;
    assert_eq!(held.len(), (current - current / 10) / 10);
    let mut waiting = pin!(ticket.seats(&tenant, &list, cost, Instant::now() + WAIT));
    assert!(poll!(&mut waiting).is_pending());
    let other = UserInfo::service_account("b", "b", "");
    let narrow = flow_control.classify(&other, &list, None);
    let narrow = pin!(narrow.seats(&other, &list, ONE_SEAT, Instant::now() + WAIT));
    assert!(matches!(poll!(narrow), std::task::Poll::Ready(Ok(_))), "a small request waits for no large list");
    assert!(seats("workload-low").current > seats("workload-low").nominal);
    let (node, renewal) = (UserInfo::new("system:node:n", [NODES]), info("PATCH /api/v1/nodes/n/status"));
    let (ticket, start) = (flow_control.classify(&node, &renewal, None), Instant::now());
    let mut renewals = Vec::new();
    for _ in 0..seats("node-high").nominal {
        renewals.push(ticket.seats(&node, &renewal, ONE_SEAT, start + WAIT).await.unwrap());
    }
    assert_eq!(start.elapsed(), Duration::ZERO, "the lent seats come back at once");
}

#[tokio::test(start_paused = true)]
async fn a_flow_that_holds_every_seat_does_not_delay_another() {
    let (flow_control, get) = (FlowControl::new(&mut Registry::default()), info("GET /api/v1/namespaces/a/pods/p"));
    let (flooder, other) = (UserInfo::service_account("a", "b", ""), UserInfo::service_account("b", "b", ""));
    let ticket = flow_control.classify(&flooder, &get, None);
    let mut held = Vec::new();
    while let Ok(seats) = ticket.seats(&flooder, &get, ONE_SEAT, Instant::now() + WAIT).await {
        held.push(seats);
    }
    assert!(held.len() < SEATS);
    let (second, start) = (flow_control.classify(&other, &get, None), Instant::now());
    let seats = second.seats(&other, &get, ONE_SEAT, start + WAIT).await;
    assert!(seats.is_ok());
    assert_eq!(start.elapsed(), Duration::ZERO);
}

//! The problems that the checks find reach a receiver on loopback, across its failures and a change of leader.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, Uri, header};
use axum::{Json, Router};
use kontiki_access::store_report::{MemberReport, MemberState, Role, StoreReport};
use kontiki_master::alerts::{Delivery, Outbox, Place, Receiver};
use kontiki_problems::list::{Problems, Scope};
use kontiki_problems::survey;
use kontiki_upgrade::summary::Summary;
use parking_lot::Mutex;
use serde_json::Value;
use testing::eventually;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::fixture::{Fixture, NODE_GRACE_LONG, SOON};

const PATH: &str = "/secret";

#[derive(Default)]
struct Webhook {
    /// It then redirects to a path at which it would accept the message.
    is_moved: bool,
    /// It then leaves the next request without a response.
    hangs_once: bool,
    accepted: Vec<Value>,
}

/// Returns the URL.
async fn serve(webhook: Arc<Mutex<Webhook>>) -> String {
    let respond = move |uri: Uri, Json(message): Json<Value>| async move {
        let hangs = std::mem::take(&mut webhook.lock().hangs_once);
        if hangs {
            std::future::pending::<()>().await;
        }
        let mut webhook = webhook.lock();
        let location = [(header::LOCATION, "/elsewhere")];
        if webhook.is_moved && uri.path() == PATH {
            return (StatusCode::TEMPORARY_REDIRECT, location);
        }
        webhook.accepted.push(message);
        (StatusCode::OK, location)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}{PATH}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
    url
}

/// The alerts of one leader, until this is dropped.
struct Leader {
    outbox: Arc<Outbox>,
    _task: AbortOnDropHandle<()>,
}

impl Leader {
    fn start(cluster: &Fixture, url: &str) -> Self {
        let term = cluster.store.leadership().borrow().term;
        let outbox = Arc::new(Outbox::open(Place::Row(cluster.store.clone(), term)));
        let delivery = Delivery::new(Receiver::new("alert-to", url, None).unwrap(), 7, cluster.client.clone());
        let running = outbox.clone();
        Self { outbox, _task: AbortOnDropHandle::new(tokio::spawn(async move { running.run(delivery).await })) }
    }

    /// Lets the result of a check hold for ten minutes.
    fn observe(&self, found: &Problems) {
        let now = Instant::now();
        self.outbox.observe(Scope::Machines, found, now);
        self.outbox.observe(Scope::Machines, found, now + Duration::from_secs(600));
    }
}

/// Checks the cluster as if it had three masters, of which m3 has this role.
async fn check(cluster: &Fixture, third: Role) -> Problems {
    let member = |(name, role): (&str, Role)| {
        let state = (role != Role::Silent).then(MemberState::default);
        MemberReport { name: name.to_owned(), voter: true, role, state, ..MemberReport::default() }
    };
    let members = [("m1", Role::Leader), ("m2", Role::Follower), ("m3", third)].map(member).to_vec();
    let upgrade = Summary::of(None, cluster.store.feature_level(), &members);
    let group = StoreReport { members, ..StoreReport::default() }.into();
    survey::of_machines(&cluster.client, &group, upgrade, async { Ok(Problems::default()) }).await
}

async fn accepted(webhook: &Mutex<Webhook>, count: usize) -> Vec<Value> {
    eventually(SOON, async || {
        let accepted = webhook.lock().accepted.clone();
        if accepted.len() >= count { Ok(accepted) } else { Err(format!("only {accepted:?}")) }
    })
    .await
}

/// Waits until a check finds this many problems while all masters are well, and returns their messages.
async fn delivery_problems(cluster: &Fixture, count: usize) -> Vec<String> {
    eventually(SOON, async || {
        let found = check(cluster, Role::Follower).await.items;
        let messages = Vec::from_iter(found.into_iter().map(|problem| problem.message));
        if messages.len() == count { Ok(messages) } else { Err(format!("the problems are {messages:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_master_is_posted_once_and_resolved_by_the_next_leader() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    let webhook = Arc::new(Mutex::new(Webhook { is_moved: true, ..Webhook::default() }));
    let url = serve(webhook.clone()).await;
    let first = Leader::start(&cluster, &url);

    first.observe(&check(&cluster, Role::Silent).await);
    let failure = delivery_problems(&cluster, 1).await.remove(0);
    assert!(failure.contains("--alert-to at 127.0.0.1: it responds with 307") && !failure.contains(PATH), "{failure}");
    assert!(webhook.lock().accepted.is_empty());

    webhook.lock().is_moved = false;
    let firing = accepted(&webhook, 1).await.remove(0);
    let alert = &firing["alerts"][0];
    assert_eq!([&firing["version"], &firing["status"], &alert["endsAt"]], ["4", "firing", "0001-01-01T00:00:00Z"]);
    assert_eq!([&alert["labels"]["subject"], &alert["labels"]["severity"]], ["machine/m3", "critical"]);
    assert_eq!(alert["annotations"]["summary"], "master m3 does not respond");
    assert!(alert["annotations"]["description"].as_str().unwrap().starts_with("start it"), "{alert}");
    delivery_problems(&cluster, 0).await;
    eventually(SOON, async || {
        let row = cluster.store.view().get(b"/kontiki/alerts").ok_or("there is no row")?;
        let record: Value = serde_json::from_slice(&row.value).unwrap();
        (record["alerts"][0]["isPosted"] == true).then_some(()).ok_or("the delivery is not recorded")
    })
    .await;

    drop(first);
    let second = Leader::start(&cluster, &url);
    second.observe(&check(&cluster, Role::Silent).await);
    webhook.lock().hangs_once = true;
    second.observe(&check(&cluster, Role::Follower).await);

    let [_, resolved] = &accepted(&webhook, 2).await[..] else { panic!("a message was repeated") };
    assert_eq!(resolved["status"], "resolved");
    assert_eq!(resolved["groupKey"], firing["groupKey"]);
    assert_eq!(resolved["alerts"][0]["startsAt"], alert["startsAt"]);
}

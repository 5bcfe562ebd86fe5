//! Controllers and scheduler can write only in the term that their clients were made for.

use http::Method;
use kontiki_master::components::Components;
use serde_json::json;

use crate::fixture::{Fixture, send};

const EVENTS: &str = "/api/v1/namespaces/default/events";

#[tokio::test(flavor = "multi_thread")]
async fn a_write_under_another_term_is_refused() {
    let mut factories = Vec::new();
    let keep_factories = |components: &mut Components| {
        factories = vec![components.controllers.client_for.clone(), components.scheduler_client.clone()];
    };
    let cluster = Fixture::start_with(&[], keep_factories, &[]).await;
    let term = cluster.store.leadership().borrow().term;

    let event = json!({"metadata": {"generateName": "e-"}, "involvedObject": {"namespace": "default"}});
    for client_for in factories {
        let written = send(&client_for(term + 1), Method::POST, EVENTS, Some(&event)).await;
        assert!(written.is_err(), "a write under another term took effect: {written:?}");
        send(&client_for(term), Method::POST, EVENTS, Some(&event)).await.unwrap();
    }
}

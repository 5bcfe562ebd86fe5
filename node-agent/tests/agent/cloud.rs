//! `--provider-id` on a node that is registered already.

use super::*;

#[test]
fn a_missing_provider_id_is_set_and_another_one_gets_an_event() {
    on_a_host(|| async {
        let mut host = Host::new();
        let node = |host: &Host| host.api.get("/api/v1/nodes/n1");
        let id = |host: &Host| node(host).unwrap()["spec"]["providerID"].clone();
        testing::eventually(TIMEOUT, async || node(&host).ok_or("not registered")).await;
        host.stop().await;
        host.flags = vec!["--provider-id=mock://1"];
        host.start();
        testing::eventually(TIMEOUT, async || (id(&host) == "mock://1").then_some(()).ok_or("no ID")).await;
        host.stop().await;
        host.flags = vec!["--provider-id=mock://2"];
        host.start();
        let names_the_fix =
            |text: &String| text.contains("stays mock://1. For --provider-id mock://2, delete the Node");
        let is_told = || host.api.events(NODE, "message").iter().any(names_the_fix);
        testing::eventually(TIMEOUT, async || is_told().then_some(()).ok_or("no Event")).await;
        assert_eq!(id(&host), "mock://1");
        host.end().await;
    });
}

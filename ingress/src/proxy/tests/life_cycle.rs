//! Readiness, changes under load, logs, metrics and shutdown.

use serde_json::{Value, json};

use super::*;

async fn is_closed(address: SocketAddr) -> Result<(), &'static str> {
    TcpStream::connect(address).await.err().map(drop).ok_or("the port is open")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_changes_under_load_fail_no_request() {
    let mut fixture = Fixture::with(|options| options.threads = 2);
    let backends = [Echo::start("web", false), Echo::start("web", false)];
    let mut change = |round: usize| {
        // Rules, the Service's name and its endpoints all change, at different rounds.
        let service = format!("web-{}", round / 3);
        fixture.endpoints = BTreeMap::from([(service.clone(), vec![backends[round % 2].address])]);
        fixture.rules(vec![prefix(&format!("/new-{}", round / 2), Action::Respond(204)), prefix("", to(&service))]);
        fixture.http
    };
    let (address, stop, served) = (change(0), CancellationToken::new(), Arc::new(tokio::sync::Notify::new()));
    let clients = ["GET", "GET", "POST", "POST"].map(|method| {
        let (stop, served) = (stop.clone(), Arc::clone(&served));
        let request = format!("{method} / HTTP/1.1\r\nHost: a\r\n\r\n");
        tokio::spawn(async move {
            let mut stream = open(address, "").await;
            while !stop.is_cancelled() {
                stream.write_all(request.as_bytes()).await.unwrap();
                let mut response = Vec::new();
                while !response.ends_with(b"\n.\n") {
                    assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0, "the connection was closed");
                    assert!(response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
                }
                served.notify_one();
            }
        })
    });
    for round in 1..=1000 {
        timeout(TIMEOUT, served.notified()).await.unwrap();
        change(round);
    }
    stop.cancel();
    for client in clients {
        client.await.unwrap();
    }
    assert_eq!(fixture.get("/new-500").await.status, 204);
}

#[tokio::test]
async fn ports_and_readiness_follow_the_table() {
    let fixture = Fixture::new();
    assert_eq!((fixture.admin("/healthz").await.status, fixture.admin("/readyz").await.status), (200, 503));
    is_closed(fixture.http).await.unwrap();
    fixture.rules(Vec::new());
    assert_eq!((fixture.admin("/readyz").await.status, fixture.get("/").await.status), (200, 404));
    fixture.proxy.serve(&Table::default(), &Credentials::default());
    eventually(TIMEOUT, async || is_closed(fixture.http).await).await;
}

#[tokio::test]
async fn a_stopping_proxy_is_not_ready_but_serves_and_sends_its_clients_away() {
    let fixture = Fixture::with(|options| options.shutdown_delay = Duration::from_secs(3600));
    fixture.rules(vec![prefix("", Action::Respond(204))]);
    let proxy = Arc::clone(&fixture.proxy);
    tokio::spawn(async move { proxy.run(async {}).await });
    eventually(TIMEOUT, async || (fixture.admin("/readyz").await.status == 503).then_some(()).ok_or("ready")).await;
    let reply = send(fixture.http, "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
    assert_eq!((reply.status, reply.header("connection")), (204, Some("close")));
}

#[tokio::test]
async fn a_shutdown_waits_for_running_requests_and_their_log() {
    let mut fixture = Fixture::with(|options| (options.shutdown_delay, options.threads) = (Duration::ZERO, 2));
    let web = fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let mut stream = open(fixture.http, "GET /wait HTTP/1.1\r\nHost: a\r\n\r\n").await;
    web.has_got(1).await;
    let proxy = Arc::clone(&fixture.proxy);
    let running = tokio::spawn(async move { proxy.run(async {}).await });
    eventually(TIMEOUT, async || is_closed(fixture.http).await).await;
    assert!(!running.is_finished());
    web.release.cancel();
    assert_eq!(Reply::read(&mut stream).await.summary(), "web GET /wait");
    drop(stream);
    timeout(TIMEOUT, running).await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&fixture.log.0.lock()).contains("/wait"));
}

#[tokio::test]
async fn requests_are_logged_as_text_and_counted_while_their_route_exists() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    fixture.rules(vec![prefix("/a", to("web"))]);
    let agent = "\",\"status\":1}\t\\n\u{9b}31m\u{202e}😀";
    let reply = fixture.ask("GET /a?token=secret", &format!("Host: a.test\r\nUser-Agent: {agent}\r\n"), "").await;
    assert_eq!(fixture.get(&format!("/{}", "b".repeat(5000))).await.status, 404);
    let log = eventually(TIMEOUT, async || {
        let log = String::from_utf8(fixture.log.0.lock().clone()).unwrap();
        if log.lines().count() == 2 { Ok(log) } else { Err(log) }
    })
    .await;
    assert!(log.is_ascii() && !log.contains("secret") && log.len() < 2000, "{log}");
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let expected = json!({
        "time": lines[0]["time"], "duration_ms": lines[0]["duration_ms"], "client": "127.0.0.1", "scheme": "http",
        "protocol": "HTTP/1.1", "method": "GET", "host": "a.test", "path": "/a", "user_agent": agent, "status": 200,
        "bytes": reply.body.len(), "route": "Ingress/default/test", "endpoint": web.address,
    });
    assert_eq!(lines[0], expected);
    assert_eq!(lines[1]["error"], "no route matches the request");

    let metrics = fixture.admin("/metrics").await.body;
    for line in [
        r#"kontiki_ingress_requests_total{route="Ingress/default/test",code="200"} 1"#,
        r#"kontiki_ingress_requests_total{route="",code="404"} 1"#,
        r#"kontiki_ingress_request_duration_seconds_count{route="Ingress/default/test"} 1"#,
        "kontiki_ingress_table_updates_total 1",
    ] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    fixture.rules(Vec::new());
    assert!(!fixture.admin("/metrics").await.body.contains("Ingress/default/test"));
}

#[tokio::test]
async fn a_request_that_does_not_parse_is_logged_without_its_query() {
    let fixture = Fixture::new();
    fixture.rules(vec![prefix("", Action::Respond(204))]);
    assert_eq!(fixture.get("/?secret>30").await.status, 400);
    let line: Value = eventually(TIMEOUT, async || serde_json::from_slice(&fixture.log.0.lock())).await;
    let error = "invalid URI; note that quotes and angle brackets in a URL must be percent-encoded";
    let expected =
        json!({"time": line["time"], "client": "127.0.0.1", "scheme": "http", "status": 400, "error": error});
    assert_eq!(line, expected);
}

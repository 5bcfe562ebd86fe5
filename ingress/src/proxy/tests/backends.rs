//! Pools, and endpoints that are missing, slow or dead.

use std::os::fd::AsFd;

use super::*;

/// Fills a listener's queue, so that it ignores further connections as a dead machine does.
async fn deafen(address: SocketAddr) -> Vec<TcpStream> {
    let mut queued = Vec::new();
    while let Ok(stream) = timeout(Duration::from_millis(100), TcpStream::connect(address)).await {
        queued.push(stream.unwrap());
    }
    queued
}

/// Drops all packets that arrive for a socket, so that the kernel acknowledges none.
fn unplug(socket: &impl AsFd) {
    const RETURN: u16 = 6;
    sys::packet::attach_filter(socket.as_fd(), &[(RETURN, 0, 0, 0)]).unwrap();
}

/// Accepts one connection, and responds to its first request.
async fn respond_once(socket: &TcpListener) -> TcpStream {
    let (mut stream, _) = socket.accept().await.unwrap();
    read_until(&mut stream, "\r\n\r\n").await;
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nonce").await.unwrap();
    stream
}

#[tokio::test]
async fn each_fault_of_a_backend_has_its_status_and_leaves_other_routes_alone() {
    let mut fixture = Fixture::new();
    fixture.backend("web");
    let deaf = listen(1);
    let _queued = deafen(deaf.local_addr().unwrap()).await;
    fixture.endpoints.insert("deaf".into(), vec![deaf.local_addr().unwrap()]);
    fixture.endpoints.insert("refusing".into(), vec![free_address(), free_address()]);
    fixture.endpoints.insert("empty".into(), Vec::new());
    let wait = |idle, request| {
        to_with("web", |forward| {
            forward.path = Some(PathChange::Full("/wait".into()));
            (forward.timeouts.idle, forward.timeouts.request) = (idle, request);
        })
    };
    fixture.rules(vec![
        prefix("/invalid", to_with("", |forward| forward.backends[0].service = None)),
        prefix("/missing", to("missing")),
        prefix("/empty", to("empty")),
        prefix("/refusing", to("refusing")),
        prefix("/no-tls", to_with("web", |forward| forward.backends[0].protocol = Protocol::Http1Tls)),
        prefix("/deaf", to_with("deaf", |forward| forward.timeouts.connect = Some(50))),
        prefix("/silent", wait(Some(50), None)),
        prefix("/late", wait(Some(0), Some(50))),
        prefix("/stall", to_with("web", |forward| forward.timeouts.idle = Some(1000))),
        prefix("", to("web")),
    ]);
    let faults = ["/invalid", "/missing", "/empty", "/refusing", "/no-tls", "/upgrade", "/deaf", "/silent", "/late"];
    for (path, status) in faults.into_iter().zip([500, 503, 503, 502, 502, 502, 504, 504, 504]) {
        assert_eq!(fixture.get(path).await.status, status, "{path}");
        assert_eq!(fixture.get("/").await.status, 200, "after {path}");
    }
    assert_eq!(fixture.get("/stall").await.body, "5\r\nbegun\r\n", "a cut response must not look complete");
}

#[tokio::test]
async fn endpoints_take_turns_and_keep_their_connections_through_changes() {
    let mut fixture = Fixture::new();
    let both = [Echo::start("one", false), Echo::start("two", false)];
    fixture.endpoints.insert("web".into(), both.iter().map(|echo| echo.address).collect());
    for round in 0..40 {
        fixture.rules(vec![prefix(&format!("/{round}"), to("web"))]);
        assert_eq!(fixture.get(&format!("/{round}")).await.status, 200);
    }
    for echo in both {
        let (requests, connections) = (echo.requests.load(Ordering::Relaxed), echo.connections.load(Ordering::Relaxed));
        assert!(requests >= 15 && connections <= 10, "{requests} requests on {connections} connections");
    }
}

#[tokio::test]
async fn clients_are_spread_over_the_threads_and_each_thread_reuses_its_own_connections() {
    let mut fixture = Fixture::with(|options| options.threads = 2);
    let web = fixture.backend("web");
    fixture.rules(vec![prefix("", to("web"))]);
    let mut clients = [open(fixture.http, "").await, open(fixture.http, "").await];
    for _ in 0..20 {
        for client in &mut clients {
            client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
            read_until(client, "\n.\n").await;
        }
    }
    let connections = web.connections.load(Ordering::Relaxed);
    assert!((2..=10).contains(&connections), "40 requests on {connections} connections");
}

#[tokio::test]
async fn a_request_with_a_body_moves_on_from_endpoints_that_do_not_accept() {
    let mut fixture = Fixture::new();
    let (web, deaf) = (fixture.backend("web"), listen(1));
    let _queued = deafen(deaf.local_addr().unwrap()).await;
    fixture.endpoints.insert("web".into(), vec![deaf.local_addr().unwrap(), free_address(), web.address]);
    fixture.rules(vec![prefix("", to_with("web", |forward| forward.timeouts.connect = Some(3_600_000)))]);
    for _ in 0..6 {
        assert_eq!(fixture.ask("POST /", "Host: a\r\nContent-Length: 2\r\n", "hi").await.seen("body"), ["hi"]);
    }
}

#[tokio::test]
async fn a_pooled_connection_to_a_dead_machine_does_not_hold_a_request() {
    let mut fixture = Fixture::new();
    let (web, dying) = (fixture.backend("web"), listen(1));
    let address = dying.local_addr().unwrap();
    fixture.endpoints.insert("web".into(), vec![address, web.address]);
    fixture.rules(vec![prefix("", to("web"))]);
    let (reply, pooled) = tokio::join!(fixture.get("/"), respond_once(&dying));
    assert_eq!(reply.summary(), "once");
    unplug(&dying);
    unplug(&pooled);
    for _ in 0..4 {
        assert_eq!(fixture.get("/").await.summary(), "web GET /");
    }
    // The kernel must not keep the request for the machine's return.
    let ends = format!(":{:04X} 0100007F:{:04X} ", pooled.peer_addr().unwrap().port(), address.port());
    let is_kept = || std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&ends);
    eventually(TIMEOUT, async || (!is_kept()).then_some(()).ok_or("the proxy's socket remains")).await;
}

#[tokio::test]
async fn a_request_stays_with_a_busy_endpoint_and_leaves_one_that_dies_after_receiving_it() {
    let mut fixture = Fixture::new();
    let web = fixture.backend("web");
    let (busy, dying) = (listen(1), listen(1));
    for (name, socket) in [("busy", &busy), ("dying", &dying)] {
        fixture.endpoints.insert(name.into(), vec![socket.local_addr().unwrap(), web.address]);
    }
    fixture.rules(vec![prefix("/busy", to("busy")), prefix("/dying", to("dying"))]);
    let receive = async |socket: &TcpListener| {
        let (mut stream, _) = socket.accept().await.unwrap();
        read_until(&mut stream, "\r\n\r\n").await;
        // To new connections, a full listen queue looks like a dead machine.
        unplug(socket);
        stream
    };
    let work = async {
        let mut working = receive(&busy).await;
        // The work lasts as long as the proxy needs to give up a dead endpoint.
        let die = async {
            let stream = receive(&dying).await;
            unplug(&stream);
            stream
        };
        assert_eq!(tokio::join!(fixture.get("/dying"), die).0.summary(), "web GET /dying");
        working.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbusy").await.unwrap();
    };
    assert_eq!(tokio::join!(fixture.ask("DELETE /busy", "Host: a\r\n", ""), work).0.summary(), "busy");
    assert_eq!(web.requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn only_an_idempotent_request_is_sent_again_when_its_connection_closes() {
    for (line, expected) in [("GET /", "web GET /"), ("POST /", "502")] {
        let mut fixture = Fixture::new();
        let (web, closing) = (fixture.backend("web"), listen(8));
        fixture.endpoints.insert("web".into(), vec![closing.local_addr().unwrap(), web.address]);
        fixture.rules(vec![prefix("", to("web"))]);
        let close = async { read_until(&mut closing.accept().await.unwrap().0, "\r\n\r\n").await };
        assert_eq!(tokio::join!(fixture.ask(line, "Host: a\r\n", ""), close).0.summary(), expected);
    }
}

use client::changes::Change;
use hickory_proto::op::{Edns, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::{Node, Service};
use serde_json::json;

use super::resolver::reply;
use super::*;

/// The queries that a server has got.
type Heard = Arc<Mutex<Vec<Message>>>;

/// What a server for names outside of the cluster says, by the name's first label. As a rule it is 192.0.2.`last`.
fn respond(question: &[u8], last: u8, is_udp: bool, heard: &Heard) -> Vec<u8> {
    let question = Message::from_vec(question).unwrap();
    heard.lock().push(question.clone());
    let (mut answer, name) = (reply(&question), question.queries[0].name());
    let record = |name: &Name, last| Record::from_rdata(name.clone(), 60, RData::A(A([192, 0, 2, last].into())));
    let bank = Name::from_ascii("bank.test.").unwrap();
    match name.iter().next().unwrap() {
        b"absent" => answer.metadata.response_code = ResponseCode::NXDomain,
        b"old" if question.edns.is_some() => answer.metadata.response_code = ResponseCode::FormErr,
        b"long" if is_udp => answer.metadata.truncation = true,
        b"long" => _ = answer.add_answers((0..100).map(|last| record(name, last))),
        b"chatty" => _ = answer.add_answers([record(name, last), record(&bank, 66)]).add_additional(record(&bank, 66)),
        b"confused" => answer.add_answer(record(&bank, 66)).queries[0].name = bank.clone(),
        _ => _ = answer.add_answer(record(name, last)),
    }
    answer.to_vec().unwrap()
}

/// Such a server, by UDP and TCP, and its port.
async fn others(last: u8) -> (u16, Heard) {
    let Server { udp, tcp, port } = Server::bind(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let heard = Heard::default();
    let (by_udp, by_tcp) = (heard.clone(), heard.clone());
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        loop {
            let (length, client) = udp.recv_from(&mut buffer).await.unwrap();
            udp.send_to(&respond(&buffer[..length], last, true, &by_udp), client).await.unwrap();
        }
    });
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut question = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut question).await.unwrap();
            let answer = respond(&question, last, false, &by_tcp);
            stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    (port, heard)
}

/// A server with a zone, which answers at `port`; ends with `_stop`.
struct Asked {
    port: u16,
    /// By the node's resolver.
    heard: Heard,
    _stop: tokio_util::sync::DropGuard,
    _dir: tempfile::TempDir,
}

async fn start(zone: Zone, is_near: bool) -> Asked {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("resolv.conf");
    // The first does not answer, and the second leads back to who asks.
    std::fs::write(&file, "search example.com\nnameserver 127.0.0.2\nnameserver 10.96.0.10\nnameserver 127.0.0.1\n")
        .unwrap();
    let (upstream, heard) = others(1).await;
    let (server, stop) = (Server::bind(Ipv4Addr::LOCALHOST.into()).await.unwrap(), CancellationToken::new());
    let port = server.port();
    tokio::spawn(server.serve(Resolver::new(zone, Upstream::new(file, upstream)), move |_| is_near, stop.clone()));
    Asked { port, heard, _stop: stop.drop_guard(), _dir: dir }
}

fn zone() -> Zone {
    let zone = Zone::new("cluster.local");
    for (name, spec) in [
        ("web", json!({ "clusterIP": "10.96.0.7" })),
        ("near", json!({ "type": "ExternalName", "externalName": "web.a.svc.cluster.local" })),
        ("far", json!({ "type": "ExternalName", "externalName": "example.com" })),
        ("round", json!({ "type": "ExternalName", "externalName": "round.a.svc.cluster.local" })),
    ] {
        let service: Service = serde_json::from_value(json!({ "spec": spec })).unwrap();
        zone.set(&("a".to_owned(), name.to_owned()), &service, std::iter::empty());
    }
    let endpoints: Vec<_> = (0..100).map(|last| json!({ "addresses": [format!("10.244.1.{last}")] })).collect();
    let slice = serde_json::from_value(json!({ "addressType": "IPv4", "endpoints": endpoints })).unwrap();
    let many: Service = serde_json::from_value(json!({ "spec": { "clusterIP": "None" } })).unwrap();
    zone.set(&("a".to_owned(), "many".to_owned()), &many, [slice].iter());
    let names: Service = serde_json::from_value(json!({ "spec": { "clusterIP": "10.96.0.10" } })).unwrap();
    zone.set(&(SERVICE.0.to_owned(), SERVICE.1.to_owned()), &names, std::iter::empty());
    zone.complete();
    zone
}

fn question(name: &str) -> Vec<u8> {
    let mut question = Message::new(7, MessageType::Query, OpCode::Query);
    question.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    question.to_vec().unwrap()
}

async fn by_udp(port: u16, question: &[u8]) -> Message {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(question, ("127.0.0.1", port)).await.unwrap();
    let mut answer = [0; 4096];
    let length = socket.recv(&mut answer).await.unwrap();
    Message::from_vec(&answer[..length]).unwrap()
}

async fn by_tcp(port: u16, question: &[u8]) -> Message {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_u16(u16::try_from(question.len()).unwrap()).await.unwrap();
    stream.write_all(question).await.unwrap();
    let mut answer = vec![0; usize::from(stream.read_u16().await.unwrap())];
    stream.read_exact(&mut answer).await.unwrap();
    Message::from_vec(&answer).unwrap()
}

/// The code and the records of an answer.
fn said(message: &Message) -> String {
    let records: Vec<String> = message.answers.iter().map(|record| record.data.to_string()).collect();
    format!("{:?} {}", message.metadata.response_code, records.join(" "))
}

#[tokio::test]
async fn both_transports_answer_for_the_cluster_and_pass_on_the_rest() {
    let server = start(zone(), true).await;
    for (name, expected) in [
        ("web.a.svc.cluster.local.", "NoError 10.96.0.7"),
        ("none.a.svc.cluster.local.", "NXDomain "),
        ("example.com.", "NoError 192.0.2.1"),
        // What a name stands for comes with it: the C library does not ask again.
        ("near.a.svc.cluster.local.", "NoError web.a.svc.cluster.local. 10.96.0.7"),
        ("far.a.svc.cluster.local.", "NoError example.com. 192.0.2.1"),
    ] {
        for answer in [by_udp(server.port, &question(name)).await, by_tcp(server.port, &question(name)).await] {
            assert_eq!(said(&answer), expected, "{name}");
            assert_eq!(answer.metadata.id, 7);
        }
    }
    let denied = by_udp(server.port, &question("none.a.svc.cluster.local.")).await;
    assert_eq!(denied.authorities.len(), 1, "a \"no\" says how long it is good");
    let round = by_udp(server.port, &question("round.a.svc.cluster.local.")).await;
    assert_eq!(round.metadata.response_code, ResponseCode::ServFail);
}

#[tokio::test]
async fn what_does_not_fit_into_a_datagram_comes_by_tcp() {
    let server = start(zone(), true).await;
    let cut = by_udp(server.port, &question("many.a.svc.cluster.local.")).await;
    assert!(cut.metadata.truncation && cut.answers.len() > 10, "old C libraries take what is there: {cut}");
    assert_eq!(by_tcp(server.port, &question("many.a.svc.cluster.local.")).await.answers.len(), 100);
}

#[tokio::test]
async fn nonsense_and_strangers_do_no_harm() {
    let server = start(zone(), true).await;
    let refused = by_udp(server.port, b"\x00\x07nonsense").await;
    assert_eq!((refused.metadata.id, refused.metadata.response_code), (7, ResponseCode::FormErr));
    // An answer is not answered: two servers would go on for ever.
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let answer = reply(&Message::from_vec(&question("web.a.svc.cluster.local.")).unwrap()).to_vec().unwrap();
    socket.send_to(&answer, ("127.0.0.1", server.port)).await.unwrap();
    socket.send_to(&question("web.a.svc.cluster.local."), ("127.0.0.1", server.port)).await.unwrap();
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer).await.unwrap();
    assert_eq!(said(&Message::from_vec(&buffer[..length]).unwrap()), "NoError 10.96.0.7");

    let closed = start(zone(), false).await;
    let mut stream = TcpStream::connect(("127.0.0.1", closed.port)).await.unwrap();
    stream.write_all(&question("web.a.svc.cluster.local.")).await.ok();
    assert!(matches!(stream.read(&mut buffer).await, Ok(0) | Err(_)), "the connection is closed");
}

#[test]
fn only_this_host_has_its_addresses() {
    let own = OwnAddresses::default();
    assert!(own.contain(Ipv4Addr::LOCALHOST.into()) && !own.contain([192, 0, 2, 1].into()));
}

#[tokio::test]
async fn no_resolver_is_a_failure_and_not_a_no() {
    let resolver = Resolver::new(zone(), Upstream::new("/dev/null".into(), 1));
    let question = question("example.com.");
    let Begun::Ask(lookup, key) = resolver.begin(&question) else { panic!("others have to be asked") };
    let Reply::Own(answer) = resolver.go_on(lookup, key, &question, Transport::Udp).await else {
        panic!("nobody said it")
    };
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
}

#[tokio::test]
async fn a_name_is_asked_for_once_whatever_its_case_and_transport() {
    let server = start(zone(), true).await;
    for (name, expected) in [("example.com.", "NoError 192.0.2.1"), ("absent.test.", "NXDomain ")] {
        let query = question(name);
        let mut answers = futures_util::future::join_all((0..20).map(|_| by_udp(server.port, &query))).await;
        answers.push(by_tcp(server.port, &question(&name.to_uppercase())).await);
        assert!(answers.iter().all(|answer| said(answer) == expected), "{answers:?}");
        assert_eq!(std::mem::take(&mut *server.heard.lock()).len(), 1, "{name}");
    }
    let kept = by_udp(server.port, &question("eXample.com.")).await;
    assert!(kept.answers[0].name.to_ascii() == "eXample.com." && kept.answers[0].ttl <= 30 && kept.edns.is_none());
    assert!(by_udp(server.port, &question("long.test.")).await.metadata.truncation);
    assert_eq!(by_tcp(server.port, &question("long.test.")).await.answers.len(), 100);
    assert_eq!(server.heard.lock().len(), 2, "once by each transport");
    assert!(metrics_text().contains("\nkontiki_dns_cache_entries "), "{}", metrics_text());
}

#[tokio::test]
async fn a_client_cannot_shape_what_others_are_told() {
    let server = start(zone(), true).await;
    for name in ["chatty.test.", "confused.test.", "confused.test."] {
        by_udp(server.port, &question(name)).await;
    }
    assert_eq!(server.heard.lock().len(), 5, "a response to another question is not kept");
    server.heard.lock().clear();
    let (mut odd, mut edns) = (Message::from_vec(&question("bank.test.")).unwrap(), Edns::new());
    edns.options_mut().insert(EdnsOption::Unknown(65001, vec![1]));
    odd.set_edns(edns).metadata.checking_disabled = true;
    for query in [odd.to_vec().unwrap(), question("bank.test."), question("a.test.")] {
        assert_eq!(said(&by_udp(server.port, &query).await), "NoError 192.0.2.1");
    }
    let heard = std::mem::take(&mut *server.heard.lock());
    let unchecked: Vec<bool> = heard.iter().map(|query| query.metadata.checking_disabled).collect();
    assert_eq!(unchecked, [true, false, false], "what was not validated is kept apart");
    assert!(heard.iter().all(|query| query.edns.as_ref().unwrap().options().as_ref().is_empty()));
    assert!(heard.iter().any(|query| query.metadata.id != 7));
    assert_eq!(said(&by_udp(server.port, &question("old.test.")).await), "NoError 192.0.2.1", "without EDNS");
}

#[tokio::test]
async fn custom_rules_and_nodes_are_answered_under_the_asked_name() {
    let (zone, (port, heard)) = (zone(), others(2).await);
    let server = start(zone.clone(), true).await;
    assert_eq!(said(&by_udp(server.port, &question("a.corp.test.")).await), "NoError 192.0.2.1");
    let servers = format!(
        "corp.test {{ forward . 127.0.0.1:{port} }}
        home.test {{ hosts {{ 192.0.2.7 nas.home.test }} }}
        loop.test {{ forward . 127.0.0.2 }}
        back.test {{ rewrite name suffix .back.test .home.test \n forward . 10.96.0.10 }}"
    );
    let rules = r#"rewrite name id.test web.a.svc.cluster.local
        rewrite name out.test example.com
        rewrite name host.test m1
        template IN ANY www.test { answer "{{ .Name }} 60 IN CNAME a.corp.test" }"#;
    let entries = [("a.server".to_owned(), servers), ("b.override".to_owned(), rules.to_owned())];
    assert_eq!(zone.custom().set_entries(entries.into()), [""; 0]);
    let node = |name: &str| -> Node {
        let status = json!({ "addresses": [{ "type": "InternalIP", "address": "192.0.2.9" }] });
        serde_json::from_value(json!({ "metadata": { "name": name }, "status": status })).unwrap()
    };
    zone.custom().take_nodes(&Change::Reset(vec![node("gone"), node("web.a.svc.cluster.local")]));
    zone.custom().take_nodes(&Change::Applied(node("m1")));
    zone.custom().take_nodes(&Change::Deleted(node("gone")));
    for (name, expected) in [
        ("a.corp.test.", "NoError 192.0.2.2"),
        ("nas.home.test.", "NoError 192.0.2.7"),
        ("other.home.test.", "ServFail "),
        ("private.loop.test.", "ServFail "),
        ("nas.back.test.", "NoError 192.0.2.7"),
        ("id.test.", "NoError 10.96.0.7"),
        ("out.test.", "NoError 192.0.2.1"),
        ("www.test.", "NoError a.corp.test. 192.0.2.2"),
        ("M1.", "NoError 192.0.2.9"),
        ("host.test.", "NoError 192.0.2.9"),
        ("gone.", "NoError 192.0.2.1"),
        ("web.a.svc.cluster.local.", "NoError 10.96.0.7"),
    ] {
        let answer = by_udp(server.port, &question(name)).await;
        assert_eq!(said(&answer), expected, "{name}");
        assert!(answer.answers.first().is_none_or(|first| first.name.to_ascii() == name), "{answer}");
    }
    assert_eq!(heard.lock().len(), 2, "a block without `cache` keeps nothing");

    zone.custom().take_nodes(&Change::Applied(node("gone")));
    assert_eq!(said(&by_udp(server.port, &question("gone.")).await), "NoError 192.0.2.9", "a node joins after a query");
}

#[test]
fn dead_servers_leave_room_for_queries_to_others() {
    let mut shares = Shares::default();
    let mut flood = |forward: Forward| {
        let forward = Arc::new(forward);
        Vec::from_iter((0..WAITING_MAX).filter_map(|_| shares.take(&forward)))
    };
    let zone =
        |last| Forward { servers: vec![([192, 0, 2, last], 53).into()], is_for_zones: true, ..Forward::default() };
    let dead_zones = Vec::from_iter((0..20).map(|last| flood(zone(last))));
    assert_eq!([0, 1, 2].map(|at| dead_zones[at].len()), [288, 72, 18]);
    assert_eq!(flood(Forward::to_node_resolvers()).len(), 96);
    drop(dead_zones);
    let dead_resolvers = flood(Forward::to_node_resolvers());
    assert_eq!((dead_resolvers.len(), flood(zone(0)).len()), (384, 96));
}

#[tokio::test]
async fn a_query_that_is_to_be_encrypted_fails_and_the_cluster_keeps_its_names() {
    let zone = zone();
    let server = start(zone.clone(), true).await;
    zone.custom().set_entries([("a.override".to_owned(), "forward . tls://127.0.0.1".to_owned())].into());
    assert_eq!(said(&by_udp(server.port, &question("example.com.")).await), "ServFail ");
    assert_eq!(said(&by_udp(server.port, &question("web.a.svc.cluster.local.")).await), "NoError 10.96.0.7");
    assert!(server.heard.lock().is_empty());
}

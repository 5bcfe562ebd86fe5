use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::Service;
use serde_json::json;

use super::*;

/// A server for names outside of the cluster, which knows one and says so by UDP and TCP.
async fn others() -> u16 {
    let Server { udp, tcp, port } = Server::bind(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let answer = |question: &[u8]| {
        let question = Message::from_vec(question).unwrap();
        let mut answer = reply(&question);
        let name = question.queries[0].name().clone();
        answer.add_answer(Record::from_rdata(name, 60, RData::A(A([192, 0, 2, 1].into()))));
        answer.to_vec().unwrap()
    };
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        loop {
            let (length, client) = udp.recv_from(&mut buffer).await.unwrap();
            udp.send_to(&answer(&buffer[..length]), client).await.unwrap();
        }
    });
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut question = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut question).await.unwrap();
            let answer = answer(&question);
            stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    port
}

/// A server with a zone, which answers at `port`; ends with `_stop`.
struct Asked {
    port: u16,
    _stop: tokio_util::sync::DropGuard,
    _dir: tempfile::TempDir,
}

async fn start(zone: Zone, is_near: bool) -> Asked {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("resolv.conf");
    // The first does not answer, and the second leads back to who asks.
    std::fs::write(&file, "search example.com\nnameserver 127.0.0.2\nnameserver 10.96.0.10\nnameserver 127.0.0.1\n")
        .unwrap();
    let upstream = Upstream::new(file, others().await);
    let (server, stop) = (Server::bind(Ipv4Addr::LOCALHOST.into()).await.unwrap(), CancellationToken::new());
    let port = server.port();
    tokio::spawn(server.serve(Resolver { zone, upstream }, move |_| is_near, stop.clone()));
    Asked { port, _stop: stop.drop_guard(), _dir: dir }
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
    let resolver = Resolver { zone: zone(), upstream: Upstream::new("/dev/null".into(), 1) };
    let question = question("example.com.");
    let Begun::Ask(asked) = resolver.begin(&question) else { panic!("others have to be asked") };
    let Answer::Own(answer) = resolver.go_on(asked, &question, Transport::Udp).await else { panic!("nobody said it") };
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
}

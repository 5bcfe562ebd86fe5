//! The RequestMirror filter.

use testing::free_address;

use super::*;

/// A rule for the Service `web`, with a mirror for each pair of a Service and further fields.
fn mirrored(mirrors: &[(&str, &str)]) -> Case {
    let filter = |(to, more): &(&str, &str)| {
        format!("{{type: RequestMirror, requestMirror: {{backendRef: {{name: {to}, port: 80}}, {more}}}}},")
    };
    let header = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-set, value: both}]}}";
    let filters: String = mirrors.iter().map(filter).collect();
    Case::of_rules(&format!("{{filters: [{filters} {header}], backendRefs: [{{name: web, port: 80}}]}}"))
}

async fn accept(socket: &TcpListener) -> TcpStream {
    timeout(TIMEOUT, socket.accept()).await.unwrap().unwrap().0
}

#[tokio::test]
async fn a_mirror_gets_the_whole_request_and_its_faults_do_not_matter() {
    let case = mirrored(&[("missing", ""), ("refusing", ""), ("silent", "")]);
    assert!(case.statuses().ends_with("route ResolvedRefs=False/BackendNotFound\n"));
    let ((web, of_web), (silent, of_silent)) = (listen().await, listen().await);
    let served = case.served_by(&[("web", of_web), ("refusing", free_address()), ("silent", of_silent)]).await;
    for (framing, body) in [("Content-Length: 3", "end"), ("Transfer-Encoding: chunked", "3\r\nend\r\n0\r\n\r\n")] {
        let mut client = TcpStream::connect(served.ports[&80]).await.unwrap();
        let request = format!("POST /x?y HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n{framing}\r\n\r\n{body}");
        client.write_all(request.as_bytes()).await.unwrap();
        let (mut backend, mut mirror) = (accept(&web).await, accept(&silent).await);
        let (original, copy) = (read_until(&mut backend, body).await, read_until(&mut mirror, body).await);
        assert!(original == copy && copy.starts_with("POST /x?y ") && copy.contains("X-Set: both"), "{original}{copy}");
        backend.write_all(b"HTTP/1.1 201 Created\r\nConnection: close\r\nContent-Length: 0\r\n\r\n").await.unwrap();
        assert!(rest(client).await.starts_with("HTTP/1.1 201"));
    }
}

#[tokio::test]
async fn a_mirror_that_does_not_read_holds_up_no_upload_and_gets_a_broken_body() {
    const BYTES: usize = 32 << 20;
    let ((web, of_web), (slow, of_slow)) = (listen().await, listen().await);
    let served = mirrored(&[("slow", "")]).served_by(&[("web", of_web), ("slow", of_slow)]).await;
    let mut client = TcpStream::connect(served.ports[&80]).await.unwrap();
    client.write_all(format!("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: {BYTES}\r\n\r\n").as_bytes()).await.unwrap();
    let (mut backend, mirror) = (accept(&web).await, accept(&slow).await);
    read_until(&mut backend, "\r\n\r\n").await;
    let (sent, mut received) = (vec![b'x'; BYTES], vec![0; BYTES]);
    let upload = async { tokio::try_join!(client.write_all(&sent), backend.read_exact(&mut received)) };
    timeout(TIMEOUT, upload).await.unwrap().unwrap();
    assert!(rest(mirror).await.len() < BYTES);
}

#[tokio::test]
async fn a_mirror_gets_its_share() {
    let ((some, of_some), (none, of_none)) = (listen().await, listen().await);
    let case = mirrored(&[("some", "fraction: {numerator: 1, denominator: 4}"), ("none", "percent: 0")]);
    let served = case.served_by(&[("some", of_some), ("none", of_none)]).await;
    assert_eq!(served.share("a.test/", "web").await, 100);
    // The mirrors do not respond, so each copy has a connection of its own.
    let mut copies = Vec::new();
    while copies.len() < 22 {
        copies.push(accept(&some).await);
    }
    let waiting = |socket: TcpListener| socket.into_std().unwrap().incoming().take_while(Result::is_ok).count();
    assert!(waiting(some) <= 6 && waiting(none) == 0);
}

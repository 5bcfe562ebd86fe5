//! Chosen secrets, and what servers on loopback learn of them.

use std::{net::Ipv4Addr, sync::Arc};

use parking_lot::Mutex;
use serde_json::json;
use store::etcdserverpb::request_op;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{
    Authority, Leaf,
    join::preview,
    tls::{ClientVerifier, server_config},
};

const OURS: &str = "3f9c0b7e5a1d48c2b6e07f93d4a8215c";
const THEIRS: &str = "b81e4d07c95f2a36e0d7194c8b5fa362";

fn secret(text: &str) -> Secret {
    text.parse().expect("a good secret")
}

fn proof(text: &str, authority: &Authority) -> Proof {
    registered(text, authority).proof.expect("a proof")
}

/// The record that the first master stores.
fn registered(text: &str, authority: &Authority) -> Record {
    let write = secret(text).register(authority.cert(), Role::Master, 1, 2).expect("a CA");
    let Some(request_op::Request::RequestPut(put)) = write.request else { panic!("it is no put") };
    assert!(put.key.ends_with(secret(text).id(Role::Master).as_bytes()));
    serde_json::from_slice(&put.value).expect("a record")
}

/// A TLS server that responds to every request with one proof.
struct Server {
    url: String,
    received: Arc<Mutex<String>>,
}

impl Server {
    async fn start(authority: &Authority, proof: Option<Proof>) -> Result<Self> {
        let leaf = Leaf {
            common_name: "api".into(),
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            server: true,
            ..Leaf::default()
        };
        let verifier = ClientVerifier::new(authority.cert())?;
        let (config, _) = server_config(verifier, authority.cert(), &authority.issue(&leaf)?)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let server = Self { url: format!("https://{}", listener.local_addr()?), received: Arc::default() };

        let body = serde_json::to_string(&proof)?;
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let received = server.received.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let Ok(mut stream) = TlsAcceptor::from(config.clone()).accept(socket).await else { continue };
                while let Ok(byte) = stream.read_u8().await {
                    received.lock().push(char::from(byte));
                    if byte == b'}' {
                        stream.write_all(response.as_bytes()).await.expect("the client waits");
                        stream.flush().await.expect("the client waits");
                    }
                }
            }
        });
        Ok(server)
    }

    fn assert_has_only_the_id(&self) {
        let received = self.received.lock();
        let (head, body) = received.split_once("\r\n\r\n").expect("a request");
        assert_eq!(body, json!({ "id": secret(OURS).id(Role::Master) }).to_string());
        assert!(!head.contains(OURS), "{head}");
    }
}

#[tokio::test]
async fn the_right_proof_yields_a_token_that_pins_the_cluster() {
    let authority = Authority::generate("ours").unwrap();
    let server = Server::start(&authority, Some(proof(OURS, &authority))).await.unwrap();

    let token = secret(OURS).token_at(&server.url, Role::Master).await.unwrap();

    assert!(token.pins_one_of(authority.cert()) && !token.to_string().contains(OURS));
    token.check(&registered(OURS, &authority), Role::Master, token::expiry(0)).unwrap();
    client::probe(&server.url, &token).await.unwrap();
    server.assert_has_only_the_id();
}

#[tokio::test]
async fn a_server_without_the_secret_is_refused_and_learns_only_the_id() {
    let ours = Authority::generate("ours").unwrap();
    let theirs = Authority::generate("theirs").unwrap();
    let altered = Proof { mac: proof(OURS, &ours).mac, ..proof(THEIRS, &theirs) };

    for response in [None, Some(proof(THEIRS, &theirs)), Some(altered)] {
        let server = Server::start(&theirs, response).await.unwrap();
        let refusal = secret(OURS).token_at(&server.url, Role::Master).await;
        assert!(matches!(refusal, Err(NoToken::Unproven(_))), "{refusal:?}");
        server.assert_has_only_the_id();
    }
}

#[tokio::test]
async fn a_server_with_a_copy_of_the_proof_does_not_get_the_token() {
    let ours = Authority::generate("ours").unwrap();
    let theirs = Authority::generate("theirs").unwrap();
    let server = Server::start(&theirs, Some(proof(OURS, &ours))).await.unwrap();

    let token = secret(OURS).token_at(&server.url, Role::Master).await.unwrap();

    assert!(preview::roster(&server.url, &token, Role::Master).await.is_err());
    server.assert_has_only_the_id();
}

#[test]
fn a_weak_secret_is_refused_with_the_command_for_a_good_one() {
    let counting = "0123456789abcdef0123456789abcdef";
    let words = "correct-horse-battery-staple-kubernetes";
    for weak in ["", &OURS[1..], counting, words, &"a".repeat(64), &OURS[..16].repeat(2), &OURS.repeat(5)] {
        let refusal = weak.parse::<Secret>().err().expect(weak).to_string();
        assert!(refusal.contains("openssl rand -hex 32"), "{refusal}");
    }
}

#[test]
fn a_secret_may_be_in_a_file_as_editors_save_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("\u{feff}{}\r\n", OURS.to_uppercase())).unwrap();
    let read = Secret::from_flag(&format!("@{}", file.path().display())).unwrap();
    assert_eq!(read.id(Role::Node), secret(OURS).id(Role::Node));
}

#[test]
fn a_master_whose_secret_is_used_up_learns_which_token_it_needs() {
    let token = secret(OURS).token(Role::Master, "hash");
    let refusal = token.check(&token.record(Role::Master, 1, 0), Role::Master, 0).unwrap_err().to_string();
    assert!(refusal.contains("--token from `kontiki token create --role master`"), "{refusal}");
}

#[test]
fn format_44_admits_its_secret_for_one_role_in_one_cluster() {
    let stored = include_str!("../../../../../testing/fixtures/format-44/token.json");
    let record: Record = serde_json::from_str(stored).unwrap();
    let ours = secret(OURS);
    assert_eq!(ours.id(Role::Master), "yRfcab4W");
    assert!(ours.accepts(record.proof.as_ref().unwrap()));

    let is_admitted = |token: Token| token.check(&record, Role::Master, 0).is_ok();
    assert!(is_admitted(ours.token(Role::Master, "hash")));
    assert!(!is_admitted(ours.token(Role::Node, "hash")));
    assert!(!is_admitted(ours.token(Role::Master, "other")));
    assert!(!is_admitted(secret(THEIRS).token(Role::Master, "hash")));
}

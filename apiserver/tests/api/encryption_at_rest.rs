//! A Secret's plaintext is never on disk.

use std::{fs, path::Path};

use serde_json::json;
use store::{Proposal, etcdserverpb::PutRequest};

use crate::harness::{CONFIG_MAPS, Fixture, config_map};

fn on_disk(dir: &Path, needle: &[u8]) -> bool {
    fs::read_dir(dir).unwrap().any(|entry| {
        let path = entry.unwrap().path();
        if path.is_dir() {
            return on_disk(&path, needle);
        }
        fs::read(&path).unwrap().windows(needle.len()).any(|window| window == needle)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_leave_the_server_as_ciphertext_only() {
    let api = Fixture::start().await;
    let text = "cGxhaW50ZXh0LW9mLWEtc2VjcmV0";
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = json!({ "metadata": { "name": "s" }, "data": { "k": text } });
    api.post(secrets, &secret).await.expect(201);
    api.post(CONFIG_MAPS, &config_map("open", "visible-in-the-log")).await.expect(201);
    assert!(on_disk(api.dir.path(), b"visible-in-the-log"), "the search finds what is not encrypted");
    assert!(!on_disk(api.dir.path(), text.as_bytes()));
    assert!(!on_disk(api.dir.path(), b"plaintext-of-a-secret"));
    assert_eq!(api.get(&format!("{secrets}/s")).await.expect(200)["data"]["k"], text);
    let list = api.get(&format!("{secrets}?fieldSelector=type%3DOpaque")).await.expect(200);
    assert_eq!(list["items"][0]["data"]["k"], text);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_secrets_is_there_before_the_first_one_and_stays() {
    let api = Fixture::start().await;
    let keys = || api.store.view().prefix(apiserver::DATA_KEYS.as_bytes(), b"", usize::MAX, 0).unwrap().kvs;
    api.server.make_data_key().await.unwrap();
    let made = keys();
    assert_eq!(made.len(), 1);
    api.server.make_data_key().await.unwrap();
    api.post("/api/v1/namespaces/default/secrets", &json!({ "metadata": { "name": "s" } })).await.expect(201);
    assert_eq!(keys(), made);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_whose_key_opens_no_secrets_is_not_ready() {
    let api = Fixture::start().await;
    // As a master with another master.key would have wrapped it.
    let (key, value) = ("/kontiki/keys/00000001".into(), vec![7; 60].into());
    api.store.put(PutRequest { key, value, ..PutRequest::default() }, Proposal::default()).await.unwrap();
    assert!(!api.server.is_ready(), "others serve");
    let why = api.get("/readyz/etcd-readiness").await.text();
    assert!(why.contains("master.key"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_written_under_a_key_that_has_a_successor() {
    let api = Fixture::start().await;
    let secrets = "/api/v1/namespaces/default/secrets";
    api.server.make_data_key().await.unwrap();
    let is_done = std::sync::atomic::AtomicBool::new(false);
    let write = async |writer: usize| {
        for round in (0..).take_while(|_| !is_done.load(std::sync::atomic::Ordering::Relaxed)) {
            api.post(secrets, &json!({ "metadata": { "name": format!("s-{writer}-{round}") } })).await.expect(201);
        }
    };
    let rows = |prefix: &str| api.store.view().prefix(prefix.as_bytes(), b"", usize::MAX, 0).unwrap().kvs;
    let add_keys = async {
        for _ in 0..20 {
            let keys = apiserver::Reencryption::new(&[42; 32], &rows(apiserver::DATA_KEYS)).unwrap();
            let (key, value) = keys.next_key().unwrap();
            let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
            api.store.put(put, Proposal::default()).await.unwrap();
        }
        is_done.store(true, std::sync::atomic::Ordering::Relaxed);
    };
    tokio::join!(futures_util::future::join_all((0..4).map(write)), add_keys);
    let (keys, written) = (rows(apiserver::DATA_KEYS), rows("/registry/secrets/"));
    assert!(written.len() >= 4);
    for secret in written {
        let newest = keys.iter().filter(|key| key.create_revision < secret.mod_revision).count();
        assert_eq!(usize::from(secret.value[5]), newest, "the key ID in the header of {:?}", secret.key);
    }
}

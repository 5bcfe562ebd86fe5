//! The example that embeds the store.

use std::fs;

use store::etcdserverpb::{PutRequest, kv_client::KvClient};
use testing::free_address;

use crate::cluster::{Authority, begin};

#[path = "../../examples/member.rs"]
#[allow(dead_code, reason = "its main function reads the arguments of the process")]
mod member;

#[tokio::test]
async fn the_example_serves_clients_and_keeps_its_data_across_a_restart() {
    let (authority, dir) = (Authority::new(), tempfile::tempdir().unwrap());
    let tls = authority.member(0x1a);
    for (file, pem) in [("ca.crt", tls.ca_pem), ("member.crt", tls.cert_pem), ("member.key", tls.key_pem)] {
        fs::write(dir.path().join(file), pem).unwrap();
    }
    let (peer, client) = (free_address().to_string(), free_address().to_string());
    for (start, previous) in [("init", None), ("restart", Some("init".into()))] {
        let arguments = [start, dir.path().to_str().unwrap(), "1a", &peer, &client].map(String::from);
        let store = begin(member::config(&arguments).unwrap()).await.unwrap();
        let mut kv = KvClient::new(authority.channel(format!("https://{client}")).await);
        let put = PutRequest { key: "start".into(), value: start.into(), prev_kv: true, ..PutRequest::default() };
        assert_eq!(kv.put(put).await.unwrap().into_inner().prev_kv.map(|kv| kv.value), previous);
        store.shutdown().await;
    }
}

//! What a checkpoint gives back, and what it refuses.

use std::fs;
use std::path::PathBuf;

use client::SourceEvent;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use node_agent_network::lists::Lists as _;
use serde_json::{Value, json};
use testing::fixtures::Release;

use super::*;

const PASSWORD: &str = "correct horse battery staple";

fn error(code: u16) -> kube::Error {
    kube::Error::Api(serde_json::from_value(json!({ "code": code })).unwrap())
}

fn open(dir: &Path, node: &str) -> Checkpoint {
    Checkpoint::open(dir, None, node, Contact::default()).unwrap()
}

fn without_masters(dir: &Path) -> Checkpoint {
    let checkpoint = open(dir, "n1");
    checkpoint.contact.observe(&Err::<(), _>(error(503)));
    checkpoint
}

fn service(name: &str) -> Arc<apimachinery::stored::StoredObject> {
    let object = json!({ "metadata": { "namespace": "shop", "name": name, "resourceVersion": "7" } });
    Arc::new(client::source::wire::stored_object(&object.to_string()).unwrap())
}

async fn record(checkpoint: &Checkpoint, events: Vec<SourceEvent>) {
    checkpoint.record("services", stream::iter(events).boxed()).count().await;
    checkpoint.flush().await;
}

/// The Services web and db, and the pod web with a Secret.
async fn written() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let checkpoint = open(dir.path(), "n1");
    record(&checkpoint, vec![SourceEvent::Reset(vec![service("old"), service("web")], 7)]).await;
    checkpoint.put_pod(&serde_json::from_value(json!({ "metadata": { "name": "web", "uid": "u1" } })).unwrap());
    secret(&checkpoint, "u1", Ok(PASSWORD.to_owned())).await.unwrap();
    record(&checkpoint, vec![SourceEvent::Deleted(service("old"), 8), SourceEvent::Applied(service("db"))]).await;
    dir
}

async fn secret(checkpoint: &Checkpoint, uid: &str, response: Result<String, kube::Error>) -> Option<String> {
    checkpoint.remember(uid, "secret/db", std::future::ready(response)).await.ok()
}

async fn recalled_services(checkpoint: &Checkpoint) -> Option<Vec<String>> {
    let SourceEvent::Reset(all, _) = checkpoint.record("services", stream::empty().boxed()).next().await? else {
        panic!()
    };
    Some(all.iter().map(|object| object.header().name.to_string()).collect())
}

async fn assert_whole(dir: &Path) {
    let checkpoint = without_masters(dir);
    assert_eq!(recalled_services(&checkpoint).await.unwrap(), ["db", "web"]);
    assert_eq!(checkpoint.pods().await.iter().map(crate::pod::name).collect::<Vec<_>>(), ["web"]);
    let hanging = std::future::pending::<Result<String, kube::Error>>();
    assert_eq!(checkpoint.remember("u1", "secret/db", hanging).await.unwrap(), PASSWORD);
}

#[tokio::test]
async fn the_next_agent_gets_it_only_without_a_master() {
    let dir = written().await;
    assert_whole(dir.path()).await;
    let mut with_master = open(dir.path(), "n1").record("services", stream::pending().boxed());
    assert!(with_master.next().now_or_never().is_none());
    for file in fs::read_dir(dir.path().join(DIRECTORY)).unwrap() {
        let bytes = fs::read(file.unwrap().path()).unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("horse"));
    }
}

#[tokio::test]
async fn the_fixture_of_format_3_opens() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/fixtures/format-3/state/.");
    assert!(std::process::Command::new("cp").arg("-r").args([&fixture, dir.path()]).status().unwrap().success());
    assert_whole(dir.path()).await;
}

#[tokio::test]
async fn a_released_checkpoint_has_its_service_and_its_pod_with_a_secret() {
    for release in Release::WITH_NUMBERED_FORMATS {
        let (dir, fixture) = (tempfile::tempdir().unwrap(), release.dir().join("state/."));
        assert!(std::process::Command::new("cp").arg("-r").args([&fixture, dir.path()]).status().unwrap().success());
        let checkpoint = open(dir.path(), "w1");
        checkpoint.contact.observe(&Err::<(), _>(error(503)));
        assert!(recalled_services(&checkpoint).await.unwrap().contains(&"web".to_owned()));
        let pods = checkpoint.pods().await;
        let pod = pods.iter().find(|pod| crate::pod::name(pod) == "web").unwrap();
        let files: Value = checkpoint.get(crate::pod::uid(pod), "volume/secret").await.unwrap();
        assert_eq!(files["password"]["content"], "aW4tcGxhaW4tc2lnaHQ=");
    }
}

#[tokio::test]
async fn a_pod_gets_only_what_it_has_read_and_a_master_has_not_refused() {
    let dir = written().await;
    let checkpoint = open(dir.path(), "n1");
    let while_lost = async |uid| {
        checkpoint.contact.observe(&Err::<(), _>(error(503)));
        let last = secret(&checkpoint, uid, Err(error(503))).await;
        checkpoint.contact.observe(&Ok(()));
        last
    };
    assert_eq!(secret(&checkpoint, "u1", Err(error(503))).await, None, "one failure is no outage");
    assert_eq!(while_lost("u1").await.unwrap(), PASSWORD);
    assert_eq!(while_lost("u2").await, None);
    assert_eq!(secret(&checkpoint, "u1", Err(error(403))).await, None);
    assert_eq!(while_lost("u1").await, None);
    checkpoint.retain_pods(&BTreeSet::new());
    checkpoint.flush().await;
    assert!(!dir.path().join("checkpoint/pod-u1").exists());
}

#[tokio::test]
async fn changes_without_their_list_are_not_a_list() {
    let dir = written().await;
    let checkpoint = open(dir.path(), "n1");
    fs::remove_file(dir.path().join("checkpoint/list-services")).unwrap();
    record(&checkpoint, vec![SourceEvent::Applied(service("new"))]).await;
    assert_eq!(recalled_services(&without_masters(dir.path())).await, None);
}

#[tokio::test]
async fn a_file_that_cannot_be_written_is_removed_until_it_can() {
    let dir = written().await;
    let (checkpoint, obstacle) = (open(dir.path(), "n1"), dir.path().join("checkpoint/list-services.tmp"));
    fs::create_dir(&obstacle).unwrap();
    record(&checkpoint, vec![SourceEvent::Applied(service("new"))]).await;
    assert!(!dir.path().join("checkpoint/list-services").exists());
    fs::remove_dir(obstacle).unwrap();
    checkpoint.flush().await;
    assert_eq!(recalled_services(&without_masters(dir.path())).await.unwrap(), ["db", "new", "web"]);
}

#[tokio::test]
async fn any_damage_sets_the_whole_checkpoint_aside() {
    let edit = |path: PathBuf, change: fn(&mut Vec<u8>)| {
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
    };
    for damage in ["empty", "truncated", "flipped", "future", "renamed", "key", "short key", "node"] {
        let dir = written().await;
        let pod = dir.path().join("checkpoint/pod-u1");
        match damage {
            "empty" => edit(pod, Vec::clear),
            "truncated" => edit(pod, |bytes| bytes.truncate(bytes.len() - 1)),
            "flipped" => edit(pod, |bytes| bytes[50] ^= 1),
            "future" => edit(pod, |bytes| bytes[7] += 1),
            "renamed" => fs::rename(&pod, pod.with_file_name("pod-u2")).unwrap(),
            "key" => edit(dir.path().join(KEY), |bytes| bytes[0] ^= 1),
            "short key" => edit(dir.path().join(KEY), Vec::clear),
            _ => {}
        }
        assert!(open(dir.path(), if damage == "node" { "n2" } else { "n1" }).was_empty(), "{damage}");
        assert!(dir.path().join("checkpoint.set-aside/list-services").exists(), "{damage}");
        assert_eq!(recalled_services(&without_masters(dir.path())).await, None, "{damage}");
    }
}

#[test]
fn a_named_key_is_created_but_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("elsewhere");
    let open = |key: &Path| Checkpoint::open(dir.path(), Some(key), "n1", Contact::default()).map(drop);
    open(&key).unwrap();
    assert!(key.exists() && !dir.path().join(KEY).exists());
    fs::write(&key, "short").unwrap();
    assert!(open(&key).unwrap_err().to_string().contains("32 to 4096 random bytes"));
    assert!(open(&dir.path().join("not-mounted/key")).is_err());
}

#[tokio::test]
async fn a_file_that_cannot_be_read_for_a_while_loses_nothing() {
    let dir = written().await;
    let (checkpoint, list) = (open(dir.path(), "n1"), dir.path().join("checkpoint/list-services"));
    let bytes = fs::read(&list).unwrap();
    fs::remove_file(&list).unwrap();
    std::os::unix::fs::symlink(&list, &list).unwrap();
    record(&checkpoint, vec![SourceEvent::Applied(service("new"))]).await;
    fs::remove_file(&list).unwrap();
    fs::write(&list, bytes).unwrap();
    checkpoint.flush().await;
    assert_eq!(recalled_services(&without_masters(dir.path())).await.unwrap(), ["db", "new", "web"]);
}

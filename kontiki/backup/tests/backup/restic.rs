//! Repositories that the masters create and read, against the restic of this machine.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::{fs, process::Command};

use kontiki_backup::{
    location::{Access, Location, PermanentError, Storage},
    restic::{Key, Repository},
};
use serde_json::Value;

const NAME: &str = "shop/data";

struct Site {
    dir: tempfile::TempDir,
    storage: Storage,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("note"), "kept").unwrap();
        Self { storage: Location::of_directory(dir.path()).open(&Access::default()).unwrap(), dir }
    }

    fn restic(&self, password: &str, words: &str) -> String {
        let mut restic = Command::new("restic");
        restic.current_dir(&self.dir).env("RESTIC_PASSWORD", password);
        let said = restic.args(["--no-cache", "-q", "-r", "volumes/shop/data"]).args(words.split(' ')).output();
        let said = said.expect("restic is installed");
        assert!(said.status.success(), "{words}: {}", String::from_utf8_lossy(&said.stderr));
        String::from_utf8(said.stdout).unwrap()
    }

    async fn open(&self, passwords: &[&str]) -> Option<Key> {
        let repository = Repository::new(&self.storage, NAME);
        let passwords = Vec::from_iter(passwords.iter().map(|it| (*it).to_owned()));
        repository.open(&repository.header().await.unwrap().unwrap(), &passwords).await.unwrap()
    }

    async fn only_snapshot(&self, key: &Key) -> Value {
        let repository = Repository::new(&self.storage, NAME);
        let [id] = &repository.ids("snapshots").await.unwrap()[..] else { panic!("not one snapshot") };
        serde_json::from_slice(&repository.snapshot(key, id).await.unwrap().unwrap()).unwrap()
    }
}

#[tokio::test]
async fn restic_uses_a_repository_that_two_masters_have_created_at_once() {
    let site = Site::new();
    let repository = Repository::new(&site.storage, NAME);
    assert!(repository.header().await.unwrap().is_none());
    let key = repository.create("secret").await.unwrap();
    site.restic("secret", "backup --host claim --tag files note");
    assert_eq!(repository.create("secret").await.unwrap().quick_id(), key.quick_id());
    site.restic("secret", "check --read-data");
    assert_eq!(site.restic("secret", &format!("--key-hint {} dump latest /note", key.quick_id().unwrap())), "kept");
    let snapshot = site.only_snapshot(&site.open(&["other", "secret"]).await.unwrap()).await;
    assert_eq!((snapshot["hostname"].as_str(), snapshot["tags"][0].as_str()), (Some("claim"), Some("files")));

    let id = &repository.ids("snapshots").await.unwrap()[0];
    site.storage.write(&repository.path(&format!("snapshots/{id}")), "cut off".into()).await.unwrap();
    assert!(repository.snapshot(&key, id).await.unwrap_err().is::<PermanentError>());
    site.storage.remove(&repository.path("config")).await.unwrap();
    assert!(repository.header().await.err().unwrap().to_string().contains("has lost its config"));
}

#[tokio::test]
async fn a_repository_of_restic_gets_a_quick_key() {
    let site = Site::new();
    site.restic("old", "init");
    assert!(site.open(&["new"]).await.is_none());
    let slow = site.open(&["old"]).await.unwrap();
    assert_eq!((slow.password(), slow.quick_id()), ("old", None));
    let added = Repository::new(&site.storage, NAME).add_quick_key(&slow, "new").await.unwrap();
    site.restic("new", &format!("--key-hint {} backup --host claim note", added.quick_id().unwrap()));
    let quick = site.open(&["old", "new"]).await.unwrap();
    assert_eq!((quick.password(), quick.quick_id()), ("new", added.quick_id()));
    assert_eq!(site.only_snapshot(&slow).await["hostname"], "claim");
}

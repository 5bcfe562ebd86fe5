//! A proxy's last table on disk, so that it serves after a crash or a reboot while no master responds.
//!
//! The table has private keys, so the file is encrypted, and named after its key. The key is derived from a secret that the agent
//! gives the pod.
//!
//! Both documents are stored as they arrived. So the proxy of the former release can read the file after a rollback, and a guard
//! that this release does not know is still there for a later one.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use tokio::sync::watch;

use super::{Snapshot, decode};

/// The format's number is part of the key, so a file of another format is not found.
const FORMAT: u32 = 3;
/// How often a failed write is repeated.
const RETRY: Duration = Duration::from_secs(1);
/// Changes are collected for this long.
const DELAY: Duration = Duration::from_millis(200);

/// Where the table is, and the secret that protects it.
#[derive(Clone)]
pub(super) struct LastTable {
    pub(super) directory: PathBuf,
    pub(super) secret: String,
}

struct Key {
    file: String,
    cipher: LessSafeKey,
}

fn failed(_: ring::error::Unspecified) -> io::Error {
    io::Error::other("the file is damaged")
}

impl LastTable {
    fn key(&self) -> io::Result<Key> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes());
        let derive = |purpose: &str| hmac::sign(&secret, format!("table {FORMAT} {purpose}").as_bytes());
        let cipher = UnboundKey::new(&AES_256_GCM, derive("key").as_ref()).map_err(failed)?;
        Ok(Key { file: URL_SAFE_NO_PAD.encode(derive("name")), cipher: LessSafeKey::new(cipher) })
    }

    /// The table that was stored with this secret.
    pub(super) fn load(&self) -> Option<Snapshot> {
        let loaded = self.key().and_then(|key| read(&self.directory.join(&key.file), &key));
        if let Some(error) = loaded.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(%error, "cannot read the last table; waiting for a master");
        }
        loaded.ok()
    }

    /// Stores each table. Runs until it is dropped.
    pub(super) async fn keep(self, mut snapshots: watch::Receiver<Option<Snapshot>>) {
        let mut is_first = true;
        let mut is_failing = false;
        loop {
            let snapshot = snapshots.borrow_and_update().clone();
            if let Some(snapshot) = snapshot {
                let last = self.clone();
                let stored = tokio::task::spawn_blocking(move || last.store(&snapshot, is_first)).await;
                let error = stored.unwrap_or_else(|error| Err(error.into())).err();
                if let Some(error) = error.as_ref().filter(|_| !is_failing) {
                    tracing::warn!(%error, "cannot store the table; after a restart this proxy will need a master");
                }
                is_first = false;
                is_failing = error.is_some();
            }

            if is_failing {
                tokio::time::sleep(RETRY).await;
            } else if snapshots.changed().await.is_err() {
                return;
            } else if !is_first {
                tokio::time::sleep(DELAY).await;
            }
        }
    }

    /// The first table of a run replaces the files of all other keys.
    fn store(&self, snapshot: &Snapshot, is_first: bool) -> io::Result<()> {
        let key = self.key()?;
        if is_first {
            remove_all_but(&self.directory, Some(&key.file));
        }
        // An outdated table would be worse than none.
        write(&self.directory, &key, snapshot).inspect_err(|_| remove_all_but(&self.directory, None))
    }
}

/// A nonce, and then the two documents as a JSON array, compressed with zstd and encrypted with AES-256-GCM.
fn write(directory: &Path, key: &Key, snapshot: &Snapshot) -> io::Result<()> {
    let mut content =
        zstd::bulk::compress(&serde_json::to_vec(&(&snapshot.table.json, &snapshot.credentials.json))?, 1)?;
    let nonce: [u8; NONCE_LEN] = ring::rand::generate(&ring::rand::SystemRandom::new()).map_err(failed)?.expose();
    let sealed = key.cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut content);
    sealed.map_err(failed)?;
    let temporary = directory.join("new");
    let mut file = File::create(&temporary)?;
    file.write_all(&nonce)?;
    file.write_all(&content)?;
    let path = directory.join(&key.file);
    // The first file of a key replaces nothing, so it can be read before a slow disk has flushed it.
    if path.exists() {
        file.sync_data()?;
    }
    fs::rename(temporary, path)?;
    file.sync_data()?;
    File::open(directory)?.sync_all()
}

fn read(path: &Path, key: &Key) -> io::Result<Snapshot> {
    let mut bytes = fs::read(path)?;
    let (nonce, content) = bytes.split_first_chunk_mut().ok_or(ring::error::Unspecified).map_err(failed)?;
    let content = key.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), content);
    let (table, credentials) = serde_json::from_slice(&zstd::decode_all(&*content.map_err(failed)?)?)?;
    Ok(Snapshot { table: decode(table)?, credentials: decode(credentials)? })
}

fn remove_all_but(directory: &Path, kept: Option<&str>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if kept.is_none_or(|name| entry.file_name() != name) {
            fs::remove_file(entry.path()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn snapshot(table: &serde_json::Value) -> Snapshot {
        let raw = |json: &serde_json::Value| serde_json::value::to_raw_value(&json!([14, json])).unwrap();
        Snapshot { table: decode(raw(table)).unwrap(), credentials: decode(raw(&json!({}))).unwrap() }
    }

    #[test]
    fn a_table_is_stored_in_the_form_in_which_it_arrived() {
        let tables = tempfile::tempdir().unwrap();
        let last = LastTable { directory: tables.path().to_owned(), secret: "own".into() };
        let table = json!({"listeners": [{"port": 80, "hosts": [{"rules": [{"guards": ["Later"]}]}]}]});
        write(tables.path(), &last.key().unwrap(), &snapshot(&table)).unwrap();
        let loaded = last.load().unwrap();
        assert_eq!(loaded.table.json.get(), json!([14, table]).to_string());
        assert_eq!(loaded.table().listeners[0].hosts[0].rules[0].guards, [crate::route_table::Guard::Unknown]);
    }

    #[tokio::test]
    async fn each_table_is_stored_and_is_unreadable_without_the_secret() {
        let tables = tempfile::tempdir().unwrap();
        let last = LastTable { directory: tables.path().to_owned(), secret: "own".into() };
        let sender = watch::Sender::new(None);
        let keeper = tokio::spawn(last.clone().keep(sender.subscribe()));
        for port in [80, 81] {
            sender.send_replace(Some(snapshot(&json!({ "listeners": [{ "port": port }] }))));
            let stored = || last.load().filter(|loaded| loaded.table().listeners[0].port == port);
            testing::eventually(Duration::from_secs(60), async || stored().ok_or("not stored")).await;
        }
        keeper.abort();
        assert!(LastTable { secret: "guessed".into(), ..last.clone() }.load().is_none());

        let path = tables.path().join(last.key().unwrap().file);
        let bytes = fs::read(&path).unwrap();
        for length in [0, NONCE_LEN, bytes.len() - 1] {
            fs::write(&path, &bytes[..length]).unwrap();
            assert!(last.load().is_none());
        }
    }
}

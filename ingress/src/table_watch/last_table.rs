//! A proxy's last table on disk, so that it serves after a crash or a reboot while no master responds.
//!
//! The table has private keys, so the file is encrypted, and named after its key. The key is derived from a secret that the agent
//! gives the pod. An agent of 0.2.0 gives none: then the pod's token takes its place, and the table is stored again for each new token.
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
/// How often the token is checked for a rotation, and a failed write is repeated.
const RECHECK: Duration = Duration::from_secs(1);
/// Changes are collected for this long.
const DELAY: Duration = Duration::from_millis(200);

/// Where the table and the token are.
#[derive(Clone)]
pub(super) struct LastTable {
    pub(super) directory: PathBuf,
    pub(super) secret: Option<String>,
    pub(super) token: PathBuf,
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
        let secret = self.secret.clone().map_or_else(|| fs::read(&self.token), |secret| Ok(secret.into_bytes()))?;
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let derive = |purpose: &str| hmac::sign(&secret, format!("table {FORMAT} {purpose}").as_bytes());
        let cipher = UnboundKey::new(&AES_256_GCM, derive("key").as_ref()).map_err(failed)?;
        Ok(Key { file: URL_SAFE_NO_PAD.encode(derive("name")), cipher: LessSafeKey::new(cipher) })
    }

    /// The table that was stored with the secret, or else with the present token.
    pub(super) fn load(&self) -> Option<Snapshot> {
        let loaded = self.key().and_then(|key| read(&self.directory.join(&key.file), &key));
        if let Some(error) = loaded.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(%error, "cannot read the last table; waiting for a master");
        }
        loaded.ok().or_else(|| self.secret.as_ref().and_then(|_| Self { secret: None, ..self.clone() }.load()))
    }

    /// Stores each table, and the last one again for each new token. Runs until it is dropped.
    pub(super) async fn keep(self, mut snapshots: watch::Receiver<Option<Snapshot>>) {
        let (mut stored_as, mut is_stored, mut is_failing) = (None, false, false);
        loop {
            if let Ok(Ok(())) = tokio::time::timeout(RECHECK, snapshots.changed()).await {
                is_stored = false;
                if self.key().ok().map(|key| key.file) == stored_as {
                    tokio::time::sleep(DELAY).await;
                }
            }
            let Some((snapshot, key)) = snapshots.borrow_and_update().clone().zip(self.key().ok()) else { continue };
            let (file, directory) = (key.file.clone(), self.directory.clone());
            let is_new_key = stored_as.as_ref() != Some(&file);
            if is_stored && !is_new_key {
                continue;
            }
            let former = stored_as.replace(file).filter(|_| is_new_key);
            let write = move || {
                if is_new_key {
                    remove_all_but(&directory, [Some(&key.file), former.as_ref()]);
                }
                // An outdated table would be worse than none.
                write(&directory, &key, &snapshot).inspect_err(|_| remove_all_but(&directory, [None, None]))
            };
            let result = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
            is_stored = result.is_ok();
            if let (Err(error), false) = (result, std::mem::replace(&mut is_failing, !is_stored)) {
                tracing::warn!(%error, "cannot store the table; after a restart this proxy will need a master");
            }
        }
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

fn remove_all_but(directory: &Path, kept: [Option<&String>; 2]) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if kept.iter().flatten().all(|name| entry.file_name() != name.as_str()) {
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
        let last = LastTable { directory: tables.path().to_owned(), secret: Some("own".into()), token: "none".into() };
        let table = json!({"listeners": [{"port": 80, "hosts": [{"rules": [{"guards": ["Later"]}]}]}]});
        write(tables.path(), &last.key().unwrap(), &snapshot(&table)).unwrap();
        let loaded = last.load().unwrap();
        assert_eq!(loaded.table.json.get(), json!([14, table]).to_string());
        assert_eq!(loaded.table().listeners[0].hosts[0].rules[0].guards, [crate::route_table::Guard::Unknown]);
    }

    #[test]
    fn a_table_under_the_agents_secret_outlasts_the_token() {
        let (tables, account) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let token = account.path().join("token");
        let with = |secret: Option<&str>| LastTable {
            directory: tables.path().to_owned(),
            secret: secret.map(str::to_owned),
            token: token.clone(),
        };
        let store = |secret| write(tables.path(), &with(secret).key().unwrap(), &snapshot(&json!({}))).unwrap();
        fs::write(&token, "first").unwrap();
        store(None);
        assert!(with(Some("own")).load().is_some(), "the table of an earlier release");
        store(Some("own"));
        fs::write(&token, "second").unwrap();
        assert_eq!(
            [Some("own"), Some("other"), None].map(|secret| with(secret).load().is_some()),
            [true, false, false]
        );
    }

    #[tokio::test]
    async fn the_table_follows_the_token_and_is_unreadable_without_it() {
        let (tables, account) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let last = LastTable { directory: tables.path().to_owned(), secret: None, token: account.path().join("token") };
        let sender = watch::Sender::new(Some(snapshot(&json!({ "listeners": [{ "port": 80 }] }))));
        let keeper = tokio::spawn(last.clone().keep(sender.subscribe()));
        for token in ["first", "second", "third"] {
            fs::write(&last.token, token).unwrap();
            let loaded = testing::eventually(Duration::from_secs(60), async || last.load().ok_or("not stored")).await;
            assert_eq!(loaded.table().listeners[0].port, 80);
        }
        keeper.abort();
        for (token, is_readable) in [("first", false), ("guessed", false), ("second", true)] {
            fs::write(&last.token, token).unwrap();
            assert_eq!(last.load().is_some(), is_readable, "{token}");
        }
        let path = tables.path().join(last.key().unwrap().file);
        let bytes = fs::read(&path).unwrap();
        for length in [0, NONCE_LEN, bytes.len() - 1] {
            fs::write(&path, &bytes[..length]).unwrap();
            assert!(last.load().is_none());
        }
    }
}

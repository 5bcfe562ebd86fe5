//! Encryption at rest, once, before the proposal: log, checkpoint, snapshots and backups hold ciphertext only.
//!
//! Values are encrypted with AES-256-GCM-SIV under a data key. The storage key is the associated data, so a value moved
//! to another key fails to decrypt. Data keys are kept in the store, wrapped by the master key, which is not.

use std::{collections::BTreeMap, sync::Arc};

use aes_gcm_siv::{
    Aes256GcmSiv, KeyInit, Nonce,
    aead::{Aead, Payload},
};
use arc_swap::ArcSwap;
use bytes::Bytes;
use ring::rand::{SecureRandom, SystemRandom};
use store::mvccpb::KeyValue;

/// Where wrapped data keys live.
pub const KEYS_PREFIX: &str = "/kontiki/keys/";
/// The first byte of an encrypted value; no other stored format begins with it.
pub(crate) const MARK: u8 = b'E';
const VERSION: u8 = 1;
const HEADER: usize = 6;
const NONCE: usize = 12;
/// The length of every key.
pub(crate) const KEY: usize = 32;

/// Why a value could not be sealed or opened.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum EncryptionError {
    /// No data key has been made yet.
    #[error("no data key exists yet")]
    NoKey,
    /// This member has not seen the key, or cannot unwrap it.
    #[error("data key {0} is unknown")]
    UnknownKey(u32),
    /// The value is not what was sealed under this storage key.
    #[error("encrypted value at {0} cannot be decrypted: it was changed, moved, or encrypted with another master key")]
    Broken(String),
    /// A later release wrote the value.
    #[error("encrypted value at {0} has format version {1}, and this kontiki knows {VERSION}: upgrade it")]
    UnknownVersion(String, u8),
    /// The system's random numbers failed.
    #[error("the system's random source failed")]
    Random,
}

/// The data keys this member has unwrapped.
pub(crate) struct Keyring {
    master: Aes256GcmSiv,
    keys: ArcSwap<BTreeMap<u32, Arc<Aes256GcmSiv>>>,
    random: SystemRandom,
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keyring").field("keys", &self.keys.load().keys().collect::<Vec<_>>()).finish_non_exhaustive()
    }
}

impl Keyring {
    /// A keyring that unwraps with the cluster's master key.
    pub(crate) fn new(master: &[u8; KEY]) -> Self {
        Self { master: Aes256GcmSiv::new(master.into()), keys: ArcSwap::default(), random: SystemRandom::new() }
    }

    /// The storage key of the data key `id`.
    pub(crate) fn storage_key(id: u32) -> String {
        format!("{KEYS_PREFIX}{id:08x}")
    }

    /// The ID of the data key at this storage key.
    pub(crate) fn id_at(storage_key: &[u8]) -> Option<u32> {
        u32::from_str_radix(std::str::from_utf8(storage_key.strip_prefix(KEYS_PREFIX.as_bytes())?).ok()?, 16).ok()
    }

    fn newest(&self) -> Option<u32> {
        self.keys.load().keys().next_back().copied()
    }

    /// True when values can be sealed.
    pub(crate) fn is_ready(&self) -> bool {
        !self.keys.load().is_empty()
    }

    /// A fresh data key, wrapped, to be stored at [`Self::storage_key`].
    pub(crate) fn create(&self, id: u32) -> Result<Vec<u8>, EncryptionError> {
        let mut key = [0; KEY];
        self.random.fill(&mut key).map_err(|_| EncryptionError::Random)?;
        self.encrypt(&self.master, &Self::storage_key(id), &key)
    }

    /// Takes in a wrapped data key found in the store.
    pub(crate) fn install(&self, id: u32, wrapped: &[u8]) -> Result<(), EncryptionError> {
        if self.keys.load().contains_key(&id) {
            return Ok(());
        }
        let opened = decrypt(&self.master, &Self::storage_key(id), wrapped)?;
        let key: [u8; KEY] = opened.try_into().map_err(|_| EncryptionError::UnknownKey(id))?;
        let cipher = Arc::new(Aes256GcmSiv::new(&key.into()));
        self.keys.rcu(|keys| {
            let mut keys = BTreeMap::clone(keys);
            keys.insert(id, cipher.clone());
            keys
        });
        Ok(())
    }

    /// The sealed form of `value`, which is to stand at `storage_key`, under the newest data key.
    pub(crate) fn seal(&self, storage_key: &str, value: &[u8]) -> Result<Bytes, EncryptionError> {
        self.seal_with(self.newest().ok_or(EncryptionError::NoKey)?, storage_key, value)
    }

    /// The same under the data key `id`.
    pub(crate) fn seal_with(&self, id: u32, storage_key: &str, value: &[u8]) -> Result<Bytes, EncryptionError> {
        let keys = self.keys.load();
        let cipher = keys.get(&id).ok_or(EncryptionError::UnknownKey(id))?;
        let sealed = self.encrypt(cipher, storage_key, value)?;
        let mut out = Vec::with_capacity(HEADER + sealed.len());
        out.extend([MARK, VERSION]);
        out.extend(id.to_be_bytes());
        out.extend(sealed);
        Ok(out.into())
    }

    /// What was sealed, or the value itself when it is not encrypted.
    pub(crate) fn open(&self, storage_key: &str, value: &Bytes) -> Result<Bytes, EncryptionError> {
        if value.first() != Some(&MARK) {
            return Ok(value.clone());
        }
        let id = sealed_under(storage_key, value)?;
        let keys = self.keys.load();
        let cipher = keys.get(&id).ok_or(EncryptionError::UnknownKey(id))?;
        decrypt(cipher, storage_key, &value[HEADER..]).map(Bytes::from)
    }

    fn encrypt(&self, cipher: &Aes256GcmSiv, storage_key: &str, value: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        let mut nonce = [0; NONCE];
        self.random.fill(&mut nonce).map_err(|_| EncryptionError::Random)?;
        let payload = Payload { msg: value, aad: storage_key.as_bytes() };
        let sealed = cipher
            .encrypt(&Nonce::from(nonce), payload)
            .map_err(|_| EncryptionError::Broken(storage_key.to_owned()))?;
        Ok([&nonce[..], &sealed].concat())
    }
}

/// The ID of the data key in the header of a sealed value.
fn sealed_under(storage_key: &str, value: &[u8]) -> Result<u32, EncryptionError> {
    match *value {
        [MARK, VERSION, a, b, c, d, ..] => Ok(u32::from_be_bytes([a, b, c, d])),
        [MARK, version, ..] if version != VERSION => {
            Err(EncryptionError::UnknownVersion(storage_key.to_owned(), version))
        }
        _ => Err(EncryptionError::Broken(storage_key.to_owned())),
    }
}

/// Moves stored values to the newest data key, for whoever has the master key and access to the store.
#[derive(Debug)]
pub struct Reencryption(Keyring);

impl Reencryption {
    /// With the data keys of these rows, which are all below [`KEYS_PREFIX`].
    pub fn new(master: &[u8; KEY], rows: &[KeyValue]) -> Result<Self, EncryptionError> {
        let keyring = Keyring::new(master);
        for row in rows {
            Keyring::id_at(&row.key).map_or(Ok(()), |id| keyring.install(id, &row.value))?;
        }
        Ok(Self(keyring))
    }

    /// Key and value of the row of a new data key. Every master seals with it from the moment it is stored.
    pub fn next_key(&self) -> Result<(String, Vec<u8>), EncryptionError> {
        let id = self.0.newest().map_or(1, |id| id.saturating_add(1));
        Ok((Keyring::storage_key(id), self.0.create(id)?))
    }

    /// A stored value without its encryption, if it has any.
    pub fn open(&self, storage_key: &str, value: &Bytes) -> Result<Bytes, EncryptionError> {
        self.0.open(storage_key, value)
    }

    /// The value under the newest data key; `None` if it is already.
    pub fn reencrypt(&self, storage_key: &str, value: &Bytes) -> Result<Option<Bytes>, EncryptionError> {
        if sealed_under(storage_key, value).is_ok_and(|id| Some(id) == self.0.newest()) {
            return Ok(None);
        }
        self.0.seal(storage_key, &self.0.open(storage_key, value)?).map(Some)
    }
}

/// Whether the master key unwraps a data key found in the store, which is what decides whether a backup can be used with it.
pub fn opens_data_key(master: &[u8; KEY], storage_key: &str, wrapped: &[u8]) -> bool {
    decrypt(&Aes256GcmSiv::new(master.into()), storage_key, wrapped).is_ok()
}

fn decrypt(cipher: &Aes256GcmSiv, storage_key: &str, sealed: &[u8]) -> Result<Vec<u8>, EncryptionError> {
    let broken = || EncryptionError::Broken(storage_key.to_owned());
    let (nonce, sealed) = sealed.split_first_chunk::<NONCE>().ok_or_else(broken)?;
    let payload = Payload { msg: sealed, aad: storage_key.as_bytes() };
    cipher.decrypt(&Nonce::from(*nonce), payload).map_err(|_| broken())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyring() -> Keyring {
        let keyring = Keyring::new(&[7; KEY]);
        let wrapped = keyring.create(1).unwrap();
        keyring.install(1, &wrapped).unwrap();
        keyring
    }

    #[test]
    fn a_sealed_value_opens_only_where_it_was_sealed() {
        let keyring = keyring();
        let sealed = keyring.seal("/registry/secrets/a/b", b"J{}").unwrap();
        assert_eq!(keyring.open("/registry/secrets/a/b", &sealed).unwrap(), "J{}");
        let moved = keyring.open("/registry/secrets/a/c", &sealed);
        assert_eq!(moved, Err(EncryptionError::Broken("/registry/secrets/a/c".into())));
        let mut changed = sealed.to_vec();
        *changed.last_mut().unwrap() ^= 1;
        assert!(keyring.open("/registry/secrets/a/b", &changed.into()).is_err());
        assert!(keyring.open("/registry/secrets/a/b", &Bytes::from_static(b"E")).is_err());
    }

    #[test]
    fn plain_values_pass_and_old_keys_still_open() {
        let keyring = keyring();
        assert_eq!(keyring.open("k", &Bytes::from_static(b"J{}")).unwrap(), "J{}");
        let old = keyring.seal("k", b"old").unwrap();
        let wrapped = keyring.create(2).unwrap();
        keyring.install(2, &wrapped).unwrap();
        assert_eq!(keyring.open("k", &old).unwrap(), "old");
        assert_ne!(keyring.seal("k", b"new").unwrap()[..HEADER], old[..HEADER]);
    }

    #[test]
    fn an_unknown_version_is_refused() {
        let keyring = keyring();
        let mut sealed = keyring.seal("k", b"J{}").unwrap().to_vec();
        sealed[1] = 2;
        assert_eq!(keyring.open("k", &sealed.into()), Err(EncryptionError::UnknownVersion("k".into(), 2)));
    }

    #[test]
    fn another_master_key_opens_nothing() {
        let wrapped = keyring().create(3).unwrap();
        let stranger = Keyring::new(&[8; KEY]);
        assert!(stranger.install(3, &wrapped).is_err());
        assert_eq!(stranger.seal("k", b""), Err(EncryptionError::NoKey));
    }
}

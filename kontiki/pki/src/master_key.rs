//! The key encryption key for Secrets. All masters share it, and it is never in the store.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};

use crate::random::random;

/// The key's file in a master's directory.
pub fn path(dir: &Path) -> PathBuf {
    dir.join("master.key")
}

/// Reads it from a master's directory.
pub fn read(dir: &Path) -> Result<[u8; 32]> {
    let path = path(dir);
    let key =
        fs::read(&path).with_context(|| format!("cannot read {}: copy it from another master", path.display()))?;
    key.try_into().map_err(|_| anyhow!("{} is damaged: copy it from another master", path.display()))
}

/// The value for a row of the store that only masters can read: format, nonce, ciphertext.
pub fn seal(master_key: &[u8; 32], row: &str, format: u8, mut value: Vec<u8>) -> Result<Vec<u8>> {
    let nonce = random::<NONCE_LEN>()?;
    cipher(master_key, row)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(row), &mut value)
        .map_err(|_| anyhow!("{row} cannot be encrypted"))?;
    Ok([&[format], nonce.as_slice(), &value].concat())
}

/// What [`seal`] was given for this row.
pub fn open(master_key: &[u8; 32], row: &str, format: u8, value: &[u8]) -> Result<Vec<u8>> {
    let broken = || anyhow!("{row} in the store is damaged, or encrypted under another master.key");
    let (found, rest) = value.split_first().ok_or_else(broken)?;
    ensure!(*found == format, "{row} has format {found}, this kontiki knows {format}: upgrade it");
    let (nonce, sealed) = rest.split_first_chunk().ok_or_else(broken)?;

    let mut sealed = sealed.to_vec();
    let opened =
        cipher(master_key, row)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(row), &mut sealed);
    Ok(opened.map_err(|_| broken())?.to_vec())
}

/// Each row has a key of its own, which is derived from the master key.
fn cipher(master_key: &[u8; 32], row: &str) -> Result<LessSafeKey> {
    let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, master_key), row.as_bytes());
    let key =
        UnboundKey::new(&CHACHA20_POLY1305, derived.as_ref()).map_err(|_| anyhow!("the key has a wrong length"))?;
    Ok(LessSafeKey::new(key))
}

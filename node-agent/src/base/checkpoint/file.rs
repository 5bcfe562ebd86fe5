//! The format of a checkpoint's files, and their key.
//!
//! ```text
//! "KTCK" | format (4, big-endian) | key ID (16) | nonce (12) | entries, encrypted with AES-256-GCM | tag (16)
//! ```
//! The entries are a protobuf map from names to JSON. The tag is the checksum: it also covers the header and the file's name.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use bytes::Bytes;
use prost::Message as _;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

const MAGIC: [u8; 4] = *b"KTCK";
const FORMAT: u32 = 3;
/// The least and the most bytes of a key file.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;
const FILE_BYTES_MAX: usize = 256 << 20;
/// The extension of a file that is being written.
pub(super) const UNFINISHED: &str = "tmp";

/// The content of a file.
pub(super) type Entries = BTreeMap<String, Bytes>;

#[derive(prost::Message)]
struct Content {
    #[prost(btree_map = "string, bytes", tag = "1")]
    entries: Entries,
}

/// Why a file cannot be used. Each text continues "the file ...".
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("is damaged or truncated")]
    Damaged,
    #[error("has format {0}, which this release does not know")]
    Format(u32),
    #[error("was written by another node, or with another key")]
    Foreign,
}

/// What one node derives from a key file.
pub(super) struct Key {
    id: [u8; 16],
    cipher: LessSafeKey,
    /// Derives a secret for each pod.
    pub(super) pods: hmac::Key,
}

impl Key {
    fn derive(secret: &[u8], node: &str) -> io::Result<Self> {
        let derive = |purpose: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), format!("checkpoint {purpose} {node}").as_bytes())
        };
        let cipher = UnboundKey::new(&AES_256_GCM, derive("key").as_ref()).map_err(failed)?;
        Ok(Self {
            id: derive("ID").as_ref().first_chunk().copied().unwrap_or_default(),
            cipher: LessSafeKey::new(cipher),
            pods: hmac::Key::new(hmac::HMAC_SHA256, derive("pods").as_ref()),
        })
    }

    fn read(path: &Path, node: &str) -> io::Result<Self> {
        let secret = read_at_most(path, *KEY_BYTES.end())?;
        if !KEY_BYTES.contains(&secret.len()) {
            return Err(io::Error::other("it must hold 32 to 4096 random bytes; remove it to get a new key"));
        }
        Self::derive(&secret, node)
    }

    /// For a file that the user has named, and that is never overwritten.
    pub(super) fn read_or_create(path: &Path, node: &str) -> io::Result<Self> {
        match Self::read(path, node) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let secret = random::<32>()?;
                write_durably(path, &secret)?;
                Self::derive(&secret, node)
            }
            result => result,
        }
    }

    /// For the agent's own file. Neither its damage nor a full disk keeps the agent from starting.
    pub(super) fn read_or_replace(path: &Path, node: &str) -> io::Result<Self> {
        Self::read(path, node).or_else(|_| {
            let secret = random::<32>()?;
            if let Err(error) = write_durably(path, &secret) {
                tracing::warn!(%error, "cannot store the checkpoint's key; the next agent will wait for a master");
            }
            Self::derive(&secret, node)
        })
    }

    fn header(&self) -> Vec<u8> {
        [&MAGIC[..], &FORMAT.to_be_bytes(), &self.id].concat()
    }

    fn associated(&self, name: &str) -> Aad<Vec<u8>> {
        Aad::from([&self.header(), name.as_bytes()].concat())
    }

    /// Replaces the file `name` in `directory`.
    pub(super) fn store(&self, directory: &Path, name: &str, entries: Entries) -> io::Result<usize> {
        let (mut bytes, nonce) = (self.header(), random::<NONCE_LEN>()?);
        bytes.extend(nonce);
        let start = bytes.len();
        Content { entries }.encode(&mut bytes)?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.cipher.seal_in_place_separate_tag(nonce, self.associated(name), &mut bytes[start..]);
        bytes.extend(tag.map_err(failed)?.as_ref());
        if bytes.len() > FILE_BYTES_MAX {
            return Err(io::Error::other("it would be over 256 MiB"));
        }
        write_durably(&directory.join(name), &bytes).map(|()| bytes.len())
    }

    pub(super) fn load(&self, directory: &Path, name: &str) -> Result<Entries, Error> {
        let mut bytes = read_at_most(&directory.join(name), FILE_BYTES_MAX)?;
        let rest = bytes.strip_prefix(&MAGIC).ok_or(Error::Damaged)?;
        let (format, rest) = rest.split_first_chunk().ok_or(Error::Damaged)?;
        if u32::from_be_bytes(*format) != FORMAT {
            return Err(Error::Format(u32::from_be_bytes(*format)));
        }
        let (id, rest) = rest.split_first_chunk().ok_or(Error::Damaged)?;
        if *id != self.id {
            return Err(Error::Foreign);
        }
        let (nonce, rest) = rest.split_first_chunk().ok_or(Error::Damaged)?;
        let (nonce, start) = (Nonce::assume_unique_for_key(*nonce), bytes.len() - rest.len());
        let opened = self.cipher.open_in_place(nonce, self.associated(name), &mut bytes[start..]);
        let end = start + opened.map_err(|_| Error::Damaged)?.len();
        Ok(Content::decode(Bytes::from(bytes).slice(start..end)).map_err(|_| Error::Damaged)?.entries)
    }
}

/// Reads one byte more than `limit` of a longer file.
fn read_at_most(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// After a loss of power the file has its old content or its new one.
fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension(UNFINISHED);
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_data()).and_then(|()| fs::rename(&temporary, path));
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

fn failed(_: ring::error::Unspecified) -> io::Error {
    io::Error::other("a cryptographic operation failed")
}

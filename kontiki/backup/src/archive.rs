//! The backup file: a tar archive, encrypted in the age format.
//!
//! ```text
//! backup.json      the format number, the cluster's settings, the masters' shared flags and the files that they name
//! keys.json        the three CAs and the service account keys
//! master.key       the key that wraps the encryption keys of Secrets
//! state.snapshot   the store, as `kontiki snapshot save` writes it
//! ```

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, Read, Write},
    os::unix::fs::FileExt as _,
    path::Path,
};

use age::{DecryptError, Decryptor, Encryptor};
use anyhow::{Context as _, Result};
use jiff::Timestamp;
use kontiki_pki::{identity::Settings, keys::Keys};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::key::{Recipient, RecoveryKey};

const FORMAT: u32 = 4;
const AGE_MAGIC: &[u8] = b"age-encryption.org/v1\n";
const SNAPSHOT_MAGIC: &[u8] = b"KONTIKI\0";
const MANIFEST: &str = "backup.json";
const KEYS: &str = "keys.json";
const MASTER_KEY: &str = "master.key";
const SNAPSHOT: &str = "state.snapshot";
/// For each entry but the snapshot.
const ENTRY_BYTES_MAX: u64 = 64 << 20;

/// What a backup says about itself and its cluster.
#[derive(Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// When the state was read.
    pub created: Timestamp,
    /// The version of Kontiki that wrote it.
    pub version: String,
    /// The name of the master that wrote it.
    pub master: String,
    /// What was fixed when the cluster was created.
    pub settings: Settings,
    /// The flags that a new master needs, by their keys in the configuration file.
    pub flags: BTreeMap<String, Vec<String>>,
    /// The text of each file that one of those flags names, by the flag's key.
    pub files: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct Numbered<T> {
    format: u32,
    #[serde(flatten)]
    rest: T,
}

/// Everything in a backup but the snapshot.
#[derive(Clone)]
pub struct Head {
    /// The settings.
    pub manifest: Manifest,
    /// The CAs and the service account keys.
    pub keys: Keys,
    /// The key that wraps the encryption keys of Secrets.
    pub master_key: [u8; 32],
}

/// Why a file cannot be opened as a backup. The messages follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A plain snapshot.
    #[error("is a snapshot, which holds no keys: restore it with `kontiki snapshot restore FILE --keys-from DIR`")]
    Snapshot,
    /// Something else.
    #[error("is not a Kontiki backup: name a file that ends in .tar.age, or its directory")]
    Foreign,
    /// None of the keys is among its recipients.
    #[error(
        "is encrypted to another key: give --recovery-key the file that `kontiki backup key` printed on that cluster, or the \
         private key of its --backup-recipient"
    )]
    WrongKey,
    /// It fails authentication, or ends early.
    #[error("is truncated or damaged: copy it again, or use an older backup")]
    Damaged,
    /// It is from a later version.
    #[error("has format {0}, this kontiki knows {FORMAT}: use the version that wrote it, or a later one")]
    Format(u32),
    /// The file system refused.
    #[error("cannot be unpacked: {0}; if the temporary directory is full, set TMPDIR to another")]
    Io(io::Error),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        if error.raw_os_error().is_some() { Self::Io(error) } else { Self::Damaged }
    }
}

/// Whether the file begins as a backup does.
pub fn is_backup(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| begins_with(&file, AGE_MAGIC))
}

fn begins_with(file: &File, magic: &[u8]) -> bool {
    let mut start = vec![0; magic.len()];
    file.read_exact_at(&mut start, 0).is_ok() && start == magic
}

/// Writes a backup. It blocks, and holds 64 KiB of the snapshot at a time.
pub fn write(head: &Head, snapshot: &File, recipients: &[Recipient], out: impl Write) -> Result<()> {
    write_as(FORMAT, head, snapshot, recipients, out)
}

fn write_as(format: u32, head: &Head, snapshot: &File, recipients: &[Recipient], out: impl Write) -> Result<()> {
    let encryptor = Encryptor::with_recipients(recipients.iter().map(Recipient::as_age));
    let mut archive = tar::Builder::new(encryptor.context("cannot encrypt the backup")?.wrap_output(out)?);
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(head.manifest.created.as_second().try_into().unwrap_or_default());
        archive.append_data(&mut header, name, content)
    };
    let manifest = serde_json::to_vec_pretty(&Numbered { format, rest: &head.manifest })?;
    let keys = serde_json::to_vec_pretty(&head.keys)?;
    for (name, mut content) in [(MANIFEST, &manifest[..]), (KEYS, &keys[..]), (MASTER_KEY, &head.master_key[..])] {
        append(name, content.len() as u64, &mut content)?;
    }
    append(SNAPSHOT, snapshot.metadata()?.len(), &mut &*snapshot)?;
    Ok(archive.into_inner()?.finish()?.flush()?)
}

/// Decrypts and authenticates a whole backup, and copies its snapshot to `snapshot`. The keys touch no disk. It blocks.
pub fn read(file: &File, key: &RecoveryKey, snapshot: &mut dyn Write) -> Result<Head, OpenError> {
    if !begins_with(file, AGE_MAGIC) {
        return Err(match file.metadata()?.len() {
            _ if begins_with(file, SNAPSHOT_MAGIC) => OpenError::Snapshot,
            length if length < AGE_MAGIC.len() as u64 => OpenError::Damaged,
            _ => OpenError::Foreign,
        });
    }
    let decrypted = Decryptor::new_buffered(BufReader::new(file)).and_then(|it| it.decrypt(key.identities()));
    let mut archive = tar::Archive::new(decrypted.map_err(|error| match error {
        DecryptError::NoMatchingKeys => OpenError::WrongKey,
        DecryptError::Io(error) => error.into(),
        _ => OpenError::Damaged,
    })?);
    let mut entries = archive.entries()?.raw(true);
    let mut next = |name: &str| {
        let entry = entries.next().ok_or(OpenError::Foreign)??;
        if *entry.path_bytes() == *name.as_bytes() { Ok(entry) } else { Err(OpenError::Foreign) }
    };
    let manifest = bytes(next(MANIFEST)?)?;
    match json::<Numbered<serde_json::Map<_, _>>>(&manifest)?.format {
        FORMAT => {}
        other => return Err(OpenError::Format(other)),
    }
    let head = Head {
        manifest: json(&manifest)?,
        keys: json(&bytes(next(KEYS)?)?)?,
        master_key: bytes(next(MASTER_KEY)?)?.try_into().map_err(|_| OpenError::Foreign)?,
    };
    io::copy(&mut next(SNAPSHOT)?, snapshot)?;
    // Only the last chunk proves that none is missing.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(head)
}

fn bytes(entry: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    entry.take(ENTRY_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, OpenError> {
    serde_json::from_slice(bytes).map_err(|_| OpenError::Foreign)
}

#[cfg(test)]
mod tests {
    use std::io::Seek as _;

    use kontiki_pki::identity::Master;

    use super::*;

    /// More than one of age's chunks.
    const STATE: &[u8] = &[5; 70_000];
    const CHUNK: usize = (64 << 10) + 16;

    fn key(byte: u8) -> RecoveryKey {
        RecoveryKey::derive(&[byte; 32]).unwrap()
    }

    fn file_of(content: &[u8]) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(content).unwrap();
        file.rewind().unwrap();
        file
    }

    fn written(format: u32) -> Vec<u8> {
        let manifest = Manifest {
            created: Timestamp::UNIX_EPOCH,
            version: "0.2.0".into(),
            master: "m1".into(),
            settings: Settings { cluster_id: u64::MAX, ..Master::sample().settings },
            flags: BTreeMap::new(),
            files: [("audit-policy-file".into(), "rules: []".into())].into(),
        };
        let (head, mut out) = (Head { manifest, keys: Keys::sample(None), master_key: [9; 32] }, Vec::new());
        write_as(format, &head, &file_of(STATE), &[key(1).recipients(), key(2).recipients()].concat(), &mut out)
            .unwrap();
        out
    }

    fn refusal(content: &[u8], key: &RecoveryKey) -> OpenError {
        read(&file_of(content), key, &mut io::sink()).err().expect("a refusal")
    }

    #[test]
    fn each_recipient_opens_it_and_nobody_else() {
        let backup = written(FORMAT);
        assert!(!String::from_utf8_lossy(&backup).contains("PRIVATE KEY"));
        for key in [key(1), key(2)] {
            let mut state = Vec::new();
            let head = read(&file_of(&backup), &key, &mut state).unwrap();
            assert_eq!((head.master_key, head.manifest.settings.cluster_id), ([9; 32], u64::MAX));
            assert_eq!(head.manifest.files["audit-policy-file"], "rules: []");
            assert!(state == STATE);
        }
        assert!(matches!(refusal(&backup, &key(3)), OpenError::WrongKey));
    }

    #[test]
    fn a_missing_changed_or_added_byte_is_noticed() {
        let (backup, key) = (written(FORMAT), key(1));
        let mac = backup.windows(5).position(|it| it == b"\n--- ").unwrap();
        // The MAC's line, and the nonce.
        let payload = mac + 49 + 16;
        for length in [0, 10, 60, payload - 1, payload, payload + 100, payload + CHUNK, backup.len() - 1] {
            assert!(matches!(refusal(&backup[..length], &key), OpenError::Damaged), "{length}");
        }
        for at in [mac + 10, payload - 1, payload + 100, backup.len() - 1] {
            let mut changed = backup.clone();
            changed[at] ^= 1;
            assert!(matches!(refusal(&changed, &key), OpenError::Damaged), "{at}");
        }
        assert!(matches!(refusal(&[&backup[..], b"x"].concat(), &key), OpenError::Damaged));
    }

    #[test]
    fn other_files_are_named_for_what_they_are() {
        assert!(matches!(refusal(&written(5), &key(1)), OpenError::Format(5)));
        assert!(matches!(refusal(b"KONTIKI\0 and a state", &key(1)), OpenError::Snapshot));
        assert!(matches!(refusal(STATE, &key(1)), OpenError::Foreign));
    }
}

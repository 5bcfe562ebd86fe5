//! The data keys of encryption at rest, as rows of the store: the newest encrypts, and all of them decrypt.
//!
//! A write of a sealed value takes effect only while its key is the newest. So once a new key is stored nothing more is written
//! under the old one, however far a master lags, and the old one can be deleted as soon as a scan finds no value under it.

use bytes::Bytes;
use store::{
    Proposal,
    etcdserverpb::{
        Compare, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
    },
    mvccpb::KeyValue,
};

use super::{
    Commit, Committed, Storage, absent, compare,
    encryption::{self, EncryptionError, Keyring},
    put,
};
use crate::error::Result;

const FIRST_KEY: u32 = 1;

impl Storage {
    /// False where the cluster has data keys, and this member's master key opens none of them.
    pub(crate) fn opens_secrets(&self) -> bool {
        self.0.keyring.is_ready() || self.load_keys(0).is_ok()
    }

    pub(super) fn open(&self, key: &[u8], value: &Bytes) -> Result<Bytes> {
        if value.first() != Some(&encryption::MARK) {
            return Ok(value.clone());
        }
        let key = String::from_utf8_lossy(key);
        match self.0.keyring.open(&key, value) {
            // The key is new to this master, or the value is an old revision whose key is retired.
            Err(EncryptionError::UnknownKey(_)) => {
                self.load_all_keys()?;
                Ok(self.0.keyring.open(&key, value)?)
            }
            opened => Ok(opened?),
        }
    }

    /// Unwraps the keys that the local replica has at a revision (0 for the latest), and returns their rows, oldest first.
    fn load_keys(&self, revision: i64) -> Result<Vec<KeyValue>> {
        let rows = self.view().prefix(encryption::KEYS_PREFIX.as_bytes(), b"", usize::MAX, revision)?.kvs;
        for row in &rows {
            if let Some(id) = Keyring::id_at(&row.key) {
                self.0.keyring.install(id, &row.value)?;
            }
        }
        Ok(rows)
    }

    /// Retired keys too, as far as the history goes: a key's predecessor was still there when it was created.
    fn load_all_keys(&self) -> Result<()> {
        let mut revision = 0;
        loop {
            let Some(oldest) = self.load_keys(revision)?.into_iter().next() else { return Ok(()) };
            let earlier = oldest.create_revision.max(self.view().compacted());
            if revision != 0 && earlier >= revision {
                return Ok(());
            }
            revision = earlier;
        }
    }

    fn newest_key(&self) -> Result<u32> {
        let newest = self.load_keys(0)?.iter().rev().find_map(|row| Keyring::id_at(&row.key));
        Ok(newest.ok_or(EncryptionError::NoKey)?)
    }

    /// Makes sure that there is a data key; whoever of the masters comes first makes it.
    pub(crate) async fn ensure_key(&self) -> Result<()> {
        if self.0.keyring.is_ready() {
            return Ok(());
        }
        self.barrier().await?;
        if !self.load_keys(0)?.is_empty() {
            return Ok(());
        }
        let key = Keyring::storage_key(FIRST_KEY);
        let wrapped = self.0.keyring.create(FIRST_KEY)?;
        let request = TxnRequest {
            compare: vec![absent(&key)],
            success: vec![put(key.into(), wrapped.into(), 0)],
            failure: vec![],
        };
        self.0.store.txn(request, Proposal::default()).await?;
        self.barrier().await?;
        self.load_keys(0).map(drop)
    }

    /// Proposes a change with its value sealed; again if a newer key came first.
    pub(super) async fn commit_sealed(&self, commit: &Commit<'_>, value: &Bytes) -> Result<Committed> {
        self.ensure_key().await?;
        loop {
            let id = self.newest_key()?;
            let sealed = self.0.keyring.seal_with(id, commit.key, value)?;
            let outcome = self.propose(commit, Some(sealed), is_newest(id).into()).await?;
            if matches!(outcome, Committed::Done(_) | Committed::Changed) {
                return Ok(outcome);
            }
            self.barrier().await?;
            if self.newest_key()? == id {
                return Ok(outcome);
            }
        }
    }
}

/// The key is stored and its successor is not.
fn is_newest(id: u32) -> [Compare; 2] {
    let created = compare(&Keyring::storage_key(id), CompareTarget::Create, TargetUnion::CreateRevision(0));
    [Compare { result: CompareResult::Greater.into(), ..created }, absent(&Keyring::storage_key(id.saturating_add(1)))]
}

//! The keys that all masters share and that can be rotated: the three CAs and the key that signs service account tokens.
//!
//! `kontiki rotate` writes each step to one row of the store, encrypted under the master key. Every master copies a newer step from
//! there to its `pki/` directory, so one that was down catches up by itself.
//!
//! ```text
//! pki/*-ca.crt                the CA, followed by its successor during a rotation
//! pki/*-ca.key                the CA's key
//! pki/service-account.key     the first key signs, all verify
//! pki/rotation.json           the epoch and the rotations in progress; missing until the first rotation
//! pki/rotation.pending.json   all of the above while they are being replaced
//! ```

use std::{fs, path::Path};

use anyhow::{Context as _, Result};
use kontiki_host::files::{self, Format, PathContext as _};
use rustls::pki_types::{PrivateKeyDer, pem::PemObject as _};
use serde::{Deserialize, Serialize};

use crate::{
    certificates::{Authorities, AuthorityPairs, Pair, pem_blocks},
    master_key,
};

/// The row of the store with the newest [`Keys`].
pub const ROW: &str = "/kontiki/credentials/keys";
/// The first byte of that row.
const ROW_FORMAT: u8 = 1;
const STATE: &str = "rotation.json";
const PENDING: &str = "rotation.pending.json";
const SERVICE_ACCOUNT_KEY: &str = "service-account.key";

/// The shared keys at one epoch.
#[derive(Clone, Serialize, Deserialize)]
pub struct Keys {
    /// The state of their rotations.
    pub rotation: Rotation,
    /// During a rotation, the old CAs.
    pub authorities: AuthorityPairs,
    /// PEM; the first key signs.
    pub service_account_key: String,
}

/// How far rotations have come.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Rotation {
    format: Format,
    /// Grows with each step of any rotation.
    pub epoch: u64,
    /// The rotation of the CAs, if one is in progress.
    pub authorities: Option<CaRotation>,
    /// The rotation of the service account key, if one is in progress.
    pub service_account: Option<TokenRotation>,
}

/// A rotation of the CAs. Old and new ones are trusted throughout.
#[derive(Clone, Serialize, Deserialize)]
pub struct CaRotation {
    /// The new CAs.
    pub next: AuthorityPairs,
    /// What they sign so far.
    pub stage: Stage,
    /// Since when `kube-root-ca.crt` has both CAs, in Unix seconds; 0 during [`Stage::Trust`].
    pub published_at: i64,
}

/// What the new CAs sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Nothing yet.
    Trust,
    /// What only masters verify: the certificates of users and nodes.
    Reissue,
    /// Everything, so a client that knows only the old CA is cut off.
    Switch,
}

/// A rotation of the service account key.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct TokenRotation {
    /// Since when the new key signs, in Unix seconds. Until then it is the last of the keys.
    pub signs_since: Option<i64>,
}

impl Keys {
    /// Keys that were never rotated.
    pub fn new(authorities: AuthorityPairs, service_account_key: String) -> Self {
        Self { rotation: Rotation::default(), authorities, service_account_key }
    }

    /// Reads a master's `pki/`.
    pub fn load(pki: &Path) -> Result<Self> {
        if let Some(pending) = files::read_json(&pki.join(PENDING))? {
            return Ok(pending);
        }
        let path = pki.join(SERVICE_ACCOUNT_KEY);
        Ok(Self {
            rotation: files::read_json(&pki.join(STATE))?.unwrap_or_default(),
            authorities: Authorities::load(pki)?.pairs(),
            service_account_key: fs::read_to_string(&path).cannot("read", &path)?,
        })
    }

    /// The same for the master itself, which first completes a [`Keys::save`] that a crash interrupted.
    pub fn open(pki: &Path) -> Result<Self> {
        let keys = Self::load(pki)?;
        if pki.join(PENDING).exists() {
            keys.save(pki)?;
        }
        Ok(keys)
    }

    /// Replaces the files, all or none as far as [`Keys::load`] can tell.
    pub fn save(&self, pki: &Path) -> Result<()> {
        files::write_durably(&pki.join(PENDING), &serde_json::to_vec(self)?, 0o600)?;
        self.trusted().save(pki)?;
        files::write_durably(&pki.join(SERVICE_ACCOUNT_KEY), self.service_account_key.as_bytes(), 0o600)?;
        if self.rotation.epoch == 0 {
            files::remove_durably(&pki.join(STATE))?;
        } else {
            files::write_json(&pki.join(STATE), &self.rotation)?;
        }
        files::remove_durably(&pki.join(PENDING))
    }

    /// The CAs, each with its successor's certificate appended.
    fn trusted(&self) -> AuthorityPairs {
        AuthorityPairs {
            store: Pair { cert: self.store_bundle(), key: self.authorities.store.key.clone() },
            cluster: Pair { cert: self.cluster_bundle(), key: self.authorities.cluster.key.clone() },
            front_proxy: Pair { cert: self.front_proxy_bundle(), key: self.authorities.front_proxy.key.clone() },
        }
    }

    /// The cluster CAs to trust, PEM.
    pub fn cluster_bundle(&self) -> String {
        self.bundle(|authorities| &authorities.cluster)
    }

    /// The store CAs to trust, PEM.
    pub fn store_bundle(&self) -> String {
        self.bundle(|authorities| &authorities.store)
    }

    /// The CAs that aggregated API servers trust, PEM.
    pub fn front_proxy_bundle(&self) -> String {
        self.bundle(|authorities| &authorities.front_proxy)
    }

    fn bundle(&self, of: impl Fn(&AuthorityPairs) -> &Pair) -> String {
        let next = self.rotation.authorities.as_ref().map_or("", |rotation| &of(&rotation.next).cert);
        format!("{}{next}", of(&self.authorities).cert)
    }

    /// The CAs that sign what only masters verify: the certificates of users and nodes.
    pub fn for_clients(&self) -> &AuthorityPairs {
        self.signers(Stage::Reissue)
    }

    /// The CAs that sign what masters present to others.
    pub fn for_masters(&self) -> &AuthorityPairs {
        self.signers(Stage::Switch)
    }

    fn signers(&self, new_from: Stage) -> &AuthorityPairs {
        match &self.rotation.authorities {
            Some(rotation) if rotation.stage >= new_from => &rotation.next,
            _ => &self.authorities,
        }
    }

    /// The service account keys as PKCS#8 DER.
    pub fn token_keys(&self) -> Result<Vec<Vec<u8>>> {
        PrivateKeyDer::pem_slice_iter(self.service_account_key.as_bytes())
            .map(|key| Ok(key.context("service-account.key is damaged")?.secret_der().to_vec()))
            .collect()
    }

    /// Reorders the service account keys, or drops some.
    pub fn change_token_keys(&mut self, change: impl FnOnce(&mut Vec<String>)) {
        let mut keys = pem_blocks(&self.service_account_key);
        change(&mut keys);
        self.service_account_key = keys.concat();
    }

    /// The value of [`ROW`]: format, nonce, ciphertext.
    pub fn seal(&self, master_key: &[u8; 32]) -> Result<Vec<u8>> {
        master_key::seal(master_key, ROW, ROW_FORMAT, serde_json::to_vec(self)?)
    }

    /// The keys in a value of [`ROW`], if they are newer than these. After a restore they may be older.
    pub fn newer(&self, row: &[u8], master_key: &[u8; 32]) -> Result<Option<Self>> {
        let stored: Self = serde_json::from_slice(&master_key::open(master_key, ROW, ROW_FORMAT, row)?)?;
        Ok((stored.rotation.epoch > self.rotation.epoch).then_some(stored))
    }
}

#[cfg(any(test, feature = "test-util"))]
impl Keys {
    /// New keys, in the middle of a CA rotation if a stage is given.
    pub fn sample(stage: Option<Stage>) -> Self {
        let generate = |id| Authorities::generate(id).expect("new CAs").pairs();
        let mut keys = Self::new(generate(1), crate::identity::service_account_key().expect("a new key"));
        keys.rotation.authorities = stage.map(|stage| CaRotation { next: generate(2), stage, published_at: 0 });
        keys.rotation.epoch = stage.map_or(0, |_| 1);
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(keys: &Keys) -> String {
        serde_json::to_string(keys).unwrap()
    }

    #[test]
    fn a_save_that_was_interrupted_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        let (pki, old, new) = (dir.path(), Keys::sample(None), Keys::sample(Some(Stage::Reissue)));
        old.save(pki).unwrap();
        assert!(!pki.join(STATE).exists(), "the directory is as earlier releases made it");
        assert_eq!(json(&Keys::load(pki).unwrap()), json(&old));

        let blocker = pki.join("cluster-ca.key.new");
        fs::create_dir(&blocker).unwrap();
        assert!(new.save(pki).is_err());
        assert!(Authorities::load(pki).is_err(), "a certificate is new and its key is old");
        fs::remove_dir(blocker).unwrap();
        assert_eq!(json(&Keys::open(pki).unwrap()), json(&new));
        assert!(!pki.join(PENDING).exists());
        assert_eq!(json(&Keys::load(pki).unwrap()), json(&new));
        assert_eq!(pem_blocks(&fs::read_to_string(pki.join("cluster-ca.crt")).unwrap()).len(), 2);
    }

    #[test]
    fn the_row_is_encrypted_and_counts_only_if_it_is_newer() {
        let (old, new) = (Keys::sample(None), Keys::sample(Some(Stage::Trust)));
        let mut row = new.seal(&[7; 32]).unwrap();
        assert!(!String::from_utf8_lossy(&row).contains("PRIVATE"));
        assert_eq!(old.newer(&row, &[7; 32]).unwrap().as_ref().map(json), Some(json(&new)));
        assert!(new.newer(&row, &[7; 32]).unwrap().is_none());
        assert!(old.newer(&row, &[8; 32]).is_err());
        row[0] = 2;
        assert!(old.newer(&row, &[7; 32]).err().unwrap().to_string().contains("format 2"));
    }

    /// Format 1 as it is stored: it must stay readable.
    #[test]
    fn format_1_is_read_and_later_ones_are_refused() {
        let pair = r#"{"cert":"C","key":"K"}"#;
        let text = format!(
            r#"{{"format":1,"epoch":4,"service_account":{{"signs_since":9}},"authorities":{{"stage":"reissue",
            "published_at":7,"next":{{"store":{pair},"cluster":{pair},"front_proxy":{pair}}}}}}}"#
        );
        let rotation: Rotation = serde_json::from_str(&text).unwrap();
        assert_eq!((rotation.epoch, rotation.authorities.unwrap().stage), (4, Stage::Reissue));
        assert_eq!(rotation.service_account.unwrap().signs_since, Some(9));
        let later = serde_json::from_str::<Rotation>(&text.replace(r#""format":1"#, r#""format":2"#));
        assert!(later.err().unwrap().to_string().contains("format 2"));
    }
}

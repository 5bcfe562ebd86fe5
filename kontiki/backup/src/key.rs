//! The recovery key, which opens backups, and the recipients that they are encrypted to. Both are age's X25519 keys.

#![allow(deprecated, reason = "the `age` command reads post-quantum keys only in its newest versions")]

use std::{fs::File, io, path::Path};

use age::{secrecy::ExposeSecret as _, x25519::Identity};
use anyhow::{Context as _, Result, anyhow, ensure};
use kontiki_pki::master_key;
use ring::hmac;

/// Part of the backup format: with another label, printed keys would not open new backups.
const LABEL: &[u8] = b"kontiki recovery key 1";
const FILE_MIB_MAX: u64 = 1;
const WHICH_FILE: &str = "give the file that `kontiki backup key` or `age-keygen` wrote";

/// A public key.
#[derive(Clone, Debug)]
pub struct Recipient(age::x25519::Recipient);

impl Recipient {
    pub(crate) fn as_age(&self) -> &dyn age::Recipient {
        &self.0
    }
}

/// One or more private keys.
#[derive(Clone)]
pub struct RecoveryKey(Vec<Identity>);

impl RecoveryKey {
    /// The key of the cluster with this master key. Every master derives the same one, also after a restore.
    pub fn derive(master_key: &[u8; 32]) -> Result<Self> {
        let secret = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, master_key), LABEL);
        let text = bech32::encode_upper::<bech32::Bech32>(bech32::Hrp::parse("age-secret-key-")?, secret.as_ref())?;
        Self::parse(&text)
    }

    /// Reads an age identity file, the standard input for `-`, or the key of the master in a directory.
    pub fn read(path: &Path) -> Result<Self> {
        if path.is_dir() {
            return Self::derive(&master_key::read(path)?);
        }
        let text = match path == Path::new("-") {
            true => apimachinery::text::read(io::stdin(), FILE_MIB_MAX),
            false => File::open(path).and_then(|file| apimachinery::text::read(file, FILE_MIB_MAX)),
        };
        let text =
            text.map_err(|error| anyhow!("cannot read the recovery key {}: {error}; {WHICH_FILE}", path.display()))?;
        Self::parse(&text).with_context(|| format!("{} is no recovery key", path.display()))
    }

    /// Parses an age identity file.
    pub fn parse(text: &str) -> Result<Self> {
        let mut identities = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            ensure!(!line.starts_with("age1"), "it holds a public key; give the private one, AGE-SECRET-KEY-1...");
            let line = line.to_ascii_uppercase();
            ensure!(line.starts_with("AGE-SECRET-KEY-1"), "line {number} is not AGE-SECRET-KEY-1...; {WHICH_FILE}");
            let mistyped = |_| anyhow!("the key in line {number} is mistyped or cut off; compare it with the original");
            identities.push(line.parse().map_err(mistyped)?);
        }
        ensure!(!identities.is_empty(), "it is empty; {WHICH_FILE}");
        Ok(Self(identities))
    }

    /// The lines of an age identity file. It leaves out the public key, because whoever has that can forge a backup.
    pub fn text(&self) -> String {
        let lines = self.0.iter().map(|identity| identity.to_string().expose_secret().to_owned());
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The password of a claim's restic repository, which is `NAMESPACE/CLAIM`. This must be the derived key.
    pub fn repository_password(&self, repository: &str) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.text().as_bytes()), repository.as_bytes());
        tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Each private key by itself.
    pub fn each(&self) -> impl Iterator<Item = Self> {
        self.0.iter().map(|identity| Self(vec![identity.clone()]))
    }

    /// Encrypts this key, so that only `own` opens it.
    pub fn seal(&self, own: &Self) -> Result<Vec<u8>> {
        Ok(age::encrypt(&own.0.first().context("there is no key")?.to_public(), self.text().as_bytes())?)
    }

    /// Opens what [`Self::seal`] has encrypted to this key.
    pub fn unseal(&self, sealed: &[u8]) -> Result<Self> {
        Self::parse(&String::from_utf8(age::decrypt(self.0.first().context("there is no key")?, sealed)?)?)
    }

    /// The public keys.
    pub fn recipients(&self) -> Vec<Recipient> {
        self.0.iter().map(|identity| Recipient(identity.to_public())).collect()
    }

    pub(crate) fn identities(&self) -> impl Iterator<Item = &dyn age::Identity> {
        self.0.iter().map(|identity| identity as &dyn age::Identity)
    }
}

/// Parses the value of `--backup-recipient`.
pub fn recipient(text: &str) -> Result<Recipient, String> {
    text.parse()
        .map(Recipient)
        .map_err(|_| "give the X25519 public key that `age-keygen -y FILE` prints: age1 and 58 characters".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_people_store_it() {
        let key = RecoveryKey::derive(&[7; 32]).unwrap().text();
        assert_ne!(key, RecoveryKey::derive(&[8; 32]).unwrap().text());
        for text in [format!("\u{feff}# a comment\r\n\r\n  {key} \r\n"), key.to_lowercase()] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            assert_eq!(RecoveryKey::read(file.path()).unwrap().text(), key);
        }
    }

    #[test]
    fn what_is_no_key_is_explained_and_never_quoted() {
        let key = RecoveryKey::derive(&[7; 32]).unwrap();
        let (private, public) = (key.text(), key.recipients()[0].0.to_string());
        assert!(recipient(&public).is_ok() && recipient(&private).is_err());
        for (text, reason) in [
            ("# nothing", "it is empty"),
            (&private[..60], "line 1 is mistyped"),
            (&public, "a public key"),
            ("\nhunter2", "line 2 is not"),
        ] {
            let error = RecoveryKey::parse(text).err().unwrap().to_string();
            assert!(error.contains(reason) && !error.contains(text.trim()), "{error}");
        }
    }
}

//! The format of a document in Secrets: JSON, compressed with zstd and cut into parts that fit a Secret.
//!
//! Every part has the digest of the whole document, so a reader can tell parts of different versions apart.

use std::collections::BTreeMap;
use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The most parts of one document.
pub const PARTS_MAX: usize = 16;
/// A Secret holds 1 MiB, and grows by a third in base64.
const PART_BYTES: usize = 768 << 10;
const DOCUMENT_BYTES_MAX: u64 = 256 << 20;
const DIGEST: &str = "digest";
const COUNT: &str = "parts";
const CONTENT: &str = "json.zst";

/// The `data` of a Secret, in base64.
pub type Data = BTreeMap<String, String>;

/// Why a document could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It does not fit.
    #[error("it is larger than 12 MiB compressed or 256 MiB uncompressed")]
    TooLarge,
    /// A part is missing or damaged, or belongs to another version.
    #[error("its Secrets are incomplete")]
    Incomplete,
    /// zstd failed.
    #[error("compression failed: {0}")]
    Compression(#[from] std::io::Error),
    /// It is not what the reader expects.
    #[error("its JSON is not valid: {0}")]
    Json(#[from] serde_json::Error),
}

/// The two documents of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A [`super::Table`].
    Routes,
    /// [`super::Credentials`].
    Certificates,
}

impl Kind {
    /// The name of the Secret that holds part `index` for the proxy `proxy`.
    pub fn secret(self, proxy: &str, index: usize) -> String {
        let kind = match self {
            Self::Routes => "routes",
            Self::Certificates => "certificates",
        };
        format!("{proxy}-{kind}-{index}")
    }
}

/// A serialized document.
pub struct Document {
    json: Vec<u8>,
    digest: String,
}

impl Document {
    /// Serializes `content`.
    pub fn new(content: &impl Serialize) -> Self {
        let json = serde_json::to_vec(content).expect("the table's maps have string keys");
        Self { digest: STANDARD.encode(digest(&json)), json }
    }

    /// Whether `part` is a part of this version of the document.
    pub fn has_part(&self, part: &Data) -> bool {
        part.get(DIGEST) == Some(&self.digest) && part.contains_key(CONTENT)
    }

    /// The parts, of which there is at least one.
    pub fn split(&self) -> Result<Vec<Data>, Error> {
        let compressed = zstd::bulk::compress(&self.json, 1)?;
        let chunks = compressed.chunks(PART_BYTES);
        if chunks.len() > PARTS_MAX || self.json.len() as u64 > DOCUMENT_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        let count = STANDARD.encode(chunks.len().to_string());
        let part = |chunk: &[u8]| {
            let entries = [(DIGEST, self.digest.clone()), (COUNT, count.clone()), (CONTENT, STANDARD.encode(chunk))];
            entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect::<Data>()
        };
        Ok(chunks.map(part).collect())
    }
}

/// Whether [`Document::split`] would succeed. Only a large document is compressed to find out.
pub(crate) fn fits(content: &impl Serialize) -> bool {
    let json = serde_json::to_vec(content).expect("the table's maps have string keys");
    json.len() <= (PARTS_MAX - 1) * PART_BYTES || Document { json, digest: String::new() }.split().is_ok()
}

/// The number of parts, according to one of them.
pub fn count(part: &Data) -> Option<usize> {
    let count: usize = String::from_utf8(field(part, COUNT).ok()?).ok()?.parse().ok()?;
    (1..=PARTS_MAX).contains(&count).then_some(count)
}

/// What identifies the version of the document that a part belongs to.
pub fn version(part: &Data) -> Option<&str> {
    part.get(DIGEST).map(String::as_str)
}

/// The document that the parts hold.
pub fn join<T: DeserializeOwned>(parts: &[Data]) -> Result<T, Error> {
    let first = parts.first().ok_or(Error::Incomplete)?;
    if count(first) != Some(parts.len()) || parts.iter().any(|part| version(part) != version(first)) {
        return Err(Error::Incomplete);
    }
    let mut compressed = Vec::new();
    for part in parts {
        compressed.extend(field(part, CONTENT)?);
    }
    let mut json = Vec::new();
    zstd::Decoder::new(compressed.as_slice())?.take(DOCUMENT_BYTES_MAX).read_to_end(&mut json)?;
    if field(first, DIGEST)? != digest(&json).as_bytes() {
        return Err(Error::Incomplete);
    }
    Ok(serde_json::from_slice(&json)?)
}

fn field(part: &Data, name: &str) -> Result<Vec<u8>, Error> {
    part.get(name).and_then(|text| STANDARD.decode(text).ok()).ok_or(Error::Incomplete)
}

fn digest(json: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, json))
}

#[cfg(test)]
mod tests {
    use ring::rand::{SecureRandom, SystemRandom};

    use super::*;

    fn incompressible(bytes: usize) -> String {
        let mut noise = vec![0; bytes];
        SystemRandom::new().fill(&mut noise).unwrap();
        STANDARD.encode(noise)
    }

    #[test]
    fn a_large_document_is_split_and_only_parts_of_one_version_join() {
        let (old, new) = (incompressible(PART_BYTES + 1000), incompressible(PART_BYTES + 1000));
        let (old_parts, new_parts) = (Document::new(&old).split().unwrap(), Document::new(&new).split().unwrap());
        assert_eq!(count(&new_parts[0]), Some(2));
        assert!(join::<String>(&new_parts).unwrap() == new);
        let mixed = [old_parts[0].clone(), new_parts[1].clone()];
        assert!(matches!(join::<String>(&mixed), Err(Error::Incomplete)));
        assert!(matches!(join::<String>(&new_parts[..1]), Err(Error::Incomplete)));
    }

    #[test]
    fn edited_content_is_rejected() {
        let document = Document::new(&"a");
        let mut parts = document.split().unwrap();
        assert!(document.has_part(&parts[0]) && !Document::new(&"b").has_part(&parts[0]));
        parts[0].insert(CONTENT.to_owned(), Document::new(&"b").split().unwrap()[0][CONTENT].clone());
        assert!(matches!(join::<String>(&parts), Err(Error::Incomplete)));
    }
}

//! Reads the keys and snapshots of restic repositories, and creates repositories, as restic's design document describes them.
//!
//! restic takes half a second to open a key of its own making. A repository's password is a 256-bit HMAC that needs no such
//! protection, so a *quick key* has the smallest parameters. All that is written follows from the password and the content, so two
//! masters that write at once write the same files.

use std::io::Read as _;

use aes::cipher::{BlockCipherEncrypt as _, KeyInit as _, KeyIvInit as _, StreamCipher as _};
use anyhow::{Context as _, Result, anyhow, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ring::{digest, hmac};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;
use tokio::sync::Semaphore;

use crate::location::{PermanentError, Storage, VOLUMES};

/// The file whose presence makes a directory a repository.
pub const CONFIG: &str = "config";
/// For a key, the configuration or a snapshot.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// restic tries no more.
const KEYS_MAX: usize = 20;
/// Twice the memory that restic gives scrypt, and ten times the work.
const SCRYPT_BYTES_MAX: u64 = 128 << 20;
const SCRYPT_WORK_MAX: u64 = 1 << 24;
const QUICK_COST: u64 = 2;
/// The first byte of a file of version 2 that is compressed.
const COMPRESSED: u8 = 2;
const POLYNOMIAL_DEGREE: u32 = 53;

/// Bounds the memory and the processors that scrypt takes.
static DERIVATIONS: Semaphore = Semaphore::const_new(1);

/// Whether this can be the name of a repository's file, which is the SHA-256 of its content.
pub fn is_id(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The name of the file with this content.
pub fn id_of(content: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, content).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Up to 64 bytes that only the holder of `secret` can tell from random ones.
fn derived<const N: usize>(secret: &[u8], purpose: &[u8]) -> [u8; N] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, secret), purpose);
    std::array::from_fn(|index| tag.as_ref()[index])
}

fn to_base64<S: Serializer>(bytes: &impl AsRef<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>, T: TryFrom<Vec<u8>>>(deserializer: D) -> Result<T, D::Error> {
    let bytes = STANDARD.decode(String::deserialize(deserializer)?).ok();
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or_else(|| serde::de::Error::custom("malformed bytes"))
}

/// For AES-256 in counter mode, with Poly1305-AES over the ciphertext.
#[derive(Clone, Serialize, Deserialize)]
struct Cipher {
    mac: Mac,
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    encrypt: [u8; 32],
}

#[derive(Clone, Serialize, Deserialize)]
struct Mac {
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    k: [u8; 16],
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    r: [u8; 16],
}

impl Cipher {
    fn new(bytes: &[u8; 64]) -> Self {
        let part = |start: usize| std::array::from_fn(|index| bytes[start + index]);
        Self { encrypt: std::array::from_fn(|index| bytes[index]), mac: Mac { k: part(32), r: part(48) } }
    }

    fn tag(&self, nonce: &[u8; 16], ciphertext: &[u8]) -> [u8; 16] {
        let mut pad = (*nonce).into();
        aes::Aes128::new(&self.mac.k.into()).encrypt_block(&mut pad);
        let key = aes::Block::from(self.mac.r).concat(pad);
        poly1305::Poly1305::new(&key).compute_unpadded(ciphertext).into()
    }

    fn crypt(&self, nonce: &[u8; 16], text: &[u8]) -> Vec<u8> {
        let mut text = text.to_vec();
        ctr::Ctr128BE::<aes::Aes256>::new(&self.encrypt.into(), nonce.into()).apply_keystream(&mut text);
        text
    }

    /// A nonce repeats only with its plaintext.
    fn seal(&self, plaintext: &[u8]) -> Vec<u8> {
        let nonce = derived(&self.encrypt, plaintext);
        let ciphertext = self.crypt(&nonce, plaintext);
        [&nonce[..], &ciphertext, &self.tag(&nonce, &ciphertext)].concat()
    }

    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk()?;
        let (ciphertext, tag) = rest.split_last_chunk::<16>()?;
        let difference = self.tag(nonce, ciphertext).iter().zip(tag).fold(0, |all, (ours, its)| all | (ours ^ its));
        (difference == 0).then(|| self.crypt(nonce, ciphertext))
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct KeyFile {
    #[serde(default)]
    username: String,
    kdf: String,
    #[serde(rename = "N")]
    cost: u64,
    r: u32,
    p: u32,
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    salt: Vec<u8>,
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    data: Vec<u8>,
}

impl KeyFile {
    fn quick(password: &str, master: &Cipher) -> Result<Vec<u8>> {
        let salt = derived::<64>(password.as_bytes(), b"salt").to_vec();
        let (username, kdf) = ("kontiki".to_owned(), "scrypt".to_owned());
        let mut file = Self { username, kdf, cost: QUICK_COST, r: 1, p: 1, salt, data: Vec::new() };
        file.data = file.cipher(password).context("scrypt has failed")?.seal(&serde_json::to_vec(master)?);
        Ok(serde_json::to_vec(&file)?)
    }

    fn work(&self) -> u64 {
        self.cost.saturating_mul(self.r.into()).saturating_mul(self.p.into())
    }

    /// `None` if the parameters are unknown or out of bounds. It blocks.
    fn cipher(&self, password: &str) -> Option<Cipher> {
        let memory = self.cost.saturating_add(self.p.into()).saturating_mul(128 * u64::from(self.r));
        let is_bounded = memory <= SCRYPT_BYTES_MAX && self.work() <= SCRYPT_WORK_MAX;
        (self.kdf == "scrypt" && self.cost.is_power_of_two() && is_bounded).then_some(())?;
        let parameters = scrypt::Params::new(self.cost.ilog2().try_into().ok()?, self.r, self.p).ok()?;
        let mut bytes = [0; 64];
        scrypt::scrypt(password.as_bytes(), &self.salt, &parameters, &mut bytes).ok()?;
        Some(Cipher::new(&bytes))
    }

    async fn open(&self, password: &str) -> Result<Option<Cipher>> {
        let (file, password) = (self.clone(), password.to_owned());
        let turn = if self.work() > QUICK_COST { Some(DERIVATIONS.acquire().await?) } else { None };
        let open = move || {
            let _held = turn;
            serde_json::from_slice(&file.cipher(&password)?.open(&file.data)?).ok()
        };
        Ok(tokio::task::spawn_blocking(open).await?)
    }
}

/// The key to a repository's content.
#[derive(Clone)]
pub struct Key {
    master: Cipher,
    password: String,
    quick: Option<String>,
}

impl Key {
    /// The password that has opened it.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// The ID of the quick key for that password, if the repository has one.
    pub fn quick_id(&self) -> Option<&str> {
        self.quick.as_deref()
    }
}

/// What identifies a repository that exists. While it stays the same, so does its [`Key`].
#[derive(Clone, PartialEq, Eq)]
pub struct Header {
    config: Bytes,
    keys: Vec<String>,
}

/// The repository of one claim in a location.
pub struct Repository<'a> {
    storage: &'a Storage,
    name: String,
}

impl<'a> Repository<'a> {
    /// `name` is `NAMESPACE/CLAIM`.
    pub fn new(storage: &'a Storage, name: &str) -> Self {
        Self { storage, name: name.to_owned() }
    }

    /// The path in the location of one of its files or directories.
    pub fn path(&self, inside: &str) -> String {
        format!("{VOLUMES}/{}/{inside}", self.name)
    }

    /// The IDs of the files in one of its directories, sorted.
    pub async fn ids(&self, directory: &str) -> Result<Vec<String>> {
        let files = self.storage.files(&self.path(directory)).await?.into_iter();
        let mut ids = Vec::from_iter(files.map(|file| file.name).filter(|name| is_id(name)));
        ids.sort();
        Ok(ids)
    }

    async fn read(&self, inside: &str) -> Result<Option<Bytes>> {
        Ok(self.storage.read(&self.path(inside), 0..FILE_BYTES_MAX).await?.map(|(_, content)| content))
    }

    /// `None` if the repository has not been created.
    pub async fn header(&self) -> Result<Option<Header>> {
        let keys = self.ids("keys").await?;
        if !keys.is_empty()
            && let Some(config) = self.read(CONFIG).await?
        {
            return Ok(Some(Header { config, keys }));
        }
        let lost = || format!("{} has lost its config or its keys: put them back, or move it aside", self.path(""));
        ensure!(self.ids("data").await?.is_empty(), PermanentError(lost()));
        Ok(None)
    }

    /// Tries the passwords on each key, the quickest key first. `None` if none fits.
    pub async fn open(&self, header: &Header, passwords: &[String]) -> Result<Option<Key>> {
        let mut attempts = Vec::new();
        for id in header.keys.iter().take(KEYS_MAX) {
            let json = self.read(&format!("keys/{id}")).await?.unwrap_or_default();
            let Ok(file) = serde_json::from_slice::<KeyFile>(&json) else { continue };
            attempts.extend((0..passwords.len()).map(|rank| (rank, id, file.clone())));
        }
        attempts.sort_by_key(|(rank, _, file)| (file.work(), *rank));
        for (rank, id, file) in attempts {
            let Some(master) = file.open(&passwords[rank]).await? else { continue };
            let damaged = || format!("{} is damaged: put it back, or move its directory aside", self.path(CONFIG));
            ensure!(master.open(&header.config).is_some(), PermanentError(damaged()));
            let quick = (file.work() <= QUICK_COST).then(|| id.clone());
            return Ok(Some(Key { master, password: passwords[rank].clone(), quick }));
        }
        Ok(None)
    }

    /// Lets this password open the repository quickly.
    pub async fn add_quick_key(&self, key: &Key, password: &str) -> Result<Key> {
        self.write_quick_key(key.master.clone(), password).await
    }

    async fn write_quick_key(&self, master: Cipher, password: &str) -> Result<Key> {
        let file = KeyFile::quick(password, &master)?;
        let id = id_of(&file);
        self.storage.write(&self.path(&format!("keys/{id}")), file.into()).await?;
        Ok(Key { master, password: password.to_owned(), quick: Some(id) })
    }

    /// Creates a repository that has no [`Header`], with version 2.
    pub async fn create(&self, password: &str) -> Result<Key> {
        let secret = password.as_bytes();
        let key = self.write_quick_key(Cipher::new(&derived(secret, b"master key")), password).await?;
        // restic would take the key of an interrupted `restic init` for this repository's.
        for id in self.ids("keys").await?.iter().filter(|id| Some(id.as_str()) != key.quick_id()) {
            self.storage.remove(&self.path(&format!("keys/{id}"))).await?;
        }
        let polynomial = format!("{:x}", polynomial(u64::from_le_bytes(derived(secret, b"polynomial"))));
        let config = json!({"version": 2, "id": hex(&derived::<32>(secret, b"id")), "chunker_polynomial": polynomial});
        self.storage.write(&self.path(CONFIG), key.master.seal(config.to_string().as_bytes()).into()).await?;
        Ok(key)
    }

    /// The JSON of a snapshot, which lacks its ID; `None` if it has been deleted.
    pub async fn snapshot(&self, key: &Key, id: &str) -> Result<Option<Vec<u8>>> {
        let file = format!("snapshots/{id}");
        let Some(sealed) = self.read(&file).await? else { return Ok(None) };
        let json = key.master.open(&sealed).filter(|_| id_of(&sealed) == id).and_then(decompressed);
        json.map(Some).ok_or_else(|| anyhow!(PermanentError(format!("{} is damaged: delete it", self.path(&file)))))
    }
}

fn decompressed(plaintext: Vec<u8>) -> Option<Vec<u8>> {
    let Some(compressed) = plaintext.strip_prefix(&[COMPRESSED]) else { return Some(plaintext) };
    let mut json = Vec::new();
    zstd::Decoder::new(compressed).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut json).ok().map(|_| json)
}

/// The first irreducible polynomial over GF(2) of the chunker's degree, from a random start. Bit N is the coefficient of x^N.
fn polynomial(seed: u64) -> u64 {
    let top = 1 << POLYNOMIAL_DEGREE;
    let mut candidate = seed | 1;
    while !is_irreducible(top | (candidate % top)) {
        candidate = candidate.wrapping_add(2);
    }
    top | (candidate % top)
}

/// Rabin's test, for a prime degree: the polynomial has neither 0 nor 1 as a root, and divides x^(2^degree) - x.
fn is_irreducible(polynomial: u64) -> bool {
    const X: u64 = 0b10;
    let square = |factor: u64| {
        (0..POLYNOMIAL_DEGREE).rev().fold(0, |product: u64, bit| {
            let product = (product << 1) ^ (factor * ((factor >> bit) & 1));
            product ^ (polynomial * (product >> POLYNOMIAL_DEGREE))
        })
    };
    let has_no_root = polynomial & 1 == 1 && polynomial.count_ones() % 2 == 1;
    has_no_root && (0..POLYNOMIAL_DEGREE).fold(X, |power, _| square(power)) == X
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn about_one_polynomial_in_53_is_irreducible() {
        // `restic init` has chosen this one.
        assert!(is_irreducible(0x0024_8d72_4fa6_ff99));
        let found = (0..5300).filter(|offset| is_irreducible(0x0024_8d72_4fa6_0000 + offset)).count();
        assert!((70..130).contains(&found), "{found}");
        assert!([0, u64::MAX].map(polynomial).iter().all(|it| it.ilog2() == 53 && is_irreducible(*it)));
    }

    #[test]
    fn a_key_cannot_ask_for_unbounded_work() {
        let master = Cipher::new(&[7; 64]);
        let quick: KeyFile = serde_json::from_slice(&KeyFile::quick("right", &master).unwrap()).unwrap();
        assert!(quick.cipher("right").unwrap().open(&quick.data).is_some());
        assert!(quick.cipher("wrong").unwrap().open(&quick.data).is_none());
        for (cost, r, p) in [(1 << 30, 8, 1), (1 << 15, 8, 1000), (2, 1, 1 << 22), (0, 1, 1), (3, 1, 1), (2, 0, 1)] {
            assert!(KeyFile { cost, r, p, ..quick.clone() }.cipher("right").is_none(), "{cost} {r} {p}");
        }
    }
}

//! Basic authentication: the users of each Secret, and a bound on the CPU time that verifying their passwords takes.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, StatusCode, header::AUTHORIZATION};
use parking_lot::Mutex;
use ring::{hmac, rand::SystemRandom};
use tokio::{sync::Semaphore, time::timeout};

use super::exchange::Refusal;
use crate::passwords::{self, Hash, PASSWORD_BYTES_MAX};

const VERIFICATIONS_MAX: usize = 2;
const WAIT_MAX: Duration = Duration::from_secs(10);
const NO_USERS: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the route's users are not known yet");
const BUSY: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "too many passwords wait to be verified");

/// All htpasswd files, by `NAMESPACE/NAME`.
pub(super) struct Passwords {
    files: Mutex<HashMap<String, Arc<File>>>,
    verifications: Arc<Semaphore>,
    /// For [`File::verified`].
    key: hmac::Key,
}

struct File {
    text: String,
    hashes: HashMap<String, String>,
    /// A digest of each user's last right password, so that only the first request pays for the hash.
    verified: Mutex<HashMap<String, hmac::Tag>>,
    /// One for a namespace, so that guesses at its passwords cannot take all verifications.
    turn: Arc<Semaphore>,
}

fn namespace(key: &str) -> &str {
    key.split('/').next().unwrap_or(key)
}

impl Passwords {
    pub(super) fn new() -> Result<Self, &'static str> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).map_err(|_| "no random numbers")?;
        Ok(Self { files: Mutex::default(), verifications: Arc::new(Semaphore::new(VERIFICATIONS_MAX)), key })
    }

    /// A file that has changed forgets its verified passwords.
    pub(super) fn update(&self, texts: &BTreeMap<String, String>) {
        let previous = self.files.lock().clone();
        let mut turns: HashMap<_, _> =
            previous.iter().map(|(key, it)| (namespace(key), Arc::clone(&it.turn))).collect();
        let mut files = HashMap::new();
        for (key, text) in texts {
            let file = previous.get(key).filter(|file| file.text == *text).cloned().unwrap_or_else(|| {
                let mut hashes = HashMap::new();
                for (name, hash) in passwords::users(text) {
                    hashes.entry(name.to_owned()).or_insert_with(|| hash.to_owned());
                }
                let turn = Arc::clone(turns.entry(namespace(key)).or_insert_with(|| Arc::new(Semaphore::new(1))));
                Arc::new(File { text: text.clone(), hashes, verified: Mutex::default(), turn })
            });
            files.insert(key.clone(), file);
        }
        *self.files.lock() = files;
    }

    /// Whether the request has the name and the password of one of these users.
    pub(super) async fn admits(&self, users: &str, headers: &HeaderMap) -> Result<bool, Refusal> {
        let file = self.files.lock().get(users).cloned().ok_or(NO_USERS)?;
        let Some((name, password)) = credentials(headers) else { return Ok(false) };
        let is_verified = || {
            let tag = file.verified.lock().get(&name).copied();
            tag.is_some_and(|tag| hmac::verify(&self.key, &password, tag.as_ref()).is_ok())
        };
        if is_verified() {
            return Ok(true);
        }
        let wait = async {
            let turn = Arc::clone(&file.turn).acquire_owned().await.ok()?;
            Some((turn, Arc::clone(&self.verifications).acquire_owned().await.ok()?))
        };
        let permits = timeout(WAIT_MAX, wait).await.ok().flatten().ok_or(BUSY)?;
        // A browser sends many requests at once.
        if is_verified() {
            return Ok(true);
        }
        let tag = hmac::sign(&self.key, &password);
        let verify = move || {
            let _permits = permits;
            // An unknown name takes as long as a wrong password.
            let own = file.hashes.get(&name);
            let hash = own.or_else(|| file.hashes.values().next()).and_then(|text| Hash::parse(text).ok());
            let is_right = hash.is_some_and(|hash| hash.verifies(&password)) && own.is_some();
            if is_right {
                file.verified.lock().insert(name, tag);
            }
            is_right
        };
        tokio::task::spawn_blocking(verify).await.map_err(|_| BUSY)
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let pair = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    let (name, password) = (str::from_utf8(&pair[..colon]).ok()?, &pair[colon + 1..]);
    (password.len() <= PASSWORD_BYTES_MAX).then(|| (name.to_owned(), password.to_vec()))
}

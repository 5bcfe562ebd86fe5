//! The password hashes of htpasswd files. Translation checks their form, and the proxy verifies passwords.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use md5::{Digest as _, Md5};
use ring::{digest, hmac};

/// The time of a verification grows with the password.
pub(crate) const PASSWORD_BYTES_MAX: usize = 256;
/// These keep a verification below about half a second, since all namespaces share the proxy.
const BCRYPT_COST_MAX: u32 = 12;
const SHA_ROUNDS_MAX: u32 = 100_000;
const SHA_ROUNDS_DEFAULT: u32 = 5000;
const MD5_ROUNDS: u32 = 1000;
const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const UNKNOWN: &str = "its hash is none of bcrypt, MD5, SHA-256, SHA-512 and SHA-1";

/// A hash that can be verified.
pub(crate) enum Hash<'a> {
    Bcrypt(&'a str),
    Md5 { magic: &'static str, salt: &'a str, sum: &'a str },
    Sha2 { algorithm: &'static digest::Algorithm, rounds: u32, salt: &'a str, sum: &'a str },
    Sha1 { salt: Vec<u8>, sum: Vec<u8> },
    Plain(&'a str),
}

/// The name and the hash on each line, without comments.
pub(crate) fn users(file: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = file.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(':')).map(|(name, rest)| (name, rest.split(':').next().unwrap_or(rest)))
}

impl<'a> Hash<'a> {
    /// The error does not quote the hash.
    pub(crate) fn parse(text: &'a str) -> Result<Self, &'static str> {
        let salted = |rest: &'a str, salt_max: usize, length: usize| {
            rest.split_once('$').filter(|(salt, sum)| salt.len() <= salt_max && sum.len() == length).ok_or(UNKNOWN)
        };
        for magic in ["$apr1$", "$1$"] {
            if let Some(rest) = text.strip_prefix(magic) {
                return salted(rest, 8, 22).map(|(salt, sum)| Self::Md5 { magic, salt, sum });
            }
        }
        for (magic, algorithm, length) in [("$5$", &digest::SHA256, 43), ("$6$", &digest::SHA512, 86)] {
            let Some(rest) = text.strip_prefix(magic) else { continue };
            let (rounds, rest) = match rest.strip_prefix("rounds=").and_then(|rest| rest.split_once('$')) {
                Some((rounds, rest)) => (rounds.parse().map_err(|_| UNKNOWN)?, rest),
                None => (SHA_ROUNDS_DEFAULT, rest),
            };
            if rounds > SHA_ROUNDS_MAX {
                return Err("its hash has more than 100,000 rounds");
            }
            return salted(rest, 16, length).map(|(salt, sum)| Self::Sha2 { algorithm, rounds, salt, sum });
        }
        if let Some(rest) = text.strip_prefix("{SHA}").or_else(|| text.strip_prefix("{SSHA}")) {
            let bytes = STANDARD.decode(rest).map_err(|_| UNKNOWN)?;
            let (sum, salt) = bytes.split_at_checked(digest::SHA1_OUTPUT_LEN).ok_or(UNKNOWN)?;
            return Ok(Self::Sha1 { salt: salt.to_vec(), sum: sum.to_vec() });
        }
        if let Some(password) = text.strip_prefix("{PLAIN}").filter(|password| !password.is_empty()) {
            return Ok(Self::Plain(password));
        }
        match text.parse::<bcrypt::HashParts>().map_err(|_| UNKNOWN)?.get_cost() {
            4..=BCRYPT_COST_MAX => Ok(Self::Bcrypt(text)),
            _ => Err("its bcrypt cost is not between 4 and 12"),
        }
    }

    /// Slow on purpose, so it must not run on a thread that serves connections.
    pub(crate) fn verifies(&self, password: &[u8]) -> bool {
        match self {
            Self::Bcrypt(text) => bcrypt::verify(password, text).unwrap_or(false),
            Self::Md5 { magic, salt, sum } => {
                is_same(&md5_crypt(password, magic.as_bytes(), salt.as_bytes()), sum.as_bytes())
            }
            Self::Sha2 { algorithm, rounds, salt, sum } => {
                is_same(&sha_crypt(algorithm, password, salt.as_bytes(), *rounds), sum.as_bytes())
            }
            Self::Sha1 { salt, sum } => {
                let salted = [password, salt].concat();
                is_same(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &salted).as_ref(), sum)
            }
            Self::Plain(expected) => is_same(password, expected.as_bytes()),
        }
    }
}

/// Takes the same time wherever the two differ.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &[]);
    hmac::verify(&key, one, hmac::sign(&key, other).as_ref()).is_ok()
}

fn cycled(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().cycle().take(length).collect()
}

/// `one` or `zero` for each binary digit of `number`, the lowest first.
fn by_bits(number: usize, one: &[u8], zero: &[u8]) -> Vec<u8> {
    let bits = 0..usize::BITS - number.leading_zeros();
    bits.flat_map(|bit| if (number >> bit) & 1 == 1 { one } else { zero }).copied().collect()
}

/// The rounds that MD5-crypt and SHA-crypt have in common.
fn stretch(hash: &dyn Fn(&[&[u8]]) -> Vec<u8>, first: Vec<u8>, password: &[u8], salt: &[u8], rounds: u32) -> Vec<u8> {
    (0..rounds).fold(first, |sum, round| {
        let (start, end) = if round.is_multiple_of(2) { (&sum[..], password) } else { (password, &sum[..]) };
        let salt = if round.is_multiple_of(3) { &[] } else { salt };
        hash(&[start, salt, if round.is_multiple_of(7) { &[] } else { password }, end])
    })
}

/// crypt's base64, of the bytes at these indexes.
fn encode(sum: &[u8], order: &[usize]) -> Vec<u8> {
    let digits = order.chunks(3).flat_map(|group| {
        let word = group.iter().fold(0, |word, index| (word << 8) | usize::from(sum[*index]));
        (0..=group.len()).map(move |digit| DIGITS[(word >> (6 * digit)) & 63])
    });
    digits.collect()
}

fn md5_crypt(password: &[u8], magic: &[u8], salt: &[u8]) -> Vec<u8> {
    let hash = |parts: &[&[u8]]| Md5::digest(parts.concat()).to_vec();
    let filler = cycled(&hash(&[password, salt, password]), password.len());
    let bits = by_bits(password.len(), &[0], password.get(..1).unwrap_or_default());
    let sum = stretch(&hash, hash(&[password, magic, salt, &filler, &bits]), password, salt, MD5_ROUNDS);
    encode(&sum, &[0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11])
}

fn sha_crypt(algorithm: &'static digest::Algorithm, password: &[u8], salt: &[u8], rounds: u32) -> Vec<u8> {
    let hash = |parts: &[&[u8]]| digest::digest(algorithm, &parts.concat()).as_ref().to_vec();
    let (length, alternate) = (password.len(), hash(&[password, salt, password]));
    let first = hash(&[password, salt, &cycled(&alternate, length), &by_bits(length, &alternate, password)]);
    let password = cycled(&hash(&[&password.repeat(length)]), length);
    let salt = cycled(&hash(&[&salt.repeat(16 + usize::from(first[0]))]), salt.len());
    let sum = stretch(&hash, first, &password, &salt, rounds);
    // Each group takes a byte from each third. The two algorithms rotate them in opposite directions.
    let (third, turn) = (sum.len() / 3, if *algorithm == digest::SHA256 { 2 } else { 1 });
    let groups = (0..third).flat_map(|group| (0..3).map(move |place| group + third * ((place + turn * group) % 3)));
    encode(&sum, &groups.chain((3 * third..sum.len()).rev()).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes are those of OpenSSL and libxcrypt.
    #[test]
    fn each_kind_of_hash_accepts_its_password_alone() {
        let short = "
            $apr1$Ab3/x.Yz$kBSIakp1MTFDqSj1D9OBe. $1$Ab3/x.Yz$z/l03H0ep0ELySvNqNWzM1
            $5$Ab3/x.Yz$UO8Bd6RrePvIy.VwDNnxSu441AiOn7fqEMCzUf2RGO7
            $6$rounds=1000$0123456789abcdef$nGgnPPNaVM9/SIbx8Fugnip25rS/XpCQ59aYLp8cdFShdxDfqUteVK7QZMy9J7ecvDU.6Eah3hqFnPFtY4WDf0
            $2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy
            {SHA}W8r/fyL/UzygmbNAjq2HbA67qac= {SSHA}hN5uxFJUEWCPg56kk42tnVCdJ61zYWx0";
        let long = "
            $apr1$s$3xeFP7fkG2jaU0JGtFHr61 $5$s$vTPmvnYMvNVRsqGaxzAVIhAGP9kG0vFphiYAtNf2fsC
            $6$s$zseVoveLzWE2.LzS2guQMSpLY7lTOonNsp2otbKnUYtnX1cW/kCq0lAgBg5rW26Wijlf54FDWpEgI/VW3CNoU.
            $2a$04$abcdefghijklmnopqrstuuKiIlCeXB6chNXkLyAo8C7XcLPzh6zUe";
        for (password, hashes) in [("open sesame", short), (&"é".repeat(40), long), ("word", "{PLAIN}word")] {
            for text in hashes.split_whitespace() {
                let hash = Hash::parse(text).unwrap();
                assert!(hash.verifies(password.as_bytes()), "{text}");
                assert!(!hash.verifies(b"open sesamf") && !hash.verifies(b""), "{text}");
            }
        }
    }

    #[test]
    fn unknown_damaged_and_costly_hashes_are_refused() {
        let costly = ["$2y$13$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy", "$5$rounds=100001$s$x"];
        let damaged = ["", "rqXexS6ZhobKA", "$apr1$s$", "$2y$04$é", "{SHA}AAAA", "{PLAIN}", "$6$rounds=x$s$x"];
        for text in costly.into_iter().chain(damaged) {
            assert!(Hash::parse(text).is_err(), "{text}");
        }
    }
}

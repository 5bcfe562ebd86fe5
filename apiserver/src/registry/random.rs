//! Random names and UIDs.

use apimachinery::env::Env;

/// Letters that form no words, as upstream's generated names use them.
const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// Five letters for a generated name.
pub(crate) fn suffix(chance: &Env) -> String {
    let letter = |_| usize::try_from(chance.pick(0..LETTERS.len() as u128)).map_or('b', |at| char::from(LETTERS[at]));
    (0..5).map(letter).collect()
}

/// A name made from `metadata.generateName`.
pub(crate) fn name(chance: &Env, base: &str) -> String {
    /// The part of a generated name that the client chooses.
    const BASE: usize = 58;
    base.chars().take(BASE).collect::<String>() + &suffix(chance)
}

/// A random (version 4) UUID.
pub(crate) fn uuid(chance: &Env) -> String {
    let bits = u128::from(chance.random()) << 64 | u128::from(chance.random());
    let bits = bits & !(0xf << 76) & !(0x3 << 62) | (0x4 << 76) | (0x2 << 62);
    let mut text = String::with_capacity(36);
    for place in 0..32 {
        if matches!(place, 8 | 12 | 16 | 20) {
            text.push('-');
        }
        let digit = usize::try_from(bits >> (124 - 4 * place) & 0xf).unwrap_or_default();
        text.push(char::from(b"0123456789abcdef"[digit]));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_are_version_four() {
        let chance = Env::real();
        let uuid = uuid(&chance);
        assert_eq!((uuid.len(), &uuid[14..15]), (36, "4"));
        assert!(matches!(&uuid[19..20], "8" | "9" | "a" | "b"), "{uuid}");
        assert_ne!(uuid, super::uuid(&chance));
        assert_eq!(suffix(&chance).len(), 5);
    }
}

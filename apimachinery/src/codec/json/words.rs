//! Searches for characters eight bytes at a time.

const ONES: u64 = 0x0101_0101_0101_0101;
const HIGHEST: u64 = ONES << 7;

/// Marks, by its highest bit, every byte of the word that is this one. Above such a byte others may be marked, too.
pub(super) fn equal(word: u64, byte: u8) -> u64 {
    let difference = word ^ (ONES * u64::from(byte));
    difference.wrapping_sub(ONES) & !difference & HIGHEST
}

/// The same of control characters.
pub(super) fn control(word: u64) -> u64 {
    word.wrapping_sub(ONES * u64::from(b' ')) & !word & HIGHEST
}

/// How many bytes come before the first one that is marked. Spaces must not be.
pub(super) fn before(bytes: &[u8], marks: impl Fn(u64) -> u64) -> usize {
    let first = |eight: [u8; 8]| marks(u64::from_le_bytes(eight)).trailing_zeros() as usize / 8;
    let mut at = 0;
    while let Some(eight) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        match first(*eight) {
            8 => at += 8,
            more => return at + more,
        }
    }
    let rest = &bytes[at..];
    let mut eight = [b' '; 8];
    eight[..rest.len()].copy_from_slice(rest);
    at + first(eight).min(rest.len())
}

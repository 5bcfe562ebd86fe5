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
#[inline]
pub(super) fn before(bytes: &[u8], marks: impl Fn(u64) -> u64) -> usize {
    let mut rest = bytes;
    while let Some((eight, after)) = rest.split_first_chunk() {
        let marked = marks(u64::from_le_bytes(*eight));
        if marked != 0 {
            return bytes.len() - rest.len() + marked.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    let padded = rest.iter().rfold(ONES * u64::from(b' '), |word, byte| word << 8 | u64::from(*byte));
    bytes.len() - rest.len() + rest.len().min(marks(padded).trailing_zeros() as usize / 8)
}

//! Replaces the `:authority` of HTTP/2 requests.
//!
//! Most gRPC clients put the path of a Unix socket there, which is no valid authority, and `h2` resets such a stream. The new value is
//! no longer than the old, so the server's HPACK table holds all that the client's does, under the same indices.

use std::convert::Infallible;
use std::io;
use std::ops::Range;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The longest frame that the server accepts.
pub(super) const FRAME_MAX: u16 = 16 * 1024;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The header's name, plain and in Huffman code.
const NAMES: [&[u8]; 2] = [b":authority", b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];
/// An HPACK string of one letter.
const VALUE: [u8; 2] = [1, b'k'];

/// Copies what a client sends, until that ends.
pub(super) async fn replace(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<Infallible> {
    let mut preface = [0_u8; 24];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    loop {
        let mut head = [0_u8; 9];
        client.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, ..] = head;
        let length = u16::from_be_bytes([middle, low]);
        if high != 0 || length > FRAME_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0_u8; usize::from(length)];
        client.read_exact(&mut payload).await?;
        if kind == HEADERS
            && let Some(old) = find_value(&payload, flags)
        {
            payload = [&payload[..old.start], VALUE.as_slice(), &payload[old.end..]].concat();
            head[1..3].copy_from_slice(&u16::try_from(payload.len()).unwrap_or(length).to_be_bytes());
        }
        server.write_all(&head).await?;
        server.write_all(&payload).await?;
    }
}

/// Where a HEADERS frame has a literal authority that is not empty.
fn find_value(payload: &[u8], flags: u8) -> Option<Range<usize>> {
    let is_padded = flags & PADDED != 0;
    let padding = if is_padded { usize::from(*payload.first()?) } else { 0 };
    let at = usize::from(is_padded) + if flags & PRIORITY == 0 { 0 } else { 5 };
    let mut block = Block { bytes: &payload[..payload.len().checked_sub(padding)?], at };
    loop {
        let (index_bits, is_literal) = match *block.bytes.get(block.at)? {
            0x80..=0xff => (7, false),
            0x40..=0x7f => (6, true),
            0x20..=0x3f => (5, false),
            0x00..=0x1f => (4, true),
        };
        let index = block.integer(index_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = if index == 0 { NAMES.contains(&block.string()?) } else { index == 1 };
        let start = block.at;
        let value = block.string()?;
        if is_authority {
            return (!value.is_empty()).then_some(start..block.at);
        }
    }
}

/// Reads the primitives of RFC 7541, section 5.
struct Block<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Block<'a> {
    fn byte(&mut self) -> Option<usize> {
        self.at += 1;
        self.bytes.get(self.at - 1).copied().map(usize::from)
    }

    fn integer(&mut self, prefix_bits: u32) -> Option<usize> {
        let mask = (1_usize << prefix_bits) - 1;
        let mut value = self.byte()? & mask;
        if value < mask {
            return Some(value);
        }
        for shift in [0_u32, 7, 14, 21] {
            let byte = self.byte()?;
            value += (byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let length = self.integer(7)?;
        self.at += length;
        self.bytes.get(self.at - length..self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_is_found_in_each_encoding() {
        assert_eq!(find_value(b"\x83\x44\x01/\x41\x82ab\x86", 0), Some(5..8));
        assert_eq!(find_value(b"\x3f\xe1\x1f\x40\x0a:authority\x02/a", 0), Some(15..18));
        assert_eq!(find_value(b"\x02sssss\x11\x01/\0\0", PADDED | PRIORITY), Some(7..9));
        for without in [b"\x83\xbe".as_slice(), b"\x41\x00", b"\x41\x05ab", b"\x41\xff\xff\xff\xff\xff\xff", b""] {
            assert_eq!(find_value(without, 0), None);
        }
        assert_eq!(find_value(b"\xff", PADDED), None);
    }
}

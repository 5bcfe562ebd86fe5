//! A buffer that is written backwards, so every length prefix is known when it is needed and nothing is moved.

/// A message being written.
pub(super) struct Backward {
    bytes: Vec<u8>,
    start: usize,
}

impl Backward {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Self { bytes: vec![0; capacity], start: capacity }
    }

    /// How much is written.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub(super) fn into_bytes(mut self) -> Vec<u8> {
        self.bytes.drain(..self.start);
        self.bytes
    }

    /// Makes room for so many bytes before all others.
    fn grow(&mut self, length: usize) {
        let more = self.bytes.len().max(length);
        let mut larger = vec![0; more + self.bytes.len()];
        larger[more + self.start..].copy_from_slice(&self.bytes[self.start..]);
        self.bytes = larger;
        self.start += more;
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        if self.start < bytes.len() {
            self.grow(bytes.len());
        }
        let start = self.start - bytes.len();
        self.bytes[start..self.start].copy_from_slice(bytes);
        self.start = start;
    }

    fn varint(&mut self, value: u64) {
        let (mut digits, mut length, mut rest) = ([0; 10], 0, value);
        while length == 0 || rest > 0 {
            digits[length] = u8::try_from(rest & 0x7f).unwrap_or(0) | 0x80;
            rest >>= 7;
            length += 1;
        }
        digits[length - 1] &= 0x7f;
        self.put(&digits[..length]);
    }

    /// Writes what a field begins with: its tag, its type, and its value or length.
    fn head(&mut self, tag: u32, wire_type: u8, number: u64) {
        let key = u64::from(tag) << 3 | u64::from(wire_type);
        if let (Ok(short_key @ ..0x80), Ok(short @ ..0x80)) = (u8::try_from(key), u8::try_from(number)) {
            return self.put(&[short_key, short]);
        }
        self.varint(number);
        self.varint(key);
    }

    /// A varint field; negative numbers take ten bytes, as Go writes them.
    pub(super) fn int(&mut self, tag: u32, value: i64) {
        self.head(tag, 0, value.cast_unsigned());
    }

    pub(super) fn float(&mut self, tag: u32, value: f64) {
        self.put(&value.to_le_bytes());
        self.varint(u64::from(tag) << 3 | 1);
    }

    pub(super) fn bytes(&mut self, tag: u32, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.put(bytes);
        }
        self.head(tag, 2, bytes.len() as u64);
    }

    /// Makes a field of all that was written since the length was `end`.
    pub(super) fn nest(&mut self, tag: u32, end: usize) {
        self.head(tag, 2, (self.len() - end) as u64);
    }
}

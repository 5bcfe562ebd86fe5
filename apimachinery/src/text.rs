//! Plain text: decodes the files that users write, and fits text for messages and tables.

use std::io::{self, Read};

/// Why the bytes of a file are not text.
#[derive(Debug, thiserror::Error)]
#[error("it is neither UTF-8, nor UTF-16 with a byte order mark: save the file as UTF-8")]
pub struct EncodingError {
    /// The first line that is affected, counted from 1.
    pub line: usize,
}

/// The text of a file, without its byte order mark. That mark decides the encoding, and a file without one is UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);

    // UTF-16 without a mark can be valid UTF-8 that is full of NULs, and a parser may take the first of them for the end.
    let first_fault = text.find(|it: char| it == '\0' || (is_malformed && it == char::REPLACEMENT_CHARACTER));
    match first_fault {
        Some(offset) => Err(EncodingError { line: 1 + text[..offset].matches('\n').count() }),
        None => Ok(text.into_owned()),
    }
}

/// Reads and [decodes](decode) a file that the caller has opened. The caller adds the file's name to an error.
pub fn read(file: impl Read, mebibytes_max: u64) -> io::Result<String> {
    let bytes_max = mebibytes_max << 20;
    let mut bytes = Vec::new();
    if file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {mebibytes_max} MiB")));
    }

    decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("line {}: {error}", error.line)))
}

/// The start of a text that is too long to be shown, cut at a character.
pub fn clip(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

/// Text with its control characters escaped, so that it can neither steer a terminal nor begin a line.
pub fn printable(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() }).collect()
}

/// How the cells of a table are lined up.
#[derive(Clone, Copy, Debug)]
pub struct Columns {
    /// What stands between two columns.
    pub gap: &'static str,
    /// A longer cell does not widen its column any further.
    pub width_max: u16,
    /// Whether all columns but the first are aligned to the right, as suits numbers.
    pub is_numeric: bool,
}

impl Columns {
    /// As kubectl prints them.
    pub const PLAIN: Self = Self { gap: "   ", width_max: u16::MAX, is_numeric: false };

    /// One line for each row, with the cells padded to the widest of their column.
    pub fn align(self, rows: &[Vec<String>]) -> Vec<String> {
        let width = |column: usize| {
            let widest = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
            widest.unwrap_or(0).min(usize::from(self.width_max))
        };
        let count = rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..count).map(width).collect();

        let pad = |(column, cell): (usize, &String)| {
            let width = widths[column];
            if self.is_numeric && column > 0 { format!("{cell:>width$}") } else { format!("{cell:<width$}") }
        };
        let line = |row: &Vec<String>| {
            let cells: Vec<String> = row.iter().enumerate().map(pad).collect();
            cells.join(self.gap).trim_end().to_owned()
        };
        rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: b\r\nc: grüße \u{fffd}\r\n";

    #[test]
    fn the_byte_order_mark_decides_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        let files: [Vec<u8>; 4] = [
            TEXT.into(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for file in files {
            assert_eq!(read(file.as_slice(), 1).unwrap(), TEXT);
        }
    }

    #[test]
    fn no_other_encoding_is_guessed() {
        let files: [(Vec<u8>, usize); 4] = [
            (b"a: b\nc: gr\xfc\xdfe\n".to_vec(), 2),
            ("a: b\n".encode_utf16().flat_map(u16::to_le_bytes).collect(), 1),
            ("a: b\n".encode_utf16().flat_map(u16::to_be_bytes).collect(), 1),
            (b"\xff\xfea\0\n\0b".to_vec(), 2),
        ];
        for (file, line) in files {
            let error = read(file.as_slice(), 1).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line}: ")), "{error}");
            assert!(error.ends_with("save the file as UTF-8"), "{error}");
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read(io::repeat(b'a'), 1).unwrap_err().to_string(), "it is larger than 1 MiB");
    }

    #[test]
    fn columns_line_up_and_lines_end_without_blanks() {
        let rows = [vec!["A".to_owned(), "LONG".to_owned()], vec!["äää".to_owned(), "x".to_owned()]];
        assert_eq!(Columns::PLAIN.align(&rows), ["A     LONG", "äää   x"]);
        assert_eq!(Columns { is_numeric: true, ..Columns::PLAIN }.align(&rows), ["A     LONG", "äää      x"]);
        assert_eq!(Columns { gap: " ", width_max: 2, is_numeric: false }.align(&rows), ["A  LONG", "äää x"]);
    }
}

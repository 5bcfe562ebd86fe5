//! Percent-encoding of path segments and query values (RFC 3986).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Everything but the unreserved characters.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes one path segment or query value. Letters, digits and `-._~` stay as they are.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).collect()
}

/// Percent-decodes. Returns `None` if an escape is malformed or the result is not UTF-8.
pub fn decode(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next()?);
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2).filter(|(digits, _)| !digits.starts_with('+'))?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreserved_characters_stay() {
        for (text, encoded) in [
            ("spec.nodeName=a,b!=ü", "spec.nodeName%3Da%2Cb%21%3D%C3%BC"),
            ("a/b?c#d %+&", "a%2Fb%3Fc%23d%20%25%2B%26"),
            ("Az09-._~", "Az09-._~"),
        ] {
            assert_eq!(encode(text), encoded);
            assert_eq!(decode(encoded).as_deref(), Some(text));
        }
    }

    #[test]
    fn malformed_escapes_and_invalid_text_are_refused() {
        for text in ["%zz", "%+5", "%ff", "5%"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}

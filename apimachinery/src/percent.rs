//! Percent-encoding of path segments and query values (RFC 3986).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Everything but the unreserved characters.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes one path segment or query value. Letters, digits and `-._~` stay as they are.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).collect()
}

/// Percent-decodes. A `%` without two hexadecimal digits stays, and what is not valid UTF-8 afterwards is replaced.
pub fn decode(text: &str) -> String {
    if text.contains('%') { percent_decode_str(text).decode_utf8_lossy().into_owned() } else { text.to_owned() }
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
            assert_eq!(decode(encoded), text);
        }
    }

    #[test]
    fn malformed_escapes_stay_and_invalid_text_is_replaced() {
        assert_eq!(decode("%zz %+5 %2f %ff 5%"), "%zz %+5 / \u{fffd} 5%");
    }
}

//! Splits the source into tokens, and decodes string literals.

use crate::source::Problems;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// An operator, a bracket or a keyword.
    Symbol,
    Ident,
    /// An identifier in backticks, which Kubernetes does not enable.
    QuotedIdent,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    End,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'s> {
    pub(super) class: Class,
    pub(super) text: &'s str,
    pub(super) offset: usize,
}

/// The class and length of a token, or the length of the valid prefix of something that is no token.
type Scan = Result<(Class, usize), usize>;

/// All tokens, ending with [`Class::End`]. Text that is no token is reported and skipped.
pub(super) fn tokens<'s>(source: &'s str, problems: &mut Problems) -> Vec<Token<'s>> {
    let (mut tokens, mut rest) = (Vec::new(), source);
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '\x0c']);
        let offset = source.len() - rest.len();
        if rest.is_empty() {
            tokens.push(Token { class: Class::End, text: "<EOF>", offset });
            return tokens;
        }
        let length = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else {
            match scan(rest.as_bytes()) {
                Ok((class, length)) => {
                    tokens.push(Token { class, text: &rest[..length], offset });
                    length
                }
                Err(valid) => {
                    let length = rest.ceil_char_boundary(valid + 1);
                    problems.add(offset, format!("Syntax error: token recognition error at: '{}'", &rest[..length]));
                    length
                }
            }
        };
        rest = &rest[length..];
    }
}

fn span(text: &[u8], belongs: fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| belongs(byte)).count()
}

fn scan(text: &[u8]) -> Scan {
    match text {
        [b'=' | b'!' | b'<' | b'>', b'=', ..] | [b'&', b'&', ..] | [b'|', b'|', ..] => Ok((Class::Symbol, 2)),
        [b'=' | b'&' | b'|', ..] => Err(1),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => Ok(number(text)),
        [b'"' | b'\'', ..] => quoted(text, false).map(|length| (Class::String, length)),
        [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => Ok(prefixed_string(text).unwrap_or_else(|| word(text))),
        [b'`', name @ ..] => match span(name, |byte| byte.is_ascii_alphanumeric() || b"_.-/ ".contains(byte)) {
            length @ 1.. if name.get(length) == Some(&b'`') => Ok((Class::QuotedIdent, length + 2)),
            length => Err(length + 1),
        },
        [first, ..] if b"<>[]{}().,-!?:+*/%".contains(first) => Ok((Class::Symbol, 1)),
        _ => Err(0),
    }
}

fn word(text: &[u8]) -> (Class, usize) {
    let length = span(text, |byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let is_keyword = matches!(&text[..length], b"true" | b"false" | b"null" | b"in");
    (if is_keyword { Class::Symbol } else { Class::Ident }, length)
}

fn number(text: &[u8]) -> (Class, usize) {
    let integer = |length: usize| match text.get(length) {
        Some(b'u' | b'U') => (Class::Uint, length + 1),
        _ => (Class::Int, length),
    };
    if let [b'0', b'x', digits @ ..] = text
        && let length @ 1.. = span(digits, u8::is_ascii_hexdigit)
    {
        return integer(length + 2);
    }
    let whole = span(text, u8::is_ascii_digit);
    let mut length = whole;
    if let [b'.', b'0'..=b'9', ..] = text[length..] {
        length += 1 + span(&text[length + 1..], u8::is_ascii_digit);
    }
    let marker = match text[length..] {
        [b'e' | b'E', b'0'..=b'9', ..] => 1,
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => 2,
        _ => 0,
    };
    if marker > 0 {
        length += marker + span(&text[length + marker..], u8::is_ascii_digit);
    }
    if length == whole { integer(whole) } else { (Class::Double, length) }
}

/// Scans `r"..."`, `b"..."` or `br"..."`.
fn prefixed_string(text: &[u8]) -> Option<(Class, usize)> {
    let (class, prefix, raw) = match text {
        [b'r' | b'R', b'"' | b'\'', ..] => (Class::String, 1, true),
        [b'b' | b'B', b'"' | b'\'', ..] => (Class::Bytes, 1, false),
        [b'b' | b'B', b'r' | b'R', b'"' | b'\'', ..] => (Class::Bytes, 2, true),
        _ => return None,
    };
    Some((class, prefix + quoted(&text[prefix..], raw).ok()?))
}

/// The length of a quoted string, quotes included.
fn quoted(text: &[u8], raw: bool) -> Result<usize, usize> {
    let quote = if text.starts_with(&[text[0]; 3]) { &text[..3] } else { &text[..1] };
    let mut at = quote.len();
    while !text[at..].starts_with(quote) {
        at += match text.get(at) {
            None => return Err(at),
            Some(b'\n' | b'\r') if quote.len() == 1 => return Err(at),
            Some(b'\\') if !raw => escape_length(&text[at..]).map_err(|valid| at + valid)?,
            Some(_) => 1,
        };
    }
    Ok(at + quote.len())
}

fn escape_length(text: &[u8]) -> Result<usize, usize> {
    let (digits, is_digit): (usize, fn(&u8) -> bool) = match text.get(1) {
        Some(b'x' | b'X') => (2, u8::is_ascii_hexdigit),
        Some(b'u') => (4, u8::is_ascii_hexdigit),
        Some(b'U') => (8, u8::is_ascii_hexdigit),
        Some(b'0'..=b'3') => (2, |byte| (b'0'..=b'7').contains(byte)),
        Some(letter) if b"abfnrtv\"'\\?`".contains(letter) => return Ok(2),
        _ => return Err(1),
    };
    let found = span(&text[2..text.len().min(2 + digits)], is_digit);
    if found == digits { Ok(2 + digits) } else { Err(2 + found) }
}

/// The content of a [`Class::String`] or [`Class::Bytes`] token.
pub(super) fn unquote(token: Token<'_>) -> Result<Vec<u8>, &'static str> {
    let is_bytes = token.class == Class::Bytes;
    let text = &token.text[usize::from(is_bytes)..];
    let (raw, text) = text.strip_prefix(['r', 'R']).map_or((false, text), |rest| (true, rest));
    let quote = if text.starts_with("'''") || text.starts_with("\"\"\"") { 3 } else { 1 };
    let body = text[quote..text.len() - quote].replace("\r\n", "\n").replace('\r', "\n");
    if raw {
        return Ok(body.into_bytes());
    }
    let (mut content, mut rest) = (Vec::with_capacity(body.len()), body.as_str());
    while let Some(start) = rest.find('\\') {
        content.extend_from_slice(&rest.as_bytes()[..start]);
        let length = escape_length(&rest.as_bytes()[start..]).map_err(|_| "unable to unescape string")?;
        let escape = &rest[start + 1..start + length];
        let code = escaped_code(escape);
        match (is_bytes, u8::try_from(code)) {
            (true, Ok(byte)) if !escape.starts_with(['u', 'U']) => content.push(byte),
            (true, _) => return Err("unable to unescape string"),
            (false, _) => {
                let char = char::from_u32(code).ok_or("invalid unicode code point")?;
                content.extend_from_slice(char.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        rest = &rest[start + length..];
    }
    content.extend_from_slice(rest.as_bytes());
    Ok(content)
}

/// The number that a valid escape, without its backslash, stands for.
fn escaped_code(escape: &str) -> u32 {
    match escape.as_bytes()[0] {
        b'x' | b'X' | b'u' | b'U' => u32::from_str_radix(&escape[1..], 16).unwrap_or(u32::MAX),
        b'0'..=b'3' => u32::from_str_radix(escape, 8).unwrap_or(u32::MAX),
        b'a' => 7,
        b'b' => 8,
        b't' => 9,
        b'n' => 10,
        b'v' => 11,
        b'f' => 12,
        b'r' => 13,
        itself => itself.into(),
    }
}

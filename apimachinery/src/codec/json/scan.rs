//! The JSON lexer: strings, numbers, literals and skipping of values.

use std::borrow::Cow;

use super::{Error, words};

/// Nesting allowed in one document; upstream's limit, which no real object comes near.
const DEPTH_MAX: usize = 10_000;

/// A cursor over JSON text.
pub struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Scanner<'a> {
    /// A cursor at the start of the text.
    pub fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// The offset of the cursor in bytes.
    pub fn position(&self) -> usize {
        self.at
    }

    #[inline]
    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    /// The next byte that is no white space, not consumed.
    #[inline]
    pub fn peek(&mut self) -> Result<u8, Error> {
        while let Some(byte) = self.byte() {
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Ok(byte);
            }
            self.at += 1;
        }
        Err(Error::Truncated)
    }

    /// Consumes the byte that [`Self::peek`] returned.
    pub fn advance(&mut self) {
        self.at += 1;
    }

    /// The text from the cursor on.
    pub fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Passes over so many bytes, which the caller knows to be a whole value.
    pub fn advance_by(&mut self, length: usize) {
        self.at += length;
    }

    /// The error for the character at the cursor.
    #[cold]
    pub fn unexpected(&self, context: &str) -> Error {
        match self.text.get(self.at..).and_then(|rest| rest.chars().next()) {
            None => Error::Truncated,
            Some('\'') => Error::Syntax { found: "'\\''".into(), context: context.into() },
            Some('"') => Error::Syntax { found: "'\"'".into(), context: context.into() },
            Some(found) => Error::Syntax { found: format!("'{}'", found.escape_debug()), context: context.into() },
        }
    }

    /// Demands that nothing but white space follows.
    pub fn end(&mut self) -> Result<(), Error> {
        match self.peek() {
            Err(_) => Ok(()),
            Ok(_) => Err(self.unexpected("after top-level value")),
        }
    }

    /// Steps into an object or list: true if an element follows, false at once after `close`.
    #[inline]
    pub fn open(&mut self, close: u8) -> Result<bool, Error> {
        self.advance();
        if self.peek()? == close {
            self.advance();
            return Ok(false);
        }
        Ok(true)
    }

    /// After an element: true if another follows.
    #[inline]
    pub fn more(&mut self, close: u8) -> Result<bool, Error> {
        match self.peek()? {
            b',' => {
                self.advance();
                Ok(true)
            }
            byte if byte == close => {
                self.advance();
                Ok(false)
            }
            _ if close == b'}' => Err(self.unexpected("after object key:value pair")),
            _ => Err(self.unexpected("after array element")),
        }
    }

    /// An object key and its colon.
    pub fn key(&mut self) -> Result<Cow<'a, str>, Error> {
        if self.peek()? != b'"' {
            return Err(self.unexpected("looking for beginning of object key string"));
        }
        let key = self.string()?;
        if self.peek()? != b':' {
            return Err(self.unexpected("after object key"));
        }
        self.advance();
        Ok(key)
    }

    /// A string; the cursor stands on its quote.
    pub fn string(&mut self) -> Result<Cow<'a, str>, Error> {
        let start = self.at + 1;
        self.at = start;
        self.pass_plain();
        if self.byte() == Some(b'"') {
            self.at += 1;
            return Ok(Cow::Borrowed(&self.text[start..self.at - 1]));
        }
        let mut text = String::with_capacity(self.at - start + 16);
        text.push_str(&self.text[start..self.at]);
        loop {
            match self.byte().ok_or(Error::Truncated)? {
                b'"' => {
                    self.at += 1;
                    return Ok(Cow::Owned(text));
                }
                b'\\' => {
                    self.at += 1;
                    self.escape(&mut text)?;
                }
                0..=0x1f => return Err(self.unexpected("in string literal")),
                _ => {
                    let start = self.at;
                    self.pass_plain();
                    text.push_str(&self.text[start..self.at]);
                }
            }
        }
    }

    /// Moves on to what ends a run of plain characters in a string, or to the end of the text.
    #[inline(always)]
    fn pass_plain(&mut self) {
        let rest = self.text.as_bytes().get(self.at..).unwrap_or_default();
        self.at += plain(rest);
    }

    fn escape(&mut self, text: &mut String) -> Result<(), Error> {
        let char = match self.byte().ok_or(Error::Truncated)? {
            b'"' => '"',
            b'\\' => '\\',
            b'/' => '/',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                self.at += 1;
                let char = self.unicode()?;
                text.push(char);
                return Ok(());
            }
            _ => return Err(self.unexpected("in string escape code")),
        };
        self.at += 1;
        text.push(char);
        Ok(())
    }

    /// The character of `\uXXXX`, possibly of a surrogate pair; a lone surrogate becomes U+FFFD as in Go.
    fn unicode(&mut self) -> Result<char, Error> {
        let first = self.hex4()?;
        if (0xd800..0xdc00).contains(&first) && self.text[self.at..].starts_with("\\u") {
            let back = self.at;
            self.at += 2;
            let second = self.hex4()?;
            if (0xdc00..0xe000).contains(&second) {
                let code = 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
                return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            self.at = back;
        }
        Ok(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn hex4(&mut self) -> Result<u32, Error> {
        let mut code = 0;
        for _ in 0..4 {
            let byte = self.byte().ok_or(Error::Truncated)?;
            let Some(digit) = char::from(byte).to_digit(16) else {
                return Err(self.unexpected("in \\u hexadecimal character escape"));
            };
            code = code << 4 | digit;
            self.at += 1;
        }
        Ok(code)
    }

    /// A number; the cursor stands on its first character.
    pub fn number(&mut self) -> Result<&'a str, Error> {
        let start = self.at;
        if self.byte() == Some(b'-') {
            self.at += 1;
        }
        match self.byte() {
            Some(b'0') => self.at += 1,
            Some(b'1'..=b'9') => self.digits(),
            _ => return Err(self.unexpected("in numeric literal")),
        }
        if self.byte() == Some(b'.') {
            self.at += 1;
            self.some_digits("after decimal point in numeric literal")?;
        }
        if matches!(self.byte(), Some(b'e' | b'E')) {
            self.at += 1;
            if matches!(self.byte(), Some(b'+' | b'-')) {
                self.at += 1;
            }
            self.some_digits("in exponent of numeric literal")?;
        }
        Ok(&self.text[start..self.at])
    }

    fn digits(&mut self) {
        while self.byte().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
    }

    fn some_digits(&mut self, context: &str) -> Result<(), Error> {
        let start = self.at;
        self.digits();
        if self.at == start { Err(self.unexpected(context)) } else { Ok(()) }
    }

    /// `true`, `false` or `null`; the cursor stands on its first character.
    pub fn literal(&mut self, word: &'static str) -> Result<(), Error> {
        for expected in word.bytes() {
            if self.byte() != Some(expected) {
                let context = format!("in literal {word} (expecting '{}')", char::from(expected));
                return Err(self.unexpected(&context));
            }
            self.at += 1;
        }
        Ok(())
    }

    /// Skips a value of any kind and returns its text. Nesting costs no stack.
    pub fn skip(&mut self) -> Result<&'a str, Error> {
        self.skip_within(DEPTH_MAX)
    }

    /// The same, with another limit on nesting. Each level takes one byte of memory.
    pub(super) fn skip_within(&mut self, depth_max: usize) -> Result<&'a str, Error> {
        self.peek()?;
        let start = self.at;
        let mut open: Vec<u8> = vec![];
        loop {
            match self.peek()? {
                b'{' => {
                    open.push(b'}');
                    if self.open(b'}')? {
                        self.skip_key()?;
                        continue;
                    }
                    open.pop();
                }
                b'[' => {
                    open.push(b']');
                    if self.open(b']')? {
                        continue;
                    }
                    open.pop();
                }
                _ => self.skip_scalar()?,
            }
            if open.len() > depth_max {
                return Err(Error::TooDeep);
            }
            while let Some(close) = open.last().copied() {
                if self.more(close)? {
                    if close == b'}' {
                        self.skip_key()?;
                    }
                    break;
                }
                open.pop();
            }
            if open.is_empty() {
                return Ok(&self.text[start..self.at]);
            }
        }
    }

    /// Skips a value.
    pub fn pass(&mut self) -> Result<(), Error> {
        self.skip().map(|_| ())
    }

    /// Skips a string without making its text, but not without checking its escapes.
    #[inline(always)]
    fn skip_string(&mut self) -> Result<(), Error> {
        let bytes = self.text.as_bytes();
        self.at += 1;
        loop {
            self.pass_plain();
            match (bytes.get(self.at), bytes.get(self.at + 1)) {
                (Some(b'"'), _) => {
                    self.at += 1;
                    return Ok(());
                }
                (Some(b'\\'), Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't')) => self.at += 2,
                (Some(b'\\'), Some(b'u')) => {
                    self.at += 2;
                    self.hex4()?;
                }
                (Some(b'\\'), _) => {
                    self.at += 1;
                    return Err(self.unexpected("in string escape code"));
                }
                _ => return Err(self.unexpected("in string literal")),
            }
        }
    }

    /// Skips an object key and its colon.
    fn skip_key(&mut self) -> Result<(), Error> {
        if self.peek()? != b'"' {
            return Err(self.unexpected("looking for beginning of object key string"));
        }
        self.skip_string()?;
        if self.peek()? != b':' {
            return Err(self.unexpected("after object key"));
        }
        self.advance();
        Ok(())
    }

    fn skip_scalar(&mut self) -> Result<(), Error> {
        match self.peek()? {
            b'"' => self.skip_string(),
            b't' => self.literal("true"),
            b'f' => self.literal("false"),
            b'n' => self.literal("null"),
            b'-' | b'0'..=b'9' => self.number().map(drop),
            _ => Err(self.unexpected("looking for beginning of value")),
        }
    }
}

/// How many characters at the start are plain: no quote, backslash or control character.
#[inline(always)]
fn plain(bytes: &[u8]) -> usize {
    words::before(bytes, |word| words::control(word) | words::equal(word, b'"') | words::equal(word, b'\\'))
}

/// JSON text without white space and with HTML characters escaped, as Go writes raw values.
pub fn compact(text: &str) -> Box<str> {
    let special = |byte: u8| matches!(byte, b' ' | b'\n' | b'\r' | b'\t' | b'<' | b'>' | b'&');
    // Without an early exit, the compiler compares many bytes at once.
    if !text.bytes().fold(false, |found, byte| found | special(byte)) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    let (mut quoted, mut escaped) = (false, false);
    for char in text.chars() {
        match char {
            '<' => out.push_str("\\u003c"),
            '>' => out.push_str("\\u003e"),
            '&' => out.push_str("\\u0026"),
            ' ' | '\n' | '\r' | '\t' if !quoted => {}
            _ => out.push(char),
        }
        if char == '"' && !escaped {
            quoted = !quoted;
        }
        escaped = quoted && char == '\\' && !escaped;
    }
    out.into()
}

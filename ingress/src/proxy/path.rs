//! Request paths. The proxy matches one normal form, and checks how else a backend could read the path that it gets.

use std::borrow::Cow;

/// Decodes unreserved characters, merges slashes, and resolves `.` and `..`. `None` if the path is malformed or
/// leaves the root.
pub(super) fn normalize(path: &str) -> Option<Cow<'_, str>> {
    if !path.starts_with('/') {
        return None;
    }
    let is_normal = |pair: &[u8]| pair[1].is_ascii_graphic() && !matches!(pair, [_, b'%'] | [b'/', b'/' | b'.']);
    if path.as_bytes().windows(2).all(is_normal) {
        return Some(Cow::Borrowed(path));
    }
    let path = recode(path, is_unreserved)?;
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop()?;
            }
            _ => segments.push(segment),
        }
    }
    if matches!(path.rsplit('/').next(), Some("" | "." | "..")) {
        segments.push("");
    }
    Some(Cow::Owned(format!("/{}", segments.join("/"))))
}

/// A path of the table, encoded as [`normalize`] encodes that of a request.
pub(super) fn literal(path: &str) -> String {
    recode(path, is_unreserved).unwrap_or_else(|| path.to_owned())
}

/// The path as a backend reads it that normalizes nothing. `None` if it has a `..` segment: backends that merge slashes
/// or decode dots at another step resolve that to other paths.
pub(super) fn strict(path: &str) -> Option<String> {
    let climbs = recode(path, is_unreserved)?.split('/').any(|segment| segment == "..");
    recode(path, |_| false).filter(|_| !climbs)
}

/// What is left of the normal form for a backend whose URL parser reads `//a/b` as the host `a` and the path `/b`.
pub(super) fn after_host<'a>(sent: &str, normal: &'a str) -> Option<&'a str> {
    sent.starts_with("//").then(|| normal.match_indices('/').nth(1).map_or("/", |(slash, _)| &normal[slash..]))
}

/// The path as a lenient backend reads it: all punctuation decoded, `\` as `/`, and without `;parameters`.
pub(super) fn lenient(path: &str) -> Cow<'_, str> {
    if !path.bytes().any(|byte| matches!(byte, b'%' | b'\\' | b';')) {
        return Cow::Borrowed(path);
    }
    let decoded = recode(path, |byte| byte.is_ascii_graphic() && byte != b'%').unwrap_or_else(|| path.to_owned());
    let mut result = String::with_capacity(decoded.len());
    for segment in decoded.split(['/', '\\']) {
        if !result.ends_with('/') {
            result.push('/');
        }
        result.push_str(segment.split(';').next().unwrap_or_default());
    }
    Cow::Owned(result)
}

/// What lenient backends may make of a path with the normal form `normal`; nothing for a plain one.
pub(super) fn lenient_readings(sent: &str, normal: &str) -> Vec<String> {
    let Cow::Owned(decoded_first) = lenient(normal) else { return Vec::new() };
    let mut readings = vec![decoded_first];
    // Servlet containers drop parameters before they decode, so an escaped slash in one goes with it.
    if normal.contains(';') {
        let segments = normal.split('/').filter_map(|segment| segment.split(';').next());
        let kept: String = segments.filter(|it| !it.is_empty()).flat_map(|segment| ["/", segment]).collect();
        readings.push(lenient(if kept.is_empty() { "/" } else { &kept }).into_owned());
    }
    // A WHATWG URL parser takes `\` for a slash also where it looks for a host.
    if sent.contains('\\') && sent.get(1..).is_some_and(|rest| rest.starts_with(['/', '\\'])) {
        readings.extend(after_host("//", &readings[0]).map(str::to_owned));
    }
    readings
}

pub(super) fn has_dot_segment(path: &str) -> bool {
    path.split('/').any(|segment| matches!(segment, "." | ".."))
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// Decodes the escapes that `decodes` accepts, and writes the others and all unprintable bytes as upper-case escapes.
fn recode(path: &str, decodes: fn(u8) -> bool) -> Option<String> {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let (mut bytes, mut result) = (path.bytes(), String::with_capacity(path.len()));
    while let Some(first) = bytes.next() {
        let (byte, is_plain) = if first == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            let byte = u8::try_from(digit()? * 16 + digit()?).ok()?;
            (byte, decodes(byte))
        } else {
            (first, first.is_ascii_graphic())
        };
        if byte == 0 {
            return None;
        } else if is_plain {
            result.push(char::from(byte));
        } else {
            result.extend([b'%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]].map(char::from));
        }
    }
    Some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_paths_have_one_form() {
        for (path, expected) in [
            ("/", "/"),
            ("/a/b/", "/a/b/"),
            ("//a///b", "/a/b"),
            ("/a/./b/../c", "/a/c"),
            ("/a/%2e%2E/b", "/b"),
            ("/a/..", "/"),
            ("/a/b/.", "/a/b/"),
            ("/.well-known/..a", "/.well-known/..a"),
            ("/%61%2f%252e%20", "/a%2F%252e%20"),
            ("/café", "/caf%C3%A9"),
        ] {
            assert_eq!(normalize(path).unwrap(), expected);
            assert_eq!(normalize(expected).unwrap(), expected);
        }
    }

    #[test]
    fn malformed_paths_have_none() {
        for path in ["*", "", "/..", "/a/../..", "/%2e%2e/a", "/%", "/%2", "/%zz", "/%+1", "/a%00", "/a\0"] {
            assert_eq!(normalize(path), None, "{path}");
        }
    }

    #[test]
    fn a_lenient_backend_sees_more_separators() {
        assert_eq!(lenient("/a%2F%2Fb;x=1\\%40c/"), "/a/b/@c/");
        for path in ["/a/..%2Fb", "/a/..;/b", "/a/..\\b", "/a%5C..%5Cb"] {
            assert!(has_dot_segment(&lenient(path)), "{path}");
        }
    }
}

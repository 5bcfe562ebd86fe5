//! Parses IP addresses and ranges, with the errors of Go's `net/netip`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use apimachinery::cidr::Cidr;
use apimachinery::validation::quoted;

/// An address without a zone that is not an IPv4 address in IPv6 form.
pub(super) fn address(text: &str) -> Result<IpAddr, String> {
    let shown = || quoted(text);
    let (address, has_zone) = zoned(text)
        .map_err(|why| format!("IP Address {} parse error during conversion from string: {why}", shown()))?;
    if has_zone {
        return Err(format!("IP address {} with zone value is not allowed", shown()));
    }
    unmapped(address, text)
}

/// A range, which may have host bits set.
pub(super) fn range(text: &str) -> Result<Cidr, String> {
    let fail = |why: &str| {
        format!("network address parse error during conversion from string: netip.ParsePrefix({}): {why}", quoted(text))
    };
    let (address, bits) = text.rsplit_once('/').ok_or_else(|| fail("no '/'"))?;
    let (address, has_zone) = zoned(address).map_err(|why| fail(&why))?;
    if has_zone {
        return Err(fail("IPv6 zones cannot be present in a prefix"));
    }
    let is_plain = bits.len() == 1 || !bits.starts_with(['+', '-', '0']);
    let length = bits.parse::<i64>().ok().filter(|_| is_plain);
    let length = length.ok_or_else(|| fail(&format!("bad bits after slash: {}", quoted(bits))))?;
    let range = u8::try_from(length).ok().and_then(|length| Cidr::new(address, length));
    let range = range.ok_or_else(|| fail("prefix length out of range"))?;
    unmapped(address, text).map(|_| range)
}

/// Any address, with or without a zone.
pub(crate) fn any_address(text: &str) -> Result<IpAddr, String> {
    zoned(text).map(|(address, _)| address)
}

fn unmapped(address: IpAddr, text: &str) -> Result<IpAddr, String> {
    match address.to_canonical() == address {
        true => Ok(address),
        false => Err(format!("IPv4-mapped IPv6 address {} is not allowed", quoted(text))),
    }
}

/// The address, and whether it has a zone.
fn zoned(text: &str) -> Result<(IpAddr, bool), String> {
    let parsed = match text.bytes().find(|byte| b".:%".contains(byte)) {
        Some(b'.') => text.parse::<Ipv4Addr>().map(|address| (address.into(), false)).map_err(|_| ipv4_problem(text)),
        Some(b':') => match text.split_once('%') {
            Some((_, "")) => Err("zone must be a non-empty string".into()),
            split => {
                let address = split.map_or(text, |(address, _)| address);
                let parsed = address.parse::<Ipv6Addr>().map_err(|_| ipv6_problem(address));
                parsed.map(|address| (address.into(), split.is_some()))
            }
        },
        Some(_) => Err("missing IPv6 address".into()),
        None => Err("unable to parse IP".into()),
    };
    parsed.map_err(|why| format!("ParseAddr({}): {why}", quoted(text)))
}

fn at(problem: &str, rest: &str) -> String {
    if rest.is_empty() { problem.to_owned() } else { format!("{problem} (at {})", quoted(rest)) }
}

/// The first thing that is wrong with a malformed IPv4 address.
fn ipv4_problem(text: &str) -> String {
    let (mut value, mut digits, mut dots) = (0, 0, 0);
    for (offset, character) in text.char_indices() {
        let rest = &text[offset..];
        match character.to_digit(10) {
            Some(_) if digits == 1 && value == 0 => return "IPv4 field has octet with leading zero".into(),
            Some(digit) if value * 10 + digit > 255 => return "IPv4 field has value >255".into(),
            Some(digit) => (value, digits) = (value * 10 + digit, digits + 1),
            None if character != '.' => return at("unexpected character", rest),
            None if digits == 0 || rest == "." => return at("IPv4 field must have at least one digit", rest),
            None if dots == 3 => return "IPv4 address too long".into(),
            None => (value, digits, dots) = (0, 0, dots + 1),
        }
    }
    "IPv4 address too short".into()
}

/// The first thing that is wrong with a malformed IPv6 address.
fn ipv6_problem(text: &str) -> String {
    let mut rest = text.trim_prefix("::");
    let (mut has_gap, mut groups) = (rest.len() < text.len(), 0);
    while groups < 8 && !rest.is_empty() {
        let digits = rest.bytes().take_while(u8::is_ascii_hexdigit).count();
        let after = &rest[digits..];
        match digits {
            0 => return at("each colon-separated field must have at least one digit", rest),
            5.. => return at("each group must have 4 or less digits", rest),
            _ if !after.starts_with('.') => groups += 1,
            _ if !has_gap && groups != 6 => {
                return at("embedded IPv4 address must replace the final 2 fields of the address", rest);
            }
            _ if groups > 6 => {
                return at("too many hex fields to fit an embedded IPv4 at the end of the address", rest);
            }
            _ if rest.parse::<Ipv4Addr>().is_err() => return ipv4_problem(rest),
            _ => return "the :: must expand to at least one field of zeros".into(),
        }
        rest = match after.strip_prefix(':') {
            _ if after.is_empty() => "",
            None => return at("unexpected character, want colon", after),
            Some("") => return at("colon must be followed by more characters", after),
            Some(next) if has_gap && next.starts_with(':') => return at("multiple :: in address", next),
            Some(next) => {
                has_gap |= next.starts_with(':');
                next.trim_prefix(':')
            }
        };
    }
    match (rest, groups) {
        ("", 8) => "the :: must expand to at least one field of zeros".into(),
        ("", _) => "address string too short".into(),
        _ => at("trailing garbage after address", rest),
    }
}

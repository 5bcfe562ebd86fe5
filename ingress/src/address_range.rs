//! Reads the addresses and ranges that users give in annotations and in the proxy's flags.

use std::net::IpAddr;

use ipnet::IpNet;

/// A range, or an address as the range that holds only it.
///
/// The numbers of a range may have leading zeros, and are decimal. Releases up to 0.4.0 accepted that, whereas `ipnet` does not.
pub fn parse(text: &str) -> Option<IpNet> {
    if !text.contains('/') {
        return text.parse::<IpAddr>().ok().map(IpNet::from);
    }
    let plain: String = text.split_inclusive(['.', '/']).map(without_leading_zeros).collect();
    plain.parse().ok()
}

fn without_leading_zeros(mut number: &str) -> &str {
    while let [b'0', b'0'..=b'9', ..] = number.as_bytes() {
        number = &number[1..];
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_with_leading_zeros_are_decimal() {
        for (text, range) in [
            ("192.168.010.000/24", "192.168.10.0/24"),
            ("10.0.0.0/08", "10.0.0.0/8"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("2001:0db8::/32", "2001:db8::/32"),
            ("192.0.2.100", "192.0.2.100/32"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), range);
        }
        for text in ["", "/", "192.168.010.1", "10.0.0.0/33", "10.0.0.256/32", "0x10.0.0.0/8"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}

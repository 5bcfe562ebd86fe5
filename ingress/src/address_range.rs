//! Reads the addresses and ranges that users give in annotations and in the proxy's flags.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

/// A range, or an address as the range that holds only it.
///
/// The numbers of a range may have leading zeros, and are decimal. Releases up to 0.4.0 accepted that, whereas `ipnet` does not.
pub fn parse(text: &str) -> Option<IpNet> {
    let range = if text.contains('/') {
        let plain: String = text.split_inclusive(['.', '/']).map(without_leading_zeros).collect();
        plain.parse().ok()?
    } else {
        IpNet::from(text.parse::<IpAddr>().ok()?)
    };
    Some(unmapped(range).unwrap_or(range))
}

/// The IPv4 range that a range within `::ffff:0:0/96` stands for. The proxy knows such clients by their IPv4 addresses.
fn unmapped(range: IpNet) -> Option<IpNet> {
    let IpNet::V6(range) = range else { return None };
    let address = range.addr().to_ipv4_mapped()?;
    Ipv4Net::new(address, range.prefix_len().checked_sub(96)?).ok().map(IpNet::from)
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
    fn leading_zeros_are_decimal_and_mapped_addresses_are_ipv4() {
        for (text, range) in [
            ("192.168.010.000/24", "192.168.10.0/24"),
            ("10.0.0.0/08", "10.0.0.0/8"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("2001:0db8::/32", "2001:db8::/32"),
            ("::ffff:192.0.2.0/120", "192.0.2.0/24"),
            ("::ffff:192.0.2.1", "192.0.2.1/32"),
            ("192.0.2.100", "192.0.2.100/32"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), range);
        }
        for text in ["", "/", "192.168.010.1", "10.0.0.0/33", "10.0.0.256/32", "0x10.0.0.0/8"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}

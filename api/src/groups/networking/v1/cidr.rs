//! CIDR parsing and validation.

use apimachinery::{
    cidr::Cidr,
    names,
    validation::{Errors, Path},
};

/// Reads a range, and reports one that is malformed or ambiguous.
pub(super) fn check(text: &str, path: &Path<'_>, errors: &mut Errors) -> Option<Cidr> {
    errors.check(path, text, names::cidr);
    Cidr::parse(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_and_compared() {
        for bad in
            ["", "10.0.0.0", "10.0.0.0/", "10.0.0.0/33", "10.0.0.0/08", "10.0.0/8", "::/129", "a/8", "10.0.0.0/+8"]
        {
            assert!(Cidr::parse(bad).is_none(), "{bad}");
        }
        let cidr = |text| Cidr::parse(text).unwrap();
        assert_eq!(cidr("10.1.2.3/8").network().to_string(), "10.0.0.0/8");
        assert_eq!(cidr("2001:0db8::1/32").network().to_string(), "2001:db8::/32");
        for (outer, inner, want) in [
            ("10.0.0.0/8", "10.1.0.0/16", true),
            ("10.0.0.0/8", "10.0.0.0/8", false),
            ("10.0.0.0/8", "11.0.0.0/16", false),
            ("0.0.0.0/0", "10.0.0.0/8", true),
            ("::/0", "10.0.0.0/8", false),
        ] {
            assert_eq!(cidr(outer).strictly_contains(cidr(inner)), want, "{outer} {inner}");
        }
    }
}

//! Kubernetes' libraries for IP addresses and CIDR ranges.

use std::net::IpAddr;

use apimachinery::cidr::Cidr;

use crate::cost::{self, TRAVERSAL, only, scaled};
use crate::{Context, Error, Library, Opaque, Type, Value, traversal_cost};

pub(super) mod parse;

const IP_NAME: &str = "net.IP";
const CIDR_NAME: &str = "net.CIDR";
const IP: Type = Type::Opaque(IP_NAME);
const CIDR: Type = Type::Opaque(CIDR_NAME);

impl Opaque for IpAddr {
    fn type_name(&self) -> &'static str {
        IP_NAME
    }

    fn size(&self) -> u64 {
        if self.is_ipv4() { 4 } else { 16 }
    }
}

impl Opaque for Cidr {
    fn type_name(&self) -> &'static str {
        CIDR_NAME
    }

    fn size(&self) -> u64 {
        self.prefix().div_ceil(8).into()
    }
}

pub(super) fn declare(library: &mut Library) {
    library.type_name(IP_NAME);
    library.type_name(CIDR_NAME);
    declare_addresses(library);
    declare_ranges(library);
}

fn declare_addresses(library: &mut Library) {
    cost::parses(library.global("ip", &[Type::String], IP, |cx, a| cx.opaque(address(a[0])?)));
    cost::parses(library.global("isIP", &[Type::String], Type::Bool, |_, a| Ok(Value::Bool(address(a[0]).is_ok()))));
    library
        .global("ip.isCanonical", &[Type::String], Type::Bool, |_, a| {
            Ok(Value::Bool(address(a[0])?.to_string() == a[0].as_str()?))
        })
        .cost(cost::read_twice)
        .estimate(|o| only(scaled(o[0].size, 2.0 * TRAVERSAL)));
    library.global("string", &[IP], Type::String, |cx, a| cx.string(&address(a[0])?.to_string()));
    library.member("family", &[IP], Type::Int, |_, a| Ok(Value::Int(if address(a[0])?.is_ipv4() { 4 } else { 6 })));
    library.member("isUnspecified", &[IP], Type::Bool, |_, a| Ok(Value::Bool(address(a[0])?.is_unspecified())));
    library.member("isLoopback", &[IP], Type::Bool, |_, a| Ok(Value::Bool(address(a[0])?.is_loopback())));
    library.member("isLinkLocalUnicast", &[IP], Type::Bool, |_, a| Ok(Value::Bool(is_link_local(address(a[0])?))));
    library.member("isLinkLocalMulticast", &[IP], Type::Bool, |_, a| {
        Ok(Value::Bool(match address(a[0])? {
            IpAddr::V4(address) => address.octets().starts_with(&[224, 0, 0]),
            IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
        }))
    });
    library.member("isGlobalUnicast", &[IP], Type::Bool, |_, a| {
        let ip = address(a[0])?;
        let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_link_local(ip);
        Ok(Value::Bool(!is_special && ip != IpAddr::from([255; 4])))
    });
}

fn declare_ranges(library: &mut Library) {
    cost::parses(library.global("cidr", &[Type::String], CIDR, |cx, a| cx.opaque(range(a[0])?)));
    cost::parses(library.global("isCIDR", &[Type::String], Type::Bool, |_, a| Ok(Value::Bool(range(a[0]).is_ok()))));
    library.global("string", &[CIDR], Type::String, |cx, a| cx.string(&range(a[0])?.to_string()));
    library.member("ip", &[CIDR], IP, |cx, a| cx.opaque(range(a[0])?.address()));
    library.member("masked", &[CIDR], CIDR, |cx, a| cx.opaque(range(a[0])?.network()));
    library.member("prefixLength", &[CIDR], Type::Int, |_, a| Ok(Value::Int(range(a[0])?.prefix().into())));
    // The estimates are those of two addresses of 16 bytes.
    let contains_ip = library.member("containsIP", &[CIDR, IP], Type::Bool, contains_address);
    contains_ip.cost(cost::read_twice).estimate(|_| only(4));
    library
        .member("containsIP", &[CIDR, Type::String], Type::Bool, contains_address)
        .cost(|cx, a| cost::read_twice(cx, a) + traversal_cost(a[1].size()))
        .estimate(|o| only(4 + scaled(o[1].size, TRAVERSAL)));
    library
        .member("containsCIDR", &[CIDR, CIDR], Type::Bool, contains_range)
        .cost(|cx, a| cost::read_twice(cx, a) + cost::read_once(cx, a) + 1)
        .estimate(|_| only(7));
    library
        .member("containsCIDR", &[CIDR, Type::String], Type::Bool, contains_range)
        .cost(|cx, a| cost::read_twice(cx, a) + cost::read_once(cx, a) + 1 + traversal_cost(a[1].size()))
        .estimate(|o| only(7 + scaled(o[1].size, TRAVERSAL)));
}

/// An address, or a string that is one.
fn address(value: Value<'_>) -> Result<IpAddr, Error> {
    match value {
        Value::String(text) => parse::address(text).map_err(Error::new),
        other => other.as_opaque().copied(),
    }
}

/// A range, or a string that is one.
fn range(value: Value<'_>) -> Result<Cidr, Error> {
    let failed = |why| Error::new(format!("network address parse error during conversion from string: {why}"));
    match value {
        Value::String(text) => parse::range(text).map_err(failed),
        other => other.as_opaque().copied(),
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn contains_address<'a>(_: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    // Kubernetes reports a malformed address in this way.
    let address = address(arguments[1]).map_err(|_| Error::no_such_overload())?;
    Ok(Value::Bool(range(arguments[0])?.contains(address)))
}

fn contains_range<'a>(_: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (outer, inner) = (range(arguments[0])?, range(arguments[1])?);
    Ok(Value::Bool(outer.prefix() <= inner.prefix() && outer.contains(inner.address())))
}

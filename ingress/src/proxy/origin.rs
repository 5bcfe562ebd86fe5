//! Where a request comes from: the connection's peer, or the client that a trusted front proxy names.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use http::{HeaderValue, StatusCode, header::HOST, request::Parts};
use ipnet::IpNet;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::{
    exchange::Refusal,
    headers::{self, X_FORWARDED_FOR, X_FORWARDED_PROTO},
};

const V2_SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
const V1_BYTES_MAX: usize = 107;
/// The addresses, and the extensions that are skipped.
const V2_BYTES_MAX: usize = 4096;
const BAD_CLIENT: Refusal = Refusal(StatusCode::BAD_REQUEST, "X-Forwarded-For does not hold the client's address");

/// The client, and how it connected.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) address: IpAddr,
    pub(super) address_text: HeaderValue,
    pub(super) port: u16,
    pub(super) port_text: HeaderValue,
    pub(super) is_tls: bool,
}

pub(super) fn is_in(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}

impl Origin {
    pub(super) fn new(address: IpAddr, port: u16, is_tls: bool) -> Self {
        let address = address.to_canonical();
        let address_text = HeaderValue::try_from(address.to_string()).unwrap_or(HeaderValue::from_static("unknown"));
        Self { address, address_text, port, port_text: port.into(), is_tls }
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// The origin of a request on this connection. Each proxy appends its peer to `X-Forwarded-For`, so the client is
    /// the last address that is not trusted, and whatever is in front of that is the client's own text.
    pub(super) fn of_request(&self, request: &Parts, trusted: &[IpNet]) -> Result<Self, Refusal> {
        if !is_in(trusted, self.address) {
            return Ok(self.clone());
        }
        let items = |name| headers::items(&request.headers, name);
        let mut address = self.address;
        for item in items(X_FORWARDED_FOR).rev().filter(|item| !item.is_empty()) {
            let text = str::from_utf8(item).unwrap_or_default();
            let parsed = text.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip()));
            address = parsed.map_err(|_| BAD_CLIENT)?.to_canonical();
            if !is_in(trusted, address) {
                break;
            }
        }
        let (is_tls, default_port) = match items(X_FORWARDED_PROTO).next().map(<[u8]>::to_ascii_lowercase).as_deref() {
            Some(b"https" | b"wss") => (true, 443),
            Some(b"http" | b"ws") => (false, 80),
            _ => return Ok(Self::new(address, self.port, self.is_tls)),
        };
        // Not `X-Forwarded-Port`, which many CDNs pass on from the client without making it a part of their cache's key.
        let in_host = || request.headers.get(HOST)?.to_str().ok()?.rsplit_once(':')?.1.parse().ok();
        Ok(Self::new(address, request.uri.port_u16().or_else(in_host).unwrap_or(default_port), is_tls))
    }
}

/// Reads a header of the PROXY protocol, version 1 or 2, and no byte more. Returns the client's address and the port
/// that it connected to, or `None` if the connection is the sender's own.
pub(super) async fn read_proxy_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<(IpAddr, u16)>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "no valid header of the PROXY protocol");
    let mut start = [0; V2_SIGNATURE.len()];
    stream.read_exact(&mut start).await?;
    if start == V2_SIGNATURE {
        let mut fixed = [0; 4];
        stream.read_exact(&mut fixed).await?;
        let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
        if length > V2_BYTES_MAX {
            return Err(invalid());
        }
        let mut rest = vec![0; length];
        stream.read_exact(&mut rest).await?;
        // The version with the command, and the family with the transport.
        return match (fixed[0], fixed[1]) {
            (0x20, _) | (0x21, 0) => Ok(None),
            (0x21, 0x11) => binary_addresses::<4>(&rest).map(Some).ok_or_else(invalid),
            (0x21, 0x21) => binary_addresses::<16>(&rest).map(Some).ok_or_else(invalid),
            _ => Err(invalid()),
        };
    }
    let mut line = start.to_vec();
    while line.starts_with(b"PROXY ") && !line.ends_with(b"\n") && line.len() < V1_BYTES_MAX {
        line.push(stream.read_u8().await?);
    }
    let line = str::from_utf8(&line).ok().and_then(|line| line.strip_suffix("\r\n")).ok_or_else(invalid)?;
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", "TCP4" | "TCP6", client, _, _, port] => {
            client.parse().ok().zip(port.parse().ok()).map(Some).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// From two addresses and two ports, the source's before the destination's.
fn binary_addresses<const BYTES: usize>(bytes: &[u8]) -> Option<(IpAddr, u16)>
where
    IpAddr: From<[u8; BYTES]>,
{
    let (client, port) = (bytes.first_chunk::<BYTES>()?, bytes.get(2 * BYTES + 2..)?.first_chunk()?);
    Some((IpAddr::from(*client), u16::from_be_bytes(*port)))
}

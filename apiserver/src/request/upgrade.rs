//! The headers by which a client asks for a WebSocket or another protocol.

use http::{HeaderMap, header};

use super::negotiation::header_lines;

/// Whether the client asks for another protocol on its connection.
pub(crate) fn is_upgrade(headers: &HeaderMap) -> bool {
    let lines = header_lines(headers, header::CONNECTION);
    let mut words = lines.flat_map(|line| line.split(',')).map(str::trim);
    headers.contains_key(header::UPGRADE) && words.any(|word| word.eq_ignore_ascii_case("upgrade"))
}

/// Whether the client asks for a WebSocket.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    let named = headers.get(header::UPGRADE).is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"websocket"));
    named && is_upgrade(headers)
}

/// The protocols that the client offers, the one it likes best first.
pub(crate) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lines = header_lines(headers, header::SEC_WEBSOCKET_PROTOCOL);
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|name| !name.is_empty())
}

//! Extracts a bearer token from the WebSocket subprotocol list, the only place where browsers can send one.

use api::status::Status;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, HeaderValue, header};

use crate::{
    error::{Error, Result},
    request::upgrade,
};

/// What stands before the token, which is in base64.
const PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// Takes the token out, so that nobody further on gets to see it.
pub(super) fn take_token(headers: &mut HeaderMap) -> Result<Option<String>> {
    if !upgrade::is_websocket(headers) {
        return Ok(None);
    }
    let offered = upgrade::protocols(headers).map(str::to_owned);
    let (tokens, others): (Vec<String>, Vec<String>) = offered.partition(|name| name.starts_with(PREFIX));
    if tokens.is_empty() {
        return Ok(None);
    }
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let refused = || Error::from(Status::unauthorized());
    // A browser hangs up when none of its protocols is chosen, and the one with the token cannot be.
    if tokens.len() > 1 || others.is_empty() {
        return Err(refused());
    }
    let others = HeaderValue::from_str(&others.join(", ")).map_err(|_| refused())?;
    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others);
    let token = URL_SAFE_NO_PAD.decode(&tokens[0][PREFIX.len()..]).map_err(|_| refused())?;
    String::from_utf8(token).map(Some).map_err(|_| refused())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_taken_out_of_the_protocols() {
        let token = format!("{PREFIX}YWJj");
        for (offered, expected, left) in [
            (format!("{token}, base64.binary.k8s.io, b"), Ok(Some("abc")), "base64.binary.k8s.io, b"),
            ("v5.channel.k8s.io".to_owned(), Ok(None), "v5.channel.k8s.io"),
            (token.clone(), Err(401), ""),
            (format!("{token}, {token}, b"), Err(401), ""),
            (format!("{PREFIX}?, b"), Err(401), "b"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_str(&offered).unwrap());
            assert_eq!(take_token(&mut headers).unwrap(), None, "no WebSocket is asked for");
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(header::CONNECTION, HeaderValue::from_static("keep-alive, Upgrade"));
            let taken = take_token(&mut headers).map_err(|error| error.0.http_code());
            assert_eq!(taken.as_ref().map(Option::as_deref), expected.as_ref().copied(), "{offered}");
            assert_eq!(upgrade::protocols(&headers).collect::<Vec<_>>().join(", "), left, "{offered}");
        }
    }
}

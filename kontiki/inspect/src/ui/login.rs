//! One-time codes, and the secret that a page gets for one.

use std::{net::SocketAddr, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, header};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

use super::sockets;
use crate::any_kind::Failure;

/// Precedes the secret in a WebSocket subprotocol, the only header that a page can set there.
const PROTOCOL_PREFIX: &str = "kontiki.secret.";
const BROWSER_CODE_LIFETIME: Duration = Duration::from_secs(120);

/// How a code reached its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    /// On the terminal.
    Printed,
    /// On a browser's command line, which other users can read. So it is valid only briefly, and for the browser's user.
    Browser { user: u32, until: Instant },
}

pub(super) struct Login {
    secret: String,
    /// The unused codes.
    codes: Mutex<Vec<(String, Code)>>,
}

fn random() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>())
}

/// The time that this takes tells nothing about either.
fn is_equal(one: &str, other: &str) -> bool {
    digest(&SHA256, one.as_bytes()).as_ref() == digest(&SHA256, other.as_bytes()).as_ref()
}

fn refusal(what: &str) -> Failure {
    Failure::new(401, "NoSession", format!("{what}: open the newest link in the terminal where `kontiki ui` runs"))
}

impl Login {
    pub(super) fn new() -> Self {
        Self { secret: random(), codes: Mutex::default() }
    }

    pub(super) fn secret(&self) -> &str {
        &self.secret
    }

    pub(super) fn printed_code(&self) -> String {
        self.issue(Code::Printed)
    }

    pub(super) fn browser_code(&self, user: u32) -> String {
        self.issue(Code::Browser { user, until: Instant::now() + BROWSER_CODE_LIFETIME })
    }

    fn issue(&self, kind: Code) -> String {
        let code = random();
        self.codes.lock().push((code.clone(), kind));
        code
    }

    /// Uses a code up. `caller` is the user at the other end of the connection, if the kernel tells.
    pub(super) fn redeem(&self, code: &str, caller: impl Fn() -> Option<u32>) -> Result<Code, Failure> {
        let is_valid = |kind: Code| match kind {
            Code::Printed => true,
            Code::Browser { user, until } => Instant::now() < until && caller().is_none_or(|it| it == user || it == 0),
        };
        let mut codes = self.codes.lock();
        let found = codes.iter().position(|(issued, kind)| is_equal(issued, code) && is_valid(*kind));
        found.map(|at| codes.swap_remove(at).1).ok_or_else(|| refusal("this link has been used or has expired"))
    }

    /// Refuses a request without the secret.
    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let bearer = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let shown = bearer.or_else(|| sockets::protocols(headers).find_map(|name| name.strip_prefix(PROTOCOL_PREFIX)));
        match shown.is_some_and(|shown| is_equal(shown, &self.secret)) {
            true => Ok(()),
            false => Err(refusal("this page is not logged in")),
        }
    }
}

/// The user who owns the client's end of a connection to our port.
pub(super) fn socket_owner(peer: SocketAddr, port: u16) -> Option<u32> {
    let SocketAddr::V4(peer) = peer else { return None };
    // The kernel prints an address as a number in the machine's byte order. An IPv6 socket has it at the end.
    let end = |address: [u8; 4], port: u16| format!("{:08X}:{port:04X}", u32::from_ne_bytes(address));
    let (local, remote) = (end(peer.ip().octets(), peer.port()), end([127, 0, 0, 1], port));
    let owner = |line: &str| match *line.split_whitespace().collect::<Vec<_>>() {
        [_, from, to, _, _, _, _, user, ..] if from.ends_with(&local) && to.ends_with(&remote) => user.parse().ok(),
        _ => None,
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|file| std::fs::read_to_string(file).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).find_map(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_works_once_and_a_browsers_only_for_its_user() {
        let login = Login::new();
        let (printed, browser) = (login.printed_code(), login.browser_code(1000));
        let expired = login.issue(Code::Browser { user: 1000, until: Instant::now() });
        let works = |code: &str, user| login.redeem(code, || Some(user)).is_ok();
        assert!(!works("", 1000) && !works(login.secret(), 1000) && !works(&expired, 1000));
        assert!(works(&printed, 1001) && !works(&printed, 1001));
        assert!(!works(&browser, 1001) && works(&browser, 1000) && !works(&browser, 1000));
    }

    #[test]
    fn the_secret_is_a_bearer_token_or_a_subprotocol() {
        let login = Login::new();
        let passes = |name, value: String| login.check(&HeaderMap::from_iter([(name, value.parse().unwrap())])).is_ok();
        assert!(passes(header::AUTHORIZATION, format!("Bearer {}", login.secret())));
        assert!(passes(header::SEC_WEBSOCKET_PROTOCOL, format!("a, {PROTOCOL_PREFIX}{}", login.secret())));
        assert!(!passes(header::AUTHORIZATION, format!("Bearer {}", login.printed_code())));
        assert!(!passes(header::COOKIE, login.secret().to_owned()));
    }

    #[test]
    fn the_kernel_tells_who_connects() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(address).unwrap();
        let owner = socket_owner(client.local_addr().unwrap(), address.port());
        assert_eq!(owner, Some(nix::unistd::Uid::effective().as_raw()));
    }
}

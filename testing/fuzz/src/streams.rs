//! What the agent reads from streams: HTTP/2 frames of plugins, and SPDY and WebSocket frames of `kubectl exec`.

#[path = "../../../node-agent/src/base/grpc/authority.rs"]
mod authority;
#[rustfmt::skip]
#[path = "../../../node-agent/src/server/streaming/spdy/frame.rs"]
mod spdy;
#[path = "../../../node-agent/src/server/streaming/spdy/headers.rs"]
mod spdy_headers;
#[path = "../../../node-agent/src/server/streaming/websocket/frame.rs"]
mod websocket;

use crate::input::{Parser, ready};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;

pub(crate) const HPACK: Parser = Parser {
    check: replaces_one_value_at_most,
    seeds: || {
        let frame = |kind: u8, flags: u8, payload: &[u8]| {
            [&payload.len().to_be_bytes()[5..], &[kind, flags, 0, 0, 0, 1], payload].concat()
        };
        vec![
            [frame(4, 0, b""), frame(HEADERS, 4, b"\x83\x44\x01/\x41\x82ab\x86"), frame(0, 1, b"\x41\x02ab")].concat(),
            frame(HEADERS, 4, b"\x3f\xe1\x1f\x40\x0a:authority\x04/a/b"),
            frame(HEADERS, 0x2c, b"\x02sssss\x11\x03/ab\0\0"),
        ]
    },
};

pub(crate) const SPDY: Parser = Parser {
    check: spdy_frame_comes_back,
    seeds: || {
        let block = spdy_headers::Encoder::new().and_then(|mut encoder| encoder.encode(&[("streamtype", "stdin")]));
        let frames = [spdy::syn_reply(1, &block.expect("a block")), spdy::data(1, true, b"abc"), spdy::ping(1)];
        frames.iter().map(|frame| frame.to_vec()).collect()
    },
};

pub(crate) const WEBSOCKET: Parser = Parser {
    check: websocket_frame_is_unmasked_in_any_pieces,
    seeds: || vec![b"\x82\x83maskabc".to_vec(), b"\x01\xfe\0\x03maskabc".to_vec(), b"\x89\x80mask".to_vec()],
};

/// The complete frames at the start, each without its length.
fn http2_frames(mut rest: &[u8]) -> Vec<&[u8]> {
    let mut frames = Vec::new();
    while let [0, high, low, after @ ..] = rest
        && let length @ ..=authority::FRAME_MAX = u16::from_be_bytes([*high, *low])
        && let Some((frame, next)) = after.split_at_checked(6 + usize::from(length))
    {
        frames.push(frame);
        rest = next;
    }
    frames
}

fn replaces_one_value_at_most(input: &[u8]) -> Option<()> {
    let rewritten = |frames: &[u8]| {
        let mut output = Vec::new();
        drop(ready(authority::replace([PREFACE, frames].concat().as_slice(), &mut output)));
        output.strip_prefix(PREFACE).expect("the preface stays").to_vec()
    };
    let output = rewritten(input);
    let (sent, passed) = (http2_frames(input), http2_frames(&output));
    assert_eq!(sent.len(), passed.len());
    for (old, new) in sent.iter().zip(passed).filter(|(old, new)| *old != new) {
        assert!(old[0] == HEADERS && new.len() <= old.len());
        let is_value =
            |at: usize| new[at..].starts_with(b"\x01k") && old.starts_with(&new[..at]) && old.ends_with(&new[at + 2..]);
        assert!((6..new.len()).any(is_value), "more than one value has changed");
    }
    assert_eq!(rewritten(&output), output);
    (output.len() < input.len() && !output.is_empty()).then_some(())
}

fn spdy_frame_comes_back(input: &[u8]) -> Option<()> {
    let (head, rest) = input.split_first_chunk()?;
    match spdy::header(*head).ok()? {
        spdy::Header::Data { stream, fin, length } => {
            let written = spdy::data(stream, fin, rest.get(..length)?);
            assert_eq!(spdy::header(*written.first_chunk()?), spdy::header(*head));
        }
        spdy::Header::Control { kind, flags, length } => {
            assert!(length <= spdy::CONTROL_MAX);
            if let spdy::Control::SynStream { block, .. } | spdy::Control::Headers { block } =
                spdy::control(kind, flags, rest.get(..length)?).ok()?
            {
                let headers = spdy_headers::Decoder::default().decode(block).ok()?;
                let pairs = Vec::from_iter(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                let block = spdy_headers::Encoder::new().and_then(|mut encoder| encoder.encode(&pairs));
                assert_eq!(block.and_then(|block| spdy_headers::Decoder::default().decode(&block)), Ok(headers));
            }
        }
    }
    Some(())
}

fn websocket_frame_is_unmasked_in_any_pieces(input: &[u8]) -> Option<()> {
    let (head, payload) = input.split_at_checked(websocket::header_length(*input.first_chunk()?))?;
    let header = websocket::header(head).ok()?;
    assert!(head.len() <= websocket::HEADER_MAX && head.ends_with(&header.mask));
    assert!(!header.kind.is_control() || header.fin && header.length <= 125);
    let mut unmasked = payload.to_vec();
    let (first, second) = unmasked.split_at_mut(payload.len() / 3);
    websocket::unmask(first, header.mask, 0);
    websocket::unmask(second, header.mask, first.len() as u64);
    assert!(unmasked.iter().enumerate().all(|(at, byte)| *byte == payload[at] ^ header.mask[at % 4]));
    Some(())
}

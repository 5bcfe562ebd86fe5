//! Our own parsers, each with seeds and with the properties that hold for any input.
//!
//! `make fuzz` runs the [`TARGETS`] under libFuzzer, and the gate runs them on fixed mutations of the seeds.
//!
//! The parsers are private, and their crates take long to compile. So their files are included by `#[path]`. The few
//! items that they import from the rest of their crates have stand-ins here, under the same paths.

#![allow(dead_code, unreachable_pub, reason = "the included files have more than their parsers")]

mod accounts;
mod codecs;
mod input;
mod layers;
mod nodes;
mod proxy;
mod streams;
mod texts;
mod tokens;

use accounts::protocol;
use input::Parser;
use nodes as pod_health;
use proxy as route_table;
use tokens as request;

/// Parsers that are fuzzed together. The first byte of an input chooses among them.
pub struct Target {
    /// As in `make fuzz TARGETS=NAME`.
    pub name: &'static str,
    parsers: &'static [Parser],
}

/// All of them. tools/test/fuzz reads their names from this file. `layers` needs root.
pub const TARGETS: [&Target; 7] = [
    &Target { name: "layers", parsers: &[layers::SCRIPTS, layers::STREAMS] },
    &Target { name: "images", parsers: &[layers::ENTRIES, layers::HEADERS, accounts::USERS] },
    &Target { name: "proxy", parsers: &[proxy::PATHS, proxy::HEADERS, proxy::PROTOCOL, proxy::HTPASSWD] },
    &Target {
        name: "nodes",
        parsers: &[nodes::MESSAGES, nodes::FRAMES, streams::HPACK, streams::SPDY, streams::WEBSOCKET],
    },
    &Target { name: "tokens", parsers: &[tokens::SIGNED, tokens::EDITED, tokens::OIDC] },
    &Target { name: "codecs", parsers: &[codecs::JSON, codecs::PROTOBUF, codecs::YAML] },
    &Target {
        name: "texts",
        parsers: &[
            texts::SCALARS,
            texts::SELECTORS,
            texts::JSON_PATHS,
            texts::MANIFESTS,
            texts::TIMES,
            texts::COREFILES,
        ],
    },
];

impl Target {
    /// Whether the parser accepts the input.
    ///
    /// # Panics
    /// If a property does not hold.
    pub fn run(&self, input: &[u8]) -> bool {
        let Some((choice, rest)) = input.split_first() else { return false };
        (self.parsers[usize::from(*choice) % self.parsers.len()].check)(rest).is_some()
    }

    /// Inputs that the parsers accept.
    pub fn seeds(&self) -> Vec<Vec<u8>> {
        let of_parser = |(choice, parser): (u8, &Parser)| {
            (parser.seeds)().into_iter().map(move |seed| [&[choice], seed.as_slice()].concat())
        };
        (0..).zip(self.parsers).flat_map(of_parser).collect()
    }
}

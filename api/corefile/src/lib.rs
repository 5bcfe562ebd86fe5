//! Reads k3s' ConfigMap `coredns-custom`, and decides by it where a query goes. It does no I/O.
//!
//! The API server reads it for the warnings, and each node for its DNS server. All names are in lower case and end with a dot.

mod block;
mod hosts;
mod parse;
mod syntax;

use std::collections::HashMap;

use block::Block;
pub use block::{Answer, Forward, Route};
pub use hosts::{Data, Hosts};

/// The ConfigMap's namespace.
pub const NAMESPACE: &str = "kube-system";
/// Its name.
pub const CONFIG_MAP: &str = "coredns-custom";

/// Stands for the names of all Services, in the default domain.
const API_NAME: &str = "kubernetes.default.svc.cluster.local.";

/// What the ConfigMap says. The default is what holds without one.
#[derive(Debug, Default)]
pub struct Config {
    /// For the names that are in no zone of a server block.
    main: Block,
    servers: Vec<Block>,
    /// Positions in `servers`.
    zones: HashMap<String, usize>,
}

impl Config {
    /// Takes from the ConfigMap's entries what can be honoured, and returns a warning for each other part.
    pub fn parse<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> (Self, Vec<String>) {
        let mut parser = parse::Parser::default();
        entries.for_each(|(key, text)| parser.entry(key, text));
        let (main, servers, mut warnings) = parser.finish();
        let positions = servers.iter().enumerate();
        let zones = positions.flat_map(|(index, block)| block.zones.iter().map(move |zone| (zone.clone(), index)));
        let config = Self { zones: zones.collect(), main, servers };
        let route = config.route(API_NAME, "A");
        if route.answer.is_some() || !route.is_in_cluster {
            let fix = "give a template its zones or `fallthrough`, and a block for that zone the plugin `kubernetes`";
            warnings.push(format!("the names of Services, such as {API_NAME}, do not resolve: {fix}"));
        }
        (config, warnings)
    }

    /// Where a query for `name` goes. `kind` is the type's mnemonic, such as `AAAA`.
    pub fn route(&self, name: &str, kind: &str) -> Route {
        let closest = block::zones_of(name).find_map(|zone| self.zones.get(zone));
        closest.map_or(&self.main, |index| &self.servers[*index]).route(name, kind)
    }
}

#[cfg(test)]
mod tests;

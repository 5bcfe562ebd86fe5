//! Ingress and Gateway API.
//!
//! A controller runs the [`translation`] and publishes the resulting [`route_table`] in Secrets. The [`proxy`] gets it through
//! [`table_watch`]. **The proxy knows only the route table, never an Ingress or a route object.**

pub mod acme;
pub mod address_range;
mod key_pair;
pub mod migration;
mod passwords;
pub mod proxy;
pub mod route_table;
pub mod table_watch;
pub mod translation;

/// The controller of an IngressClass that has a proxy and an address of its own.
pub const SEPARATE_CONTROLLER: &str = "kontiki.io/separate-ingress-controller";
/// The image of the proxy's pods. Each agent makes it from its own executable.
pub const IMAGE: &str = "kontiki.io/kontiki:builtin";
/// A label of the nodes whose agent can make [`IMAGE`]. Its value is the agent's release.
pub const IMAGE_NODE_LABEL: &str = "kontiki.io/builtin-image";

//! Ingress and Gateway API.
//!
//! **The proxy knows only the route [`table`], never an Ingress or a route object.**

pub mod acme;
pub mod feed;
mod passwords;
pub mod proxy;
pub mod table;
pub mod translate;

/// The image of the proxy's pods. Each agent makes it from its own executable.
pub const IMAGE: &str = "kontiki.io/kontiki:builtin";
/// A label of the nodes whose agent can make [`IMAGE`]. Its value is the agent's release.
pub const IMAGE_NODE_LABEL: &str = "kontiki.io/builtin-image";

//! Ingress and Gateway API.
//!
//! **The proxy knows only the route [`table`], never an Ingress or a route object.**

pub mod table;

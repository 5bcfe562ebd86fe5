//! Tests the codecs against two independent implementations: `k8s-openapi` for JSON and `k8s-pb` for protobuf. Both
//! drop unknown fields, so a fully populated object survives a round trip only if every name, tag and type is right.

#![allow(clippy::unwrap_used, reason = "a helper of a test may fail the test")]

mod fill;
mod json;
mod protobuf;
mod tables;

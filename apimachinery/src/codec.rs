//! The wire formats of objects, byte for byte as Kubernetes reads and writes them.

pub mod json;
pub mod protobuf;
pub mod yaml;

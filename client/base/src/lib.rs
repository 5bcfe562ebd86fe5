//! What every client shares, even the API server when it calls a webhook or a node.
//!
//! [`http1`] and [`http2`] begin a connection on a socket that the caller has opened, and [`kubeconfig`] parses text that the caller
//! has read. So this crate knows no address, no file and no cluster, and both `client` and `apiserver` can depend on it.

pub mod http1;
pub mod http2;
pub mod kubeconfig;

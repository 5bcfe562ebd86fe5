//! The `kontiki` binary: the command line, and `kontiki install`.
//!
//! Every other command lives in a crate in a directory beside this one's sources. They return their output, or pass it to a
//! callback, and this crate prints it.

// The crate is linked only if it is named.
use kontiki_allocator as _;

mod cli;
mod install;
mod profile;
#[cfg(test)]
mod released_formats;

pub use cli::main;
pub use client::{Kubeconfig, tls::client_config as client_tls};
pub use kontiki_access::etcd::Access as EtcdAccess;
pub use kontiki_pki::tls::server_config as server_tls;

/// The writer and the linearizability checker of `kontiki chaos`.
pub mod chaos {
    pub use kontiki_chaos::{Acknowledged, History, Place, Writer, linearizability};
}

/// The three CAs of a cluster, and the certificates that they issue.
pub mod pki {
    pub use kontiki_pki::{
        Authorities, Authority, AuthorityPairs, Leaf, Pair, Signed, Validity, authority_ends, member_uri,
        signing_request, successor_uri,
    };
}

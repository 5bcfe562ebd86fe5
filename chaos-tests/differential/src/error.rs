//! Why a run could not be completed. A difference between the servers is no error, but a finding.

use std::{io, path::PathBuf};

/// A failure of the test bed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Generated objects name addresses, to which a server may then connect.
    #[error(
        "this network namespace has more than a loopback interface: run the command through tools/test/isolate-test"
    )]
    NotIsolated,
    /// A server's program could not be executed.
    #[error("cannot start {}: {source}. `tools/bootstrap test` installs etcd and kube-apiserver", program.display())]
    Start {
        /// The path or name of the program.
        program: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A server did not start, or did not create or delete an object, in time.
    #[error("timed out waiting for {subject} on {server}; its log ends with:\n{log}")]
    Timeout {
        /// The server's name.
        server: &'static str,
        /// What was waited for.
        subject: String,
        /// The last lines of its log.
        log: String,
    },
    /// A request that prepares or cleans up a case has failed.
    #[error("{server} responded to {request} with {code}: {body}")]
    Refused {
        /// The server's name.
        server: &'static str,
        /// The method and the path.
        request: String,
        /// The status code, or 0 if there was no response.
        code: u16,
        /// The response's body.
        body: String,
    },
    /// A file could not be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A file does not hold cases.
    #[error("{} holds no cases: {source}. Each line must be a case, as a run prints it", path.display())]
    Cases {
        /// The file's path.
        path: PathBuf,
        /// The parser's error.
        source: serde_json::Error,
    },
    /// A run that sends nothing would pass.
    #[error("there was no request to send: ask for at least one, or name a file that has a case")]
    NoRequests,
    /// A run that plays nothing would pass.
    #[error("there was no history to play: ask for at least one, or name a file that has one")]
    NoHistories,
    /// The webhook that a history needs could not be served.
    #[error("cannot serve a webhook: {0}")]
    Webhook(io::Error),
    /// A client certificate could not be issued.
    #[error("cannot issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A certificate or key could not be used.
    #[error("cannot configure TLS: {0}")]
    Tls(#[from] rustls::Error),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Adds the path to the error of a file operation.
pub(crate) fn in_file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::File { path: path.into(), source }
}

//! The Unix sockets at which commands on this machine reach the agent.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use tokio::net::UnixListener;

/// Replaces the previous agent's socket. Only the agent's user may connect.
pub(crate) fn listen(directory: &Path, name: &str) -> io::Result<UnixListener> {
    let path = directory.join(name);
    linux::files::remove_all(&path)?;
    let directory = File::open(directory)?;
    let listener = UnixListener::bind(short_path(&directory, name))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

pub(crate) fn connect(directory: &Path, name: &str) -> io::Result<UnixStream> {
    let directory = File::open(directory)?;
    UnixStream::connect(short_path(&directory, name))
}

/// A socket's address has at most 107 bytes, which a node's directory may exceed.
fn short_path(directory: &File, name: &str) -> String {
    format!("/proc/self/fd/{}/{name}", directory.as_raw_fd())
}

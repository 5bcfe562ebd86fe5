//! The built-in pod network as the first plugin of a chain, or as Multus' default network.
//!
//! For a chain, the agent connects the pod first, and passes the result on as `prevResult`. Multus refuses a pod that has its link
//! already, and executes its default network. So a script reads the result from a FIFO, and the agent connects the pod when it does.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use linux::files::{create_private_directory, write_atomically};
use parking_lot::Mutex;
use tokio::net::unix::pipe;

use super::config::BUILT_IN;

const SCRIPT: &str = include_str!("kontiki.sh");
/// The script names it too. All agents of a machine share both.
const RESULTS: &str = "/run/kontiki-cni";
/// No event tells that a FIFO has got a reader.
const POLL: Duration = Duration::from_millis(10);

/// Creates the FIFO, and returns a future that ends when the script waits for the result.
pub(super) fn expect_call(id: &str) -> io::Result<impl Future<Output = io::Result<pipe::Sender>>> {
    create_private_directory(RESULTS)?;
    let path = Path::new(RESULTS).join(id);
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU)?;
    Ok(async move {
        loop {
            match pipe::OpenOptions::new().open_sender(&path) {
                Err(error) if error.raw_os_error() == Some(nix::libc::ENXIO) => tokio::time::sleep(POLL).await,
                opened => return std::fs::remove_file(&path).and(opened),
            }
        }
    })
}

/// Removes the FIFO of a call that never came.
pub(super) fn take_back(id: &str) {
    std::fs::remove_file(Path::new(RESULTS).join(id)).ok();
}

pub(super) fn install(bin_dir: &Path) -> Result<(), String> {
    static TURN: Mutex<()> = Mutex::new(());
    let (_turn, path) = (TURN.lock(), bin_dir.join(BUILT_IN));
    if std::fs::read(&path).is_ok_and(|present| present == SCRIPT.as_bytes()) {
        return Ok(());
    }
    let written = std::fs::create_dir_all(bin_dir)
        .and_then(|()| write_atomically(&path, SCRIPT.as_bytes(), 0o700))
        .and_then(|()| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

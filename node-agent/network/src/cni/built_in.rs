//! The built-in pod network as the first plugin of a chain, or as Multus' default network.
//!
//! The agent connects the pod before any plugin runs, so only the result has to be passed on. A chain gets it as `prevResult`. Multus
//! executes its default network, so there is a script for it that prints the result from a file.

use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use apimachinery::view::View as _;
use node_agent_host::files::write_atomically;
use parking_lot::Mutex;
use serde_json::Value;

use super::attachment::Attachment;
use super::config::{BUILT_IN, type_of};
use super::documents::Success;

const SCRIPT: &str = include_str!("kontiki.sh");
/// The script names it too. All agents of a machine share both.
const RESULTS: &str = "/run/kontiki-cni";

/// Returns the `prevResult` of the first plugin that is executed. `result` has no version yet.
pub(super) fn hand_over(attachment: &Attachment, mut result: Value) -> io::Result<Option<Value>> {
    if attachment.network.plugins.first().map(type_of) == Some(BUILT_IN) {
        Success::edit(&mut result).cni_version().set_json(attachment.network.cni_version.as_str());
        return Ok(Some(result));
    }
    attachment.bin_dirs.iter().take(1).try_for_each(|dir| install(dir))?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(RESULTS)?;
    std::fs::write(Path::new(RESULTS).join(&attachment.id), result.to_string())?;
    Ok(None)
}

/// Removes the file of [`hand_over`], if there is one.
pub(super) fn take_back(id: &str) {
    std::fs::remove_file(Path::new(RESULTS).join(id)).ok();
}

fn install(bin_dir: &Path) -> io::Result<()> {
    static TURN: Mutex<()> = Mutex::new(());
    let (_turn, path) = (TURN.lock(), bin_dir.join(BUILT_IN));
    if std::fs::read(&path).is_ok_and(|present| present == SCRIPT.as_bytes()) {
        return Ok(());
    }
    let written = std::fs::create_dir_all(bin_dir)
        .and_then(|()| write_atomically(&path, SCRIPT.as_bytes(), 0o700))
        .and_then(|()| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)));
    written.map_err(|error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display())))
}

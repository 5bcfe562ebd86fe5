//! Finds a file of `kontiki kubeconfig` by its ID, wherever it was copied.
//!
//! A client does not tell its credential plugin which file it read. The key could travel in the plugin's arguments or environment,
//! but `kubectl config view` prints those.

use std::{
    ffi::OsStr,
    fs,
    net::SocketAddr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use kontiki_access::{
    api_access::ApiAccess,
    kubeconfig::{self, Merged},
    proxy_cache,
};

use super::socket_address;

/// A kubeconfig with an ID, as read.
pub(crate) struct Portable {
    id: String,
    /// The files that it is merged from.
    pub(crate) files: Vec<PathBuf>,
    /// Where its proxy listens.
    pub(crate) address: SocketAddr,
    pub(crate) access: ApiAccess,
}

impl Portable {
    /// Looks in the calling process's `--kubeconfig`, in `KUBECONFIG`, in `~/.kube/config`, and where it was found before.
    pub(crate) fn find(id: &str) -> Result<Self> {
        let caller = fs::read(format!("/proc/{}/cmdline", std::os::unix::process::parent_id())).unwrap_or_default();
        let candidates = [
            kubeconfig_flag(&caller).map(|path| vec![path]),
            kubeconfig::from_environment(),
            kubeconfig::in_home().map(|path| vec![path]),
            proxy_cache::last_files(id),
        ];
        for files in candidates.into_iter().flatten() {
            if let Some(found) = Self::read(id, &files)? {
                proxy_cache::remember_files(id, &found.files);
                return Ok(found);
            }
        }
        bail!(
            "cannot find the kubeconfig that ran this command: name its file in KUBECONFIG, or save it as ~/.kube/config"
        )
    }

    /// `None` if the files cannot be read or do not have the ID.
    pub(crate) fn read(id: &str, files: &[PathBuf]) -> Result<Option<Self>> {
        // The caller has emptied a pipe already.
        let files = files.iter().filter(|path| path.is_file());
        let files = files.map(std::path::absolute).collect::<Result<Vec<_>, _>>()?;
        let Ok(merged) = Merged::read(&files) else { return Ok(None) };
        let Some(context) = merged.context_with_id(id) else { return Ok(None) };
        let address = socket_address(merged.server(Some(context))?).ok().filter(|it| it.ip().is_loopback());
        let address = address
            .with_context(|| format!("the server of the context {context:?} must be https://127.0.0.1:<port>"))?;
        Ok(Some(Self { id: id.to_owned(), files, address, access: merged.access(Some(context))? }))
    }

    /// The masters in the file, and those that an earlier proxy discovered.
    pub(crate) async fn masters(&self) -> Result<Vec<SocketAddr>> {
        Ok([self.access.addresses().await?, proxy_cache::discovered_masters(&self.id)].concat())
    }
}

/// The value of the last `--kubeconfig` before `--` in a command line as /proc has it.
fn kubeconfig_flag(command_line: &[u8]) -> Option<PathBuf> {
    let mut words = command_line.split(|byte| *byte == 0).take_while(|word| *word != b"--");
    let mut found = None;
    while let Some(word) = words.next() {
        let value = if word == b"--kubeconfig" { words.next() } else { word.strip_prefix(b"--kubeconfig=") };
        found = value.or(found);
    }
    found.map(|path| Path::new(OsStr::from_bytes(path)).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_callers_flag_is_found_in_both_forms() {
        let flag = |line: &str| kubeconfig_flag(line.replace(' ', "\0").as_bytes());
        assert_eq!(flag("kubectl --kubeconfig a get pods"), Some("a".into()));
        assert_eq!(flag("kubectl --kubeconfig a get --kubeconfig=b"), Some("b".into()));
        assert_eq!(flag("kubectl exec p -- kubectl --kubeconfig a"), None);
    }
}

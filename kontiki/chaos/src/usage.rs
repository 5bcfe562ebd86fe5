//! Checks and errors of how a chaos command is invoked.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use kontiki_access::cluster::Cluster;

/// A mistake on the command line: nothing was done, and the exit code is 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub(crate) String);

impl Usage {
    pub(crate) fn of(error: anyhow::Error) -> Self {
        Self(format!("{error:#}"))
    }
}

/// The cluster of a directory. If the default directory has none, it is the one whose own kubeconfig `KUBECONFIG` names.
pub(crate) fn find(dir: &Path) -> Result<Option<Cluster>> {
    let kubeconfig = PathBuf::from(std::env::var_os("KUBECONFIG").unwrap_or_default());
    match (Cluster::open(dir)?, kubeconfig.parent()) {
        (None, Some(other)) if dir == Path::new(".kontiki") && kubeconfig.ends_with("kubeconfig") => {
            Cluster::open(other)
        }
        (found, _) => Ok(found),
    }
}

/// The cluster of a directory, for somebody who may hurt it.
pub(crate) fn cluster(dir: &Path) -> Result<Cluster> {
    let missing = || {
        format!(
            "there is no cluster in {}: start one with `kontiki up`, or name it with --dir. On an installed cluster, use kill, pause or cut with --via",
            dir.display()
        )
    };
    let cluster = find(dir)?.with_context(missing)?;
    anyhow::ensure!(
        nix::unistd::geteuid().is_root(),
        "kontiki chaos changes processes and networks of hosts, which needs root: run it with `sudo`"
    );

    #[allow(clippy::print_stderr, reason = "the standard output may be a document")]
    if std::io::IsTerminal::is_terminal(&std::io::stderr()) {
        eprintln!(
            "The cluster is {} in {}.",
            kontiki_access::cluster::clusters::name_of(&cluster),
            cluster.dir.display()
        );
    }
    Ok(cluster)
}

/// One word for a shell.
pub(crate) fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@%+".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

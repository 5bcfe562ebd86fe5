//! Removes the logs and termination messages of terminated containers.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use node_agent_host::files::remove_all;

use super::Worker;
use crate::pod::{name, namespace};

impl Worker {
    /// Keeps the files of `attempt` and of the one before it, which `kubectl logs --previous` reads.
    pub(super) async fn remove_old_logs(&self, pod: &Pod, container: &str, attempt: u32) {
        let Some(oldest) = attempt.checked_sub(1).filter(|oldest| *oldest > 0) else { return };
        let directories = [self.log_dir(pod).join(container), self.messages_dir(container)];
        self.remove(move || directories.iter().try_for_each(|directory| remove_before(directory, oldest))).await;
    }

    /// Logs go with the pod's object, so that those of a finished pod can be read.
    pub(super) async fn remove_logs(&self, pod: &Pod) {
        let directory = self.log_dir(pod);
        self.remove(move || remove_all(&directory)).await;
    }

    pub(super) fn log_dir(&self, pod: &Pod) -> PathBuf {
        self.context.config.pod_log_dir(namespace(pod), name(pod), &self.uid)
    }

    pub(super) fn messages_dir(&self, container: &str) -> PathBuf {
        self.context.config.pod_dir(&self.uid).join("messages").join(container)
    }

    async fn remove(&self, work: impl FnOnce() -> std::io::Result<()> + Send + 'static) {
        if let Ok(Err(error)) = tokio::task::spawn_blocking(work).await {
            tracing::warn!(%error, pod = self.uid, "cannot remove logs");
        }
    }
}

/// Removes the files named `<attempt>` or `<attempt>.<anything>` of attempts before `oldest`.
fn remove_before(directory: &Path, oldest: u32) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory).into_iter().flatten() {
        let entry = entry?;
        let attempt = entry.file_name().to_str().and_then(|name| name.split('.').next()?.parse::<u32>().ok());
        if attempt.is_some_and(|attempt| attempt < oldest) {
            remove_all(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_files_go_with_their_attempt() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["1.log", "1.log.20260101-000000", "2", "10.log", "10.log.1", "11.log"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        remove_before(directory.path(), 10).unwrap();
        let mut left: Vec<_> = std::fs::read_dir(directory.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["10.log", "10.log.1", "11.log"]);
    }
}

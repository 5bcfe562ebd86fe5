//! Places and links a pod's logs, and removes the logs and termination messages of terminated containers.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use linux::files::remove_all;

use super::Worker;
use crate::pod::container_logs::layout;
use crate::pod::{name, namespace};

impl Worker {
    /// Runs before a container starts.
    pub(super) async fn place_logs(&self, pod: &Pod) {
        let directory = self.log_dir(pod);
        let var_log = self.context.config.options.var_log.clone();
        self.attempt("move the logs to /var/log/pods", move || layout::place(&directory, var_log.as_deref())).await;
    }

    /// Links the log of each container that the runtime knows.
    pub(super) async fn link_logs(&self, pod: &Pod) {
        let (directory, Some(sandbox)) = (self.log_dir(pod), self.context.runtime.pod(&self.uid)) else { return };
        let link = move || {
            let mut logged = sandbox.containers.iter().filter(|container| container.log_path.exists());
            logged.try_for_each(|it| layout::link(&directory, &sandbox.spec.namespace, &sandbox.spec.name, it))
        };
        self.attempt("link the logs in /var/log/containers", link).await;
    }

    /// An earlier agent may have kept the logs only in its own directory.
    pub(super) async fn adopt_logs(&self, pod: &Pod) {
        if self.context.runtime.pod(&self.uid).is_some() {
            self.place_logs(pod).await;
            self.link_logs(pod).await;
        }
    }

    /// Keeps the files of `attempt` and of the one before it, which `kubectl logs --previous` reads.
    pub(super) async fn remove_old_logs(&self, pod: &Pod, container: &str, attempt: u32) {
        let Some(oldest) = attempt.checked_sub(1).filter(|oldest| *oldest > 0) else { return };
        let (logs, messages, container) = (self.log_dir(pod), self.messages_dir(container), container.to_owned());
        let remove = move || {
            remove_before(&logs.join(&container), oldest)?;
            remove_before(&messages, oldest)?;
            layout::remove_stale_links(&logs, &container)
        };
        self.attempt("remove old logs", remove).await;
    }

    /// Logs go with the pod's object, so that those of a finished pod can be read.
    pub(super) async fn remove_logs(&self, pod: &Pod) {
        let directory = self.log_dir(pod);
        self.attempt("remove the logs", move || layout::remove(&directory)).await;
    }

    pub(super) fn log_dir(&self, pod: &Pod) -> PathBuf {
        self.context.config.pod_log_dir(namespace(pod), name(pod), &self.uid)
    }

    pub(super) fn messages_dir(&self, container: &str) -> PathBuf {
        self.context.config.pod_dir(&self.uid).join("messages").join(container)
    }

    async fn attempt(&self, what: &str, work: impl FnOnce() -> std::io::Result<()> + Send + 'static) {
        if let Ok(Err(error)) = tokio::task::spawn_blocking(work).await {
            tracing::warn!(%error, "cannot {what}");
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

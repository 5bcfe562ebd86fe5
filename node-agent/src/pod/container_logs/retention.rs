//! Keeps container logs bounded: rotates large ones and removes those that no pod owns.
//!
//! A rotated log is `<attempt>.log.<UTC time>`, so the order of the names is the order in which they were written.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::Pod;
use linux::files::remove_all;
use node_agent_runtime::runtime::Runtime;

use super::{layout, rotated_logs};
use crate::base::config::Config;
use crate::base::files::blocking;
use crate::base::options::EvictionOptions;
use crate::pod;
use crate::pod::table::{Entry, PodTable};

const INTERVAL: Duration = Duration::from_secs(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// How much is kept of one run of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    max_size: u64,
    max_files: usize,
}

impl Limits {
    /// The error names the flag to correct.
    pub(crate) fn parse(options: &EvictionOptions) -> Result<Self, String> {
        let size = options.container_log_max_size.trim().parse::<Quantity>().ok().filter(|size| size.sign() > 0);
        let size = size.ok_or("--container-log-max-size must be a quantity greater than 0, such as 10Mi")?;
        if options.container_log_max_files < 2 {
            return Err("--container-log-max-files must be at least 2".to_owned());
        }
        Ok(Self { max_size: size.value().unsigned_abs(), max_files: options.container_log_max_files })
    }
}

/// The limits, and what says which logs are in use.
pub(crate) struct Inputs {
    pub(crate) limits: Limits,
    pub(crate) config: Arc<Config>,
    pub(crate) runtime: Runtime,
    pub(crate) table: PodTable,
}

/// Runs until it is dropped.
pub(crate) async fn run(inputs: Inputs) {
    tokio::join!(rotate(&inputs), sweep(&inputs));
}

/// Checks the logs of running containers every ten seconds.
async fn rotate(inputs: &Inputs) {
    let Limits { max_size, max_files } = inputs.limits;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut due = Vec::from_iter(inputs.runtime.pods().into_iter().flat_map(|sandbox| sandbox.containers));
        due.retain(|container| container.is_running());
        let due = blocking(move || {
            // A missing log was renamed by an agent that died before the container could open a new one.
            due.retain(|container| fs::metadata(&container.log_path).map_or(true, |file| file.len() >= max_size));
            Ok(due)
        });
        for container in due.await.unwrap_or_default() {
            let reopen = inputs.runtime.reopen_log(&container.pod_uid, &container.id);
            let reopen = async { reopen.await.map_err(io::Error::other) };
            if let Err(error) = rotate_one(&container.log_path, max_files, reopen).await {
                tracing::warn!(%error, log = %container.log_path.display(), "cannot rotate a log");
            }
        }
    }
}

/// Renames `log`, has its writer open a new one, and leaves at most `max_files` files, the new one included.
async fn rotate_one(log: &Path, max_files: usize, reopen: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    let rotated = log.with_added_extension(jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S").to_string());
    let (from, to) = (log.to_owned(), rotated.clone());
    blocking(move || {
        if !from.exists() {
            return Ok(());
        }
        // Old files go first, so that rotation also works on a full disk.
        rotated_logs(&from).iter().rev().skip(max_files.saturating_sub(2)).try_for_each(|old| remove_all(old))?;
        fs::rename(from, to)
    })
    .await?;
    let result = reopen.await;
    if result.is_err() && !log.exists() && rotated.exists() {
        fs::rename(rotated, log)?;
    }
    result
}

/// Removes the logs of pods that were deleted while no agent ran.
async fn sweep(inputs: &Inputs) {
    // By then most pods are known, and the API need not be asked.
    tokio::time::sleep(INTERVAL).await;
    loop {
        if let Err(error) = sweep_once(inputs).await {
            tracing::warn!(%error, "cannot remove the logs of deleted pods");
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}

async fn sweep_once(inputs: &Inputs) -> io::Result<()> {
    let root = inputs.config.log_dir.join("pods");
    let mut unknown = blocking(move || pod_directories(&root)).await?;
    unknown.retain(|(uid, _)| inputs.table.by_uid(uid).is_none() && inputs.runtime.pod(uid).is_none());
    if unknown.is_empty() {
        return Ok(());
    }
    // Only the API can tell a deleted pod from one that this agent has not heard of yet.
    let existing =
        pod::api::bound_uids(&inputs.config.client, &inputs.config.node_name).await.map_err(io::Error::other)?;
    unknown.retain(|(uid, _)| !existing.contains(uid.as_str()));
    for (_, directory) in &unknown {
        tracing::info!(directory = %directory.display(), "removing the logs of a pod that is not among this node's any more");
    }
    blocking(move || unknown.iter().try_for_each(|(_, directory)| layout::remove(directory))).await
}

/// The directories named `<namespace>_<name>_<uid>`, with their uids.
fn pod_directories(root: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let of_pod = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        Some((name.splitn(3, '_').nth(2)?.to_owned(), entry.path()))
    };
    Ok(fs::read_dir(root)?.flatten().filter_map(of_pod).collect())
}

/// Under disk pressure the logs of finished pods go before any running pod does.
pub(crate) async fn remove_of_finished_pods(config: &Config, table: &PodTable) {
    let finished = table.all().into_iter().filter(Entry::is_finished).map(|entry| entry.pod);
    let directory = |pod: &Pod| config.pod_log_dir(pod::namespace(pod), pod::name(pod), pod::uid(pod));
    let directories = Vec::from_iter(finished.map(|pod| directory(&pod)).filter(|directory| directory.exists()));
    for directory in &directories {
        tracing::info!(directory = %directory.display(), "the disk is nearly full: removing the logs of a finished pod");
    }
    if let Err(error) = blocking(move || directories.iter().try_for_each(|directory| layout::remove(directory))).await {
        tracing::warn!(%error, "cannot remove the logs of finished pods");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_flag() {
        let defaults = crate::Options::default().protection;
        assert_eq!(Limits::parse(&defaults), Ok(Limits { max_size: 10 << 20, max_files: 5 }));
        for size in ["0", "-1", "large"] {
            let options = EvictionOptions { container_log_max_size: size.to_owned(), ..defaults.clone() };
            assert!(Limits::parse(&options).unwrap_err().starts_with("--container-log-max-size"), "{size}");
        }
        let options = EvictionOptions { container_log_max_files: 1, ..defaults };
        assert!(Limits::parse(&options).unwrap_err().starts_with("--container-log-max-files"));
    }

    #[tokio::test]
    async fn rotation_keeps_the_newest_files_of_this_run() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("1.log");
        for name in ["1.log", "1.log.20200101-000001", "1.log.20200101-000002", "0.log.20200101-000000"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        rotate_one(&log, 3, async { fs::write(&log, "new") }).await.unwrap();
        let kept = Vec::from_iter(rotated_logs(&log).iter().map(|path| fs::read_to_string(path).unwrap()));
        assert_eq!(kept, ["1.log.20200101-000002", "1.log"]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4);
    }

    #[tokio::test]
    async fn a_log_that_cannot_be_reopened_keeps_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("0.log");
        fs::write(&log, "last words").unwrap();
        rotate_one(&log, 5, async { Err(io::Error::other("the container has ended")) }).await.unwrap_err();
        assert_eq!(fs::read_to_string(&log).unwrap(), "last words");
    }

    #[test]
    fn only_directories_of_pods_are_swept() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["shop_web_u1", "lost+found"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        assert_eq!(pod_directories(dir.path()).unwrap(), [("u1".to_owned(), dir.path().join("shop_web_u1"))]);
    }
}

//! Carries out the [tasks](kontiki_api::node_storage) that the controllers give this node, each on a thread of its own.
//!
//! A task writes only in its work directory, whose result gets its name in the pool when it is complete. So one that fails, is
//! withdrawn or dies with the agent leaves no volume.

mod attempt;
mod backup;
mod capture;
mod copy;
mod hooks;
mod pause;
mod repository;
mod restore;
pub(super) mod runner;
mod shared;
mod target;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kontiki_api::local_storage::{Form, is_handle};
use kontiki_api::node_storage::{Outcome, Task};
use linux::{files::remove_all, mount_point};
use tokio::runtime::Handle;

use self::attempt::Attempt;
use self::repository::ResticContext;
pub(super) use self::shared::engines;
use super::plugins::local::pool::{Pool, Volume};
use super::plugins::program::Program;
use super::{AtPath as _, VolumeError, unmet};
use crate::volumes::local_report::Inputs;

const CP: Program = Program { name: "cp", package: "coreutils" };
const SHELL: Program = Program { name: "sh", package: "dash" };

/// One attempt at a task. Its methods block.
struct Work {
    node: Arc<Inputs>,
    pool: Pool,
    attempt: Attempt,
    tokio: Handle,
    /// How long it has paused pods.
    paused: Cell<Duration>,
}

impl Work {
    fn run(&self, task: &Task) -> Result<Outcome, VolumeError> {
        self.attempt.take_turn()?;
        match task {
            Task::Copy(task) => copy::run(self, &task.from, &task.to, task.pause_seconds).map(|()| Outcome::default()),
            Task::Backup(task) => backup::save(self, task),
            Task::Restore(task) => restore::run(self, task, false),
            Task::Rehearse(task) => restore::run(self, task, true),
            Task::Provide(task) => shared::provide(self, &task.directory, task.bytes, task.creates),
            Task::Remove(directory) => shared::remove(self, directory),
        }
    }

    fn check(&self) -> Result<(), VolumeError> {
        self.attempt.check()
    }

    fn restic_context<'a>(&'a self, directory: &'a WorkDirectory) -> ResticContext<'a> {
        let config = &self.node.config;
        ResticContext {
            attempt: &self.attempt,
            client: &config.client,
            state_dir: &config.dir,
            directory: directory.path(),
        }
    }

    fn volume(&self, handle: &str, form: Form) -> Result<Volume, VolumeError> {
        let volume = Volume { pool: self.pool.clone(), handle: handle.to_owned(), form };
        is_handle(handle).then_some(volume).ok_or_else(|| unmet(format!("the volume handle {handle:?} is not valid")))
    }

    /// An empty directory on the pool's disk, for work on this volume.
    fn directory(&self, volume: &Volume) -> Result<WorkDirectory, VolumeError> {
        let path = self.pool.file(&volume.handle, "work");
        std::fs::create_dir(&path).at_path(&path)?;
        Ok(WorkDirectory(path))
    }
}

/// It is removed with its mounts when it is dropped.
struct WorkDirectory(PathBuf);

impl WorkDirectory {
    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        if let Err(error) = mount_point::unmount_below(&self.0).and_then(|()| remove_all(&self.0)) {
            tracing::warn!(%error, path = %self.0.display(), "cannot remove the directory of a storage task");
        }
    }
}

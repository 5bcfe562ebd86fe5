//! Backs a volume up. All functions block.

use kontiki_api::node_storage::{BackupTask, Outcome};

use super::repository::{Source, Writer};
use super::{Work, capture, copy, hooks};
use crate::volumes::VolumeError;

pub(super) fn save(work: &Work, task: &BackupTask) -> Result<Outcome, VolumeError> {
    let volume = work.volume(&task.handle, task.form)?;
    copy::require_data(&volume)?;
    let directory = work.directory(&volume)?;
    let mut writer = Writer::prepare(work.restic_context(&directory), task, apimachinery::clock::now())?;
    let (time, captured) = hooks::around(work, &task.handle, || {
        work.attempt.report.set_activity("capturing the volume");
        Ok((apimachinery::clock::now(), capture::for_backup(work, &volume, directory.path(), task)?))
    })?;
    work.attempt.take_turn()?;
    let (epoch, is_live) = (captured.epoch(), captured.is_live());
    let new = writer.upload(&Source { time, epoch, is_live, check: &|| captured.check() })?;
    let warning = captured.warning();
    drop(captured);
    let mut outcome = writer.finish(new)?;
    outcome.warning =
        outcome.warning.into_iter().chain(warning).reduce(|first, second| format!("{first}; and {second}"));
    Ok(outcome)
}

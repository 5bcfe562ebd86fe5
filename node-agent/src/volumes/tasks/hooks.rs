//! The commands that pods ask to run before and after their volume is copied for a backup. All functions block.

use std::time::Duration;

use client::storage::annotation;
use kontiki_api::local_storage::DRIVER;
use kontiki_api::volume_backup::annotation::{AFTER, BEFORE, CONTAINER};

use super::Work;
use crate::pod::{all_containers, containers, name, table::Entry, uid};
use crate::volumes::{VolumeError, unmet};

const TIMEOUT: Duration = Duration::from_secs(300);

/// Runs `copy` between the hooks of the volume's pods. Each pod that was asked before is asked afterwards, whatever fails.
///
/// A hook gives the attempt's turn away. `copy` does not wait for another, since the application may be waiting for it.
pub(super) fn around<T>(
    work: &Work,
    handle: &str,
    copy: impl FnOnce() -> Result<T, VolumeError>,
) -> Result<T, VolumeError> {
    let uids = work.tokio.block_on(work.node.manager.hold(DRIVER, handle)).pods;
    let pods = uids.iter().filter_map(|uid| work.node.table.by_uid(uid)).filter(|entry| !entry.is_finished());
    let mut asked = Vec::new();
    let before = pods.into_iter().try_for_each(|entry| {
        work.check()?;
        let result = run(work, &entry, BEFORE);
        asked.push(entry);
        result
    });
    let copied = before.and_then(|()| copy());
    let after = asked.iter().map(|entry| run(work, entry, AFTER)).fold(Ok(()), Result::and);
    copied.and_then(|copied| after.map(|()| copied))
}

/// A JSON array is the program and its arguments; other text is for the container's shell.
fn words(command: &str) -> Vec<String> {
    serde_json::from_str(command).unwrap_or_else(|_| ["/bin/sh", "-c", command].map(str::to_owned).to_vec())
}

fn run(work: &Work, entry: &Entry, hook: &str) -> Result<(), VolumeError> {
    let (pod, runtime) = (&entry.pod, &work.node.runtime);
    let Some(command) = annotation(&pod.metadata, hook) else { return Ok(()) };
    let failed = |why: &str| unmet(format!("{hook} of pod {} {why}; correct that annotation", name(pod)));
    let first = containers(pod).first().map(|container| container.name.as_str());
    let container = annotation(&pod.metadata, CONTAINER).or(first).unwrap_or_default();
    let mut all = all_containers(pod);
    if !all.any(|it| it.name == container) {
        return Err(failed(&format!("cannot run, since {CONTAINER} names no container of it")));
    }
    // A container that does not run has nothing to flush.
    let mut present = runtime.pod(uid(pod)).into_iter().flat_map(|sandbox| sandbox.containers);
    let Some(running) = present.find(|it| it.name == container && it.is_running()) else { return Ok(()) };
    work.attempt.give_way();
    work.attempt.report.set_activity(&format!("running {hook} of pod {}", name(pod)));
    let ran = work.tokio.block_on(runtime.exec_sync(uid(pod), &running.id, words(command), TIMEOUT));
    let ran = ran.map_err(|error| failed(&format!("cannot run: {error}")))?;
    match ran.code {
        Some(0) => Ok(()),
        Some(code) => {
            Err(failed(&format!("has exited with {code}: {}", ran.output.trim().chars().take(300).collect::<String>())))
        }
        None => Err(failed(&format!("has not ended within {} s", TIMEOUT.as_secs()))),
    }
}

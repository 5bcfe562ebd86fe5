//! Counts a master's crashes: panics, aborts, and kills for lack of memory. Any other SIGKILL, and a power cut, is none.
//!
//! The file `crashes` has a line of JSON about the present run. A panic or an abort appends a byte, and an orderly end removes the
//! file. It is never flushed, and no trouble with it keeps a master from starting.

mod out_of_memory;

use std::{
    fs::{self, File, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::JoinError;

use self::out_of_memory::Process;

const FILE: &str = "crashes";
const FORMAT: u32 = 11;
/// From this many crashes on, a master starts with the API alone.
const CRASHES_MAX: u32 = 3;
/// For so long. Each further crash doubles it, up to [`DOUBLINGS_MAX`] times.
const FIRST_PERIOD: Duration = Duration::from_secs(120);
const DOUBLINGS_MAX: u32 = 3;

#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    /// Before this run.
    crashes: u32,
    process: Process,
}

/// Why a master serves only the API, and for how long.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CrashLoop {
    pub(crate) crashes: u32,
    pub(crate) last_cause: &'static str,
    pub(crate) period: Duration,
}

/// The record of this run.
pub(crate) struct Crashes {
    path: PathBuf,
    /// `None` once a crash is recorded, or if it cannot be opened.
    file: Mutex<Option<File>>,
    crash_loop: Mutex<Option<CrashLoop>>,
}

/// Ends the run when it is dropped: as a crash during a panic, and otherwise in order.
pub(crate) struct Running(Arc<Crashes>);

impl Crashes {
    /// Finds out how the last run in this directory ended, and records that another has begun.
    pub(crate) fn begin(dir: &Path) -> (Arc<Self>, Running) {
        let path = dir.join(FILE);
        let (before, cause) = last_run(&fs::read_to_string(&path).unwrap_or_default()).unwrap_or_else(|error| {
            tracing::warn!(%error, path = %path.display(), "cannot read the record of crashes; it starts at 0");
            (0, None)
        });
        let crashes = before.saturating_add(cause.is_some().into());
        if let Some(cause) = cause {
            tracing::warn!(crashes, cause, "the last run of this master crashed");
        }
        let crash_loop = cause.zip(crashes.checked_sub(CRASHES_MAX)).map(|(last_cause, further)| CrashLoop {
            crashes,
            last_cause,
            period: FIRST_PERIOD * (1 << further.min(DOUBLINGS_MAX)),
        });
        let file = open(&path).inspect_err(|error| tracing::warn!(%error, "cannot count this master's crashes")).ok();
        let record = Arc::new(Self { path, file: Mutex::new(file), crash_loop: Mutex::new(crash_loop) });
        record.set_count(crashes);
        (record.clone(), Running(record))
    }

    /// Only the first call returns it.
    pub(crate) fn take_crash_loop(&self) -> Option<CrashLoop> {
        self.crash_loop.lock().take()
    }

    pub(crate) fn set_count(&self, crashes: u32) {
        let line = format!("{}\n", serde_json::json!(Record { format: FORMAT, crashes, process: Process::own() }));
        if let Some(file) = &mut *self.file.lock()
            && let Err(error) = file.set_len(0).and_then(|()| file.write_all(line.as_bytes()))
        {
            tracing::warn!(%error, "cannot count this master's crashes");
        }
    }

    /// Records a crash if the master ends because one of its tasks panicked.
    pub(crate) fn note_end(&self, ended: &Result<()>) {
        if ended.as_ref().is_err_and(|error| error.downcast_ref().is_some_and(JoinError::is_panic)) {
            self.mark();
        }
    }

    fn mark(&self) {
        if let Some(mut file) = self.file.lock().take()
            && let Err(error) = file.write_all(b"X")
        {
            tracing::warn!(%error, "cannot record this crash");
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.mark();
        } else if self.0.file.lock().take().is_some() {
            // A file that stays has no mark, so it counts as no crash.
            fs::remove_file(&self.0.path).ok();
        }
    }
}

fn open(path: &Path) -> std::io::Result<File> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
    client::panics::mark_on_abort(file.try_clone()?)?;
    Ok(file)
}

/// The crashes before the recorded run, and the cause if it crashed too.
fn last_run(text: &str) -> Result<(u32, Option<&'static str>)> {
    let Some((line, mark)) = text.split_once('\n') else { return Ok((0, None)) };
    let Record { format, crashes, process } = serde_json::from_str(line)?;
    ensure!(format == FORMAT, "it has format {format}, and this kontiki knows {FORMAT}");
    let cause =
        if mark.is_empty() { process.was_killed().then_some("a lack of memory") } else { Some("a panic or an abort") };
    Ok((crashes, cause))
}

#[cfg(test)]
mod tests {
    use testing::fixtures::Release;

    use super::*;

    /// Runs a master that ends like this. Returns the minutes for which it was to serve only the API.
    fn run(dir: &Path, end: fn(Running)) -> u64 {
        let (crashes, running) = Crashes::begin(dir);
        client::panics::catch(|| end(running));
        crashes.take_crash_loop().map_or(0, |it| it.period.as_secs() / 60)
    }

    #[test]
    fn only_repeated_crashes_leave_the_api_alone() {
        let dir = tempfile::tempdir().unwrap();
        let [kill, stop, panic]: [fn(Running); 3] = [std::mem::forget, drop, |_running| panic!("a bug")];
        assert_eq!([kill; 5].map(|end| run(dir.path(), end)), [0; 5]);
        assert_eq!([panic; 8].map(|end| run(dir.path(), end)), [0, 0, 0, 2, 4, 8, 16, 16]);
        assert_eq!([kill, panic, stop, panic, stop].map(|end| run(dir.path(), end)), [16, 0, 16, 0, 0]);
    }

    #[tokio::test]
    async fn a_task_that_panics_is_a_crash_and_an_error_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let panicked = tokio::spawn(async { panic!("a bug") }).await.map_err(anyhow::Error::from);
        for (ended, is_crash) in [(panicked, true), (Err(anyhow::anyhow!("the port is taken")), false)] {
            Crashes::begin(dir.path()).0.note_end(&ended);
            let text = fs::read_to_string(dir.path().join(FILE)).unwrap_or_default();
            assert_eq!(last_run(&text).unwrap().1.is_some(), is_crash);
        }
    }

    #[test]
    fn a_released_record_tells_of_its_abort() {
        for release in Release::WITH_FORMATS_TO_20 {
            let text = fs::read_to_string(release.dir().join(FILE)).unwrap();
            assert_eq!(last_run(&text).unwrap(), (0, Some("a panic or an abort")));
        }
    }

    #[test]
    fn format_11_is_read_and_no_other_content_keeps_a_master_from_starting() {
        let (dir, fixture) = (tempfile::tempdir().unwrap(), include_str!("crashes/format-11"));
        for (text, minutes) in [(fixture, 2), (&fixture.replace(":11", ":12"), 0), ("\0\n\0", 0), ("", 0)] {
            fs::write(dir.path().join(FILE), text).unwrap();
            assert_eq!(run(dir.path(), drop), minutes, "{text}");
        }
    }
}

//! Keeps a volume from changing for a bounded time. All functions block.
//!
//! A shell does the pausing, and ends it when the time is up or its standard input closes. So pods go on if the agent dies or hangs.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use kontiki_api::reason::PAUSE_EXCEEDED;

use super::SHELL;
use crate::volumes::plugins::program::Program;
use crate::volumes::{VolumeError, unmet};

const FSFREEZE: Program = Program { name: "fsfreeze", package: "util-linux" };
const POLL: Duration = Duration::from_millis(1);
/// It lasts for a tick of the kernel's clock at least, so that no write after it gets the timestamp of one before it.
const FILE_SYSTEM: &str = r#"
trap '' HUP INT TERM PIPE
fsfreeze --freeze "$2" 2>&1 || exit
echo
sleep 0.01
timeout -s KILL "$1" cat
fsfreeze --unfreeze "$2""#;
const CGROUPS: &str = r#"
trap '' HUP INT TERM PIPE
seconds=$1
shift
for file; do case $file in *.state) echo FROZEN ;; *) echo 1 ;; esac >"$file"; done
# On cgroup v1, a process that forks at that moment can stay unfrozen until it is asked again.
tries=100
for file; do
	while [ $((tries -= 1)) -gt 0 ] && read -r state <"$file" && [ "$state" = FREEZING ]; do sleep 0.01; echo FROZEN >"$file"; done
done
echo
timeout -s KILL "$seconds" cat
for file; do case $file in *.state) echo THAWED ;; *) echo 0 ;; esac >"$file"; done"#;

/// It ends when it is dropped.
pub(super) struct Pause {
    shell: Child,
    seconds: u32,
    end: Instant,
}

impl Pause {
    /// Flushes a file system, and holds up every write to it.
    pub(super) fn of_file_system(mount: &Path, seconds: u32) -> Result<Self, VolumeError> {
        FSFREEZE.find()?;
        Self::begin(FILE_SYSTEM, &[mount.to_owned()], seconds)
    }

    /// Stops all processes of the containers with these freezer files.
    pub(super) fn of_containers(freezers: &[PathBuf], seconds: u32) -> Result<Self, VolumeError> {
        let pause = Self::begin(CGROUPS, freezers, seconds)?;
        while !freezers.iter().all(|file| is_frozen(file)) {
            pause.check()?;
            #[allow(
                clippy::disallowed_methods,
                reason = "a task has a thread of its own, and cgroup v1 has no event for this"
            )]
            std::thread::sleep(POLL);
        }
        Ok(pause)
    }

    fn begin(script: &str, paths: &[PathBuf], seconds: u32) -> Result<Self, VolumeError> {
        let (end, mut command) = (Instant::now() + Duration::from_secs(seconds.into()), SHELL.command()?);
        // `kontiki down` and `kontiki chaos power-off` know the shell by this name.
        command.args(["-c", script, "kontiki-volume-pause", &seconds.max(1).to_string()]).args(paths).process_group(0);
        let shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let shell = shell.map_err(|error| unmet(format!("cannot run sh: {error}")))?;
        let mut pause = Self { shell, seconds, end };
        let mut line = String::new();
        if let Some(output) = pause.shell.stdout.take() {
            BufReader::new(output).read_line(&mut line).ok();
        }
        if line == "\n" { Ok(pause) } else { Err(unmet(format!("cannot pause the volume: {}", line.trim()))) }
    }

    /// Fails once the pause may have ended.
    pub(super) fn check(&self) -> Result<(), VolumeError> {
        if Instant::now() < self.end {
            return Ok(());
        }
        let message = format!("copying the volume would pause its pods for more than {} s", self.seconds);
        Err(VolumeError::Task { reason: PAUSE_EXCEEDED, message })
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        // This closes its standard input first.
        self.shell.wait().ok();
    }
}

/// A container that has ended writes nothing either.
fn is_frozen(file: &Path) -> bool {
    match file.extension().is_some_and(|extension| extension == "state") {
        true => fs::read_to_string(file).map_or(true, |state| state.trim() == "FROZEN"),
        false => {
            fs::read_to_string(file.with_file_name("cgroup.events")).map_or(true, |events| events.contains("frozen 1"))
        }
    }
}

#[cfg(test)]
mod tests {
    use testing::eventually_blocking;

    use super::*;

    #[test]
    fn a_pause_ends_when_it_is_dropped_and_by_itself() {
        let dir = tempfile::tempdir().unwrap();
        let file = [dir.path().join("freezer.state")];
        let pause = Pause::of_containers(&file, 600).unwrap();
        assert!(is_frozen(&file[0]) && pause.check().is_ok());
        drop(pause);
        assert!(!is_frozen(&file[0]));

        let pause = Pause::begin(CGROUPS, &file, 1).unwrap();
        eventually_blocking(Duration::from_secs(60), || (!is_frozen(&file[0])).then_some(()).ok_or("it is frozen"));
        assert!(pause.check().unwrap_err().to_string().contains("more than 1 s"));
    }

    /// On cgroup v1, about one attempt in a hundred meets a fork.
    #[test]
    fn a_container_that_keeps_forking_is_frozen() {
        testing::require_root();
        let hierarchy = linux::cgroup_limit::Hierarchy::of("freezer").expect("cgroups are mounted");
        let freezer = if hierarchy.is_v2 { "cgroup.freeze" } else { "freezer.state" };
        let group = tempfile::Builder::new().prefix("kontiki-test-").tempdir_in(&hierarchy.mount).unwrap();
        let (group, script) = (group.keep(), "echo $$ >cgroup.procs; while :; do /bin/true; /bin/true & wait; done");
        let mut forking = std::process::Command::new("sh").args(["-c", script]).current_dir(&group).spawn().unwrap();
        let result = (0..300).try_for_each(|_| Pause::of_containers(&[group.join(freezer)], 30).map(drop));
        forking.kill().unwrap();
        forking.wait().unwrap();
        eventually_blocking(Duration::from_secs(60), || fs::remove_dir(&group));
        result.unwrap();
    }
}

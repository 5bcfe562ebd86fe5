//! A guard is a shell that outlives the agent, and cuts one volume off when the node's fence has run out. All functions block.
//!
//! Killing the pod is not enough: the node's caches may hold writes, and would send them after another node has taken over.
//!
//! | file | is |
//! |---|---|
//! | `deadline` | the second on the boot clock at which all guards act |
//! | `HASH.cutoff` | what one guard does. It ends when this file goes |
//! | `HASH.lock` | locked for as long as that guard runs |

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use linux::files::{paths_in, remove_all, write_atomically};
use node_agent_runtime::runtime::Deadline;

use crate::volumes::plugin::{Cutoff, sha256};
use crate::volumes::plugins::SYSTEM_PATH;

/// The pods are dead by then. With the guard's pause, it is well within the controller's margin.
const DELAY_SECONDS: u64 = 2;
/// `/proc/uptime` is the boot clock. The outer shell ends at once, so the guard is no child of the agent.
const SCRIPT: &str = r#"
trap '' HUP INT TERM
exec 3<&0
while read -r kind target <"$1.cutoff"; do
	read -r now _ </proc/uptime && read -r deadline <deadline || exit
	[ "${now%.*}" -lt "$deadline" ] || case $kind in
		abort)
			# After the unmount, a FUSE daemon would keep trying to send what it has cached. The unmount does not wait for this search.
			grep -lsxE 'ceph-fuse|glusterfs' /proc/[0-9]*/comm 3<&- | while read -r name; do
				process=${name%/comm}
				grep -qszxF -- "$target" "$process/cmdline" && kill -KILL "${process#/proc/}"
			done 3<&- &
			exec umount --force --no-canonicalize --internal-only "$target" 3<&- ;;
		offline) echo offline >"$target"; echo 1 >"${target%/*}/delete"; exit ;;
		*) exit ;;
	esac
	sleep 0.5 3<&-
done &"#;

/// The guards of one node.
#[derive(Clone)]
pub(super) struct Guards {
    dir: PathBuf,
}

impl Guards {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self { dir: run_dir.join("volume-guards") }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn are_none(&self) -> bool {
        !self.dir.exists()
    }

    fn file(&self, staging: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{}.{extension}", sha256(staging)))
    }

    /// Moves the deadline, starts the guards that are wished for, and ends those of volumes that are not listed.
    /// Returns the staging directories whose guards run.
    pub(super) fn arm_all(
        &self,
        wishes: &BTreeMap<String, Option<bool>>,
        deadline: Deadline,
        cutoff_of: impl Fn(&str) -> Option<Cutoff>,
    ) -> io::Result<BTreeSet<String>> {
        fs::create_dir_all(&self.dir)?;
        // An agent that has just started has none, and the last one's still holds.
        let is_current = !deadline.remaining().is_zero();
        if is_current {
            let second = deadline.since_boot().as_secs() + DELAY_SECONDS;
            write_atomically(&self.dir.join("deadline"), format!("{second}\n").as_bytes(), 0o600)?;
        }
        let mut guarded = BTreeSet::new();
        for (staging, wish) in wishes {
            if let Some(cutoff) = (*wish == Some(true) && is_current).then(|| cutoff_of(staging)).flatten() {
                self.arm(staging, &cutoff)?;
            }
            if self.file(staging, "cutoff").exists() && self.lock(staging)?.is_none() {
                guarded.insert(staging.clone());
            }
        }
        let kept = BTreeSet::from_iter(guarded.iter().flat_map(|it| [self.file(it, "cutoff"), self.file(it, "lock")]));
        if kept.is_empty() {
            remove_all(&self.dir)?;
        }
        for file in paths_in(&self.dir) {
            if file.extension().is_some() && !kept.contains(&file) {
                remove_all(&file)?;
            }
        }
        Ok(guarded)
    }

    /// The locked file; `None` while a guard has it.
    fn lock(&self, staging: &str) -> io::Result<Option<File>> {
        let file = File::options().append(true).create(true).open(self.file(staging, "lock"))?;
        Ok(file.try_lock().is_ok().then_some(file))
    }

    fn arm(&self, staging: &str, cutoff: &Cutoff) -> io::Result<()> {
        let line = match cutoff {
            Cutoff::Unneeded => "none\n".to_owned(),
            Cutoff::Abort(path) => format!("abort {}\n", std::path::absolute(path)?.display()),
            Cutoff::Offline(path) => format!("offline {}\n", path.display()),
        };
        write_atomically(&self.file(staging, "cutoff"), line.as_bytes(), 0o600)?;
        let Some(lock) = self.lock(staging)? else { return Ok(()) };
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "kontiki-volume-guard", &sha256(staging)]).current_dir(&self.dir);
        shell.env_clear().env("PATH", SYSTEM_PATH).stdin(lock).stdout(Stdio::null()).stderr(Stdio::null());
        shell.process_group(0).status().map(drop)
    }

    pub(super) fn disarm(&self, staging: &str) -> io::Result<()> {
        remove_all(&self.file(staging, "cutoff"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use testing::eventually_blocking;

    use super::*;

    #[test]
    fn a_guard_acts_at_the_deadline_unless_its_volume_has_gone() {
        let dir = tempfile::tempdir().unwrap();
        let (guards, state) = (Guards::new(dir.path()), |name: &str| dir.path().join(name));
        let arm = |names: &[&str], wish, seconds| {
            let wishes = names.iter().map(|name| ((*name).to_owned(), wish)).collect();
            let deadline = Deadline::after(Duration::from_secs(seconds));
            guards.arm_all(&wishes, deadline, |name| Some(Cutoff::Offline(state(name)))).unwrap().len()
        };
        assert_eq!(arm(&["kept", "gone"], Some(true), 600), 2);
        let lock_of_gone = File::open(guards.file("gone", "lock")).unwrap();
        assert_eq!(arm(&["kept"], None, 600), 1, "an agent that does not know the pods yet leaves the guard");
        eventually_blocking(Duration::from_secs(60), || lock_of_gone.try_lock().map_err(|_| "its guard still runs"));
        assert!(!state("kept").exists());
        write_atomically(&guards.dir.join("deadline"), b"0\n", 0o600).unwrap();
        eventually_blocking(Duration::from_secs(60), || {
            let has_ended = guards.lock("kept").unwrap().is_some();
            (has_ended && fs::read_to_string(state("kept")).is_ok_and(|it| it == "offline\n"))
                .then_some(())
                .ok_or("waiting")
        });
        assert!(!state("gone").exists() && state("delete").exists());
        assert_eq!(arm(&[], None, 600), 0);
        assert!(guards.are_none());
    }
}

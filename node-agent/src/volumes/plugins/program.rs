//! Runs the host's helper programs with a timeout. All functions block.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::MemfdFlags;
use rustix::process::{Pid, PidfdFlags, Signal};

use crate::volumes::{VolumeError, unmet};

/// Where programs are looked for, after the agent's `PATH`.
pub(in crate::volumes) const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The end of a program's output that is kept.
const OUTPUT_KEPT: u64 = 700;
/// A program that prints more is killed.
const OUTPUT_MAX: u64 = 8 << 20;
const CHECK_PERIOD: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
/// How long a killed program may take to exit.
const KILL_TIMEOUT: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };

const SETPRIV: Program = Program { name: "setpriv", package: "util-linux" };

/// A program of the host.
#[derive(Debug, Clone, Copy)]
pub(in crate::volumes) struct Program {
    pub(in crate::volumes) name: &'static str,
    /// The package that has it.
    pub(in crate::volumes) package: &'static str,
}

/// How a program ended.
#[derive(Debug)]
pub(in crate::volumes) struct Outcome {
    name: &'static str,
    pub(in crate::volumes) status: ExitStatus,
    /// The end of its standard output and error, on one line.
    pub(in crate::volumes) output: String,
    whole: File,
}

impl Outcome {
    /// All of its standard output and error.
    pub(in crate::volumes) fn whole_output(&self) -> String {
        let length = self.whole.metadata().map_or(0, |output| output.len().min(OUTPUT_MAX));
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        self.whole.read_exact_at(&mut bytes, 0).ok();
        String::from_utf8_lossy_owned(bytes)
    }

    /// An error with the program's output, unless it exited with one of these codes.
    pub(in crate::volumes) fn require(self, codes: &[i32]) -> Result<Self, VolumeError> {
        if self.status.code().is_some_and(|code| codes.contains(&code)) {
            return Ok(self);
        }
        Err(unmet(format!("{} failed ({}): {}", self.name, self.status, self.output)))
    }
}

impl Program {
    /// The error names the package to install.
    pub(in crate::volumes) fn find(self) -> Result<PathBuf, VolumeError> {
        let own = std::env::var_os("PATH").unwrap_or_default();
        let directories = std::env::split_paths(&own).chain(std::env::split_paths(SYSTEM_PATH));
        let mut paths = directories.filter(|directory| directory.is_absolute()).map(|it| it.join(self.name));
        let missing = || unmet(format!("this node has no {}: install the package {}", self.name, self.package));
        paths.find(|path| path.is_file()).ok_or_else(missing)
    }

    /// A command for it that has none of the agent's environment.
    pub(in crate::volumes) fn command(self) -> Result<Command, VolumeError> {
        let mut command = Command::new(self.find()?);
        let own = std::env::var("PATH").map(|own| format!("{own}:{SYSTEM_PATH}"));
        command.env_clear().env("PATH", own.as_deref().unwrap_or(SYSTEM_PATH)).env("LC_ALL", "C");
        Ok(command)
    }

    /// As [`Self::command`], for a program that is killed when the calling thread ends, and so with the agent.
    pub(in crate::volumes) fn tied_command(self) -> Result<Command, VolumeError> {
        self.tied_by(SETPRIV)
    }

    fn tied_by(self, setpriv: Self) -> Result<Command, VolumeError> {
        let (tie, mut command) = (["--pdeathsig", "KILL", "--"], setpriv.command()?);
        let probe = setpriv.run(setpriv.command()?.args(tie).arg("true"), Duration::from_secs(120))?;
        probe.require(&[0]).map_err(|error| unmet(format!("install util-linux's setpriv, not BusyBox's: {error}")))?;
        command.args(tie).arg(self.find()?);
        Ok(command)
    }

    /// Runs the command. After `timeout` it is killed with its children.
    pub(in crate::volumes) fn run(self, command: &mut Command, timeout: Duration) -> Result<Outcome, VolumeError> {
        self.supervise(command, timeout, &mut || Ok(()))
    }

    /// As [`Self::run`], and also kills the program when `check` fails, which is called five times a second.
    pub(in crate::volumes) fn supervise(
        self,
        command: &mut Command,
        timeout: Duration,
        check: &mut dyn FnMut() -> Result<(), VolumeError>,
    ) -> Result<Outcome, VolumeError> {
        let name = self.name;
        let failed = |error: io::Error| unmet(format!("cannot run {name}: {error}"));
        let (mut child, output) = spawn(command).map_err(failed)?;
        let started = Instant::now();
        let error = loop {
            match wait(&mut child, &CHECK_PERIOD) {
                Ok(Some(status)) => return Ok(Outcome { name, status, output: end_of(&output), whole: output }),
                Ok(None) => {}
                Err(error) => break failed(error),
            }
            if let Err(error) = check() {
                break error;
            }
            if output.metadata().is_ok_and(|output| output.len() > OUTPUT_MAX) {
                break unmet(format!("{name} printed more than {} MiB, and was stopped", OUTPUT_MAX >> 20));
            }
            if started.elapsed() > timeout {
                let message = format!("{name} did not finish within {} s {}", timeout.as_secs(), end_of(&output));
                break unmet(message.trim_end());
            }
        };
        rustix::process::kill_process_group(Pid::from_child(&child), Signal::KILL).ok();
        // One that is stuck in the kernel is left behind.
        wait(&mut child, &KILL_TIMEOUT).ok();
        Err(error)
    }
}

/// The output goes to a file in memory: a FUSE daemon would keep a pipe open.
fn spawn(command: &mut Command) -> io::Result<(Child, File)> {
    let output = File::from(rustix::fs::memfd_create("output", MemfdFlags::CLOEXEC)?);
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?).process_group(0);
    Ok((command.spawn()?, output))
}

fn wait(child: &mut Child, limit: &Timespec) -> io::Result<Option<ExitStatus>> {
    let process = rustix::process::pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    match rustix::event::poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(limit)) {
        Ok(_) | Err(rustix::io::Errno::INTR) => child.try_wait(),
        Err(error) => Err(error.into()),
    }
}

fn end_of(output: &File) -> String {
    let length = output.metadata().map_or(0, |output| output.len());
    let mut bytes = vec![0; usize::try_from(length.min(OUTPUT_KEPT)).unwrap_or(0)];
    let read = output.read_at(&mut bytes, length.saturating_sub(OUTPUT_KEPT)).unwrap_or(0);
    let text = String::from_utf8_lossy(&bytes[..read]);
    let words = text.split(|character: char| character.is_whitespace() || character.is_control());
    Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHELL: Program = Program { name: "sh", package: "dash" };

    #[test]
    fn a_missing_program_names_its_package() {
        let error = Program { name: "no-such-helper", package: "helpers" }.command().unwrap_err();
        assert_eq!(error.to_string(), "this node has no no-such-helper: install the package helpers");
    }

    #[test]
    fn a_failure_shows_the_output_without_waiting_for_a_daemon() {
        let script = "echo out; echo err >&2; sleep 3 & exit 32";
        let outcome = SHELL.run(SHELL.command().unwrap().args(["-c", script]), Duration::from_secs(60)).unwrap();
        assert_eq!(outcome.require(&[0]).unwrap_err().to_string(), "sh failed (exit status: 32): out err");
    }

    #[test]
    fn a_setpriv_that_cannot_tie_a_program_is_named() {
        SHELL.tied_command().unwrap();
        let error = SHELL.tied_by(Program { name: "false", package: "coreutils" }).unwrap_err();
        assert!(error.to_string().starts_with("install util-linux's setpriv"), "{error}");
    }

    #[test]
    fn a_program_that_hangs_is_killed() {
        let error = SHELL.run(SHELL.command().unwrap().args(["-c", "sleep 600; true"]), Duration::ZERO).unwrap_err();
        assert_eq!(error.to_string(), "sh did not finish within 0 s");
    }
}

//! What a child process does between fork and exec.
#![allow(unsafe_code, reason = "only async-signal-safe calls may run between fork and exec")]

use std::{os::unix::process::CommandExt, process::Command};

use rustix::process::{Resource, Rlimit, Signal, set_parent_process_death_signal, setrlimit};

/// Limits the child's heap and the size of each file it writes, and has it killed when the thread that starts it ends.
pub fn limit(command: &mut Command, memory: u64, file_size: u64) {
    let prepare = move || -> std::io::Result<()> {
        for (resource, limit) in [(Resource::Data, memory), (Resource::Fsize, file_size), (Resource::Core, 0)] {
            setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })?;
        }
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    };
    // SAFETY: the closure makes system calls only; it neither allocates nor locks.
    unsafe { command.pre_exec(prepare) };
}

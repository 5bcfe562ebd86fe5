//! Runs the system's programs, such as `ip`, and reports their failures.

use std::{
    io::Write as _,
    os::unix::process::CommandExt as _,
    process::{Command, Output, Stdio},
};

use anyhow::{Context as _, Result, ensure};

/// The error when `ip` cannot be started.
pub(crate) const NO_IP: &str = "cannot run `ip`: install iproute2 (`apt-get install iproute2`)";

/// The standard output of a program that has succeeded. Otherwise the error is `failure`, then its standard error.
pub fn stdout(output: &Output, failure: &str) -> Result<String> {
    ensure!(output.status.success(), "{failure}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs `ip` with this input, in its own process group so that Ctrl-C does not leave a change half made.
pub fn feed_ip(arguments: &[&str], input: &str, stdout: impl Into<Stdio>) -> Result<Output> {
    let mut command = Command::new("ip");
    command.args(arguments).stdin(Stdio::piped()).stdout(stdout).stderr(Stdio::piped()).process_group(0);
    let mut child = command.spawn().context(NO_IP)?;

    child.stdin.take().context("a pipe was asked for")?.write_all(input.as_bytes())?;
    Ok(child.wait_with_output()?)
}

//! Reads processes' CPU time and memory from the kernel, asks programs for their version, and stops processes.

use std::{
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// The kernel's unit of CPU time towards users: a hundredth of a second on every Linux.
const TICK: Duration = Duration::from_millis(10);

/// How long a process may take to end in order.
const ENDING: Duration = Duration::from_secs(10);
/// Between two looks at one that ends.
const LOOK: Duration = Duration::from_millis(10);

fn stat(pid: i32) -> Result<Vec<String>> {
    let stat =
        std::fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid} is gone"))?;
    // The command's name, in brackets, may hold anything: fields are counted after its last bracket.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    Ok(fields.split_ascii_whitespace().map(str::to_owned).collect())
}

fn ticks(pid: i32, field: usize) -> Result<u32> {
    Ok(stat(pid)?.get(field).context("a short stat file")?.parse()?)
}

/// CPU time of these processes so far, user's and system's. One that is gone counts nothing.
pub fn processor_time(pids: &[i32]) -> Duration {
    // proc(5): utime and stime are fields 14 and 15; the first after the name is field 3.
    pids.iter().flat_map(|pid| [ticks(*pid, 11), ticks(*pid, 12)]).flatten().map(|ticks| TICK * ticks).sum()
}

/// For how long a hypervisor has kept this machine's cores waiting so far (proc_stat(5): steal). No server can help that.
///
/// # Errors
/// When the kernel does not say.
pub fn stolen_time() -> Result<Duration> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    Ok(TICK * stat.split_ascii_whitespace().nth(8).context("a short /proc/stat")?.parse::<u32>()?)
}

/// Tells processes to end, and waits until they have: an instrumented one writes its profile then.
#[expect(clippy::disallowed_methods, reason = "it looks again and again, and has no runtime in a destructor")]
pub fn end(pids: &[i32]) {
    for pid in pids {
        // One that is gone needs no telling.
        let _gone = kill(Pid::from_raw(*pid), Signal::SIGTERM);
    }
    let start = Instant::now();
    // Nobody may have asked yet how it ended.
    let runs = |pid: &i32| stat(*pid).is_ok_and(|fields| fields.first().is_some_and(|state| state != "Z"));
    while pids.iter().any(runs) && start.elapsed() < ENDING {
        std::thread::sleep(LOOK);
    }
}

/// Parses the path of the `kontiki` to measure. Releases before 0.4.0 cannot tell their build, and are accepted.
///
/// # Errors
/// When it is a quick build, unless `KONTIKI_BENCH_QUICK` is 1. A missing program fails only in a benchmark that starts it.
pub fn optimised_build(path: &str) -> Result<PathBuf> {
    let is_quick = Command::new(path).arg("describe-build").output().is_ok_and(|said| said.stdout == b"quick\n");
    ensure!(
        !is_quick || std::env::var_os("KONTIKI_BENCH_QUICK").is_some_and(|value| value == "1"),
        "it is a quick build: run `make build`, or set KONTIKI_BENCH_QUICK=1 to measure it anyway"
    );
    Ok(path.into())
}

/// The last word of the first line that a program prints for `--version`.
pub(crate) fn version(mut program: Command) -> Result<String> {
    let output = program.arg("--version").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let word = text.lines().next().and_then(|line| line.split_ascii_whitespace().next_back());
    Ok(word.context("--version printed nothing")?.trim_start_matches('v').to_owned())
}

/// How long a process has been running.
///
/// # Errors
/// When it is gone.
pub fn age(pid: i32) -> Result<Duration> {
    let uptime = std::fs::read_to_string("/proc/uptime")?;
    let up: f64 = uptime.split_ascii_whitespace().next().context("an empty uptime")?.parse()?;
    Ok(Duration::from_secs_f64(up).saturating_sub(TICK * ticks(pid, 19)?))
}

/// Memory of a process that is in use, in MiB, with what it shares.
///
/// # Errors
/// When it is gone.
pub fn resident_mebibytes(pid: i32) -> Result<f64> {
    mebibytes(pid, "status", "VmRSS:")
}

/// The most that this has been since the process began.
///
/// # Errors
/// When it is gone.
pub fn peak_mebibytes(pid: i32) -> Result<f64> {
    mebibytes(pid, "status", "VmHWM:")
}

/// Memory of a process that is in use, in MiB; what it shares with others counts in part.
///
/// # Errors
/// When it is gone.
pub fn proportional_mebibytes(pid: i32) -> Result<f64> {
    mebibytes(pid, "smaps_rollup", "Pss:")
}

/// The anonymous memory of the children of `parent` with this name, in MiB: what they add to a parent that runs the same program.
pub fn added_mebibytes(parent: i32, name: &str) -> f64 {
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let is_wanted = |pid: &i32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.starts_with(&format!("Name:\t{name}\n")) && status.contains(&format!("\nPPid:\t{parent}\n"))
    };
    pids.filter(is_wanted).flat_map(anonymous_mebibytes).sum()
}

/// The resident memory of a process that no file backs, in MiB.
pub(crate) fn anonymous_mebibytes(pid: i32) -> Result<f64> {
    mebibytes(pid, "status", "RssAnon:")
}

/// An amount in one of a process's files; see proc(5).
fn mebibytes(pid: i32, file: &str, name: &str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name)).with_context(|| format!("no {name} in {file}"))?;
    let kibibytes: u32 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(f64::from(kibibytes) / 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_an_age_memory_and_a_cost() {
        let own = i32::try_from(std::process::id()).unwrap();
        let start = processor_time(&[own]);
        let before = std::time::Instant::now();
        while processor_time(&[own]) <= start {
            assert!(before.elapsed() < Duration::from_secs(20), "working costs processor time");
        }
        let resident = resident_mebibytes(own).unwrap();
        assert!(resident > 1.0 && proportional_mebibytes(own).unwrap() <= resident + 1.0);
        assert!(peak_mebibytes(own).unwrap() > 1.0);
        assert!(age(own).unwrap() < Duration::from_secs(3600));
        assert!(age(i32::MAX).is_err() && processor_time(&[i32::MAX]) == Duration::ZERO);
    }
}

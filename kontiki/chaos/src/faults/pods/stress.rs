//! Uses up a container's CPU time, memory or disk writes, by a process of this program in the container's cgroups.
//!
//! The process ends when its standard input is closed, so the fault ends with the run however that ends.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::{fs::FileExt as _, process::CommandExt as _},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::quantity::Quantity;
use clap::Args;
use kontiki_access::cluster::Cluster;
use kontiki_host::process::Process;
use rustix::fs::{Mode, OFlags};

use super::Pod;
use crate::{
    faults::{cgroup, process::number_in, step::Options},
    fields::Percent,
};

const THREADS_MAX: u16 = 256;
/// A thread with a load below 100% computes for that share of each such period.
const PERIOD: Duration = Duration::from_millis(100);
const MEBIBYTE: usize = 1 << 20;
const FILE_MEBIBYTES: u64 = 16;

/// What the process does. It is the hidden command `kontiki chaos stress`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Work {
    cpu: u16,
    load: u8,
    memory_bytes: u64,
    disk: u16,
    /// The directory for the files of the disk's threads.
    root: PathBuf,
}

/// The stress of one container. Dropping it ends the process.
pub(super) struct Stress {
    work: Work,
    child: Child,
    /// A process of the container.
    victim: Process,
    used: Used,
    /// Whether the container or the stress has ended before its time.
    was_killed: bool,
    /// Whether this machine has refused the option `oomScoreAdj`.
    lacks_score: bool,
}

/// The most that the process is known to have used.
#[derive(Clone, Copy, Default)]
struct Used {
    cpu_ticks: u64,
    memory_bytes: u64,
    written_bytes: u64,
}

/// Refuses a mistake by field.
pub(crate) fn check(options: &Options) -> Result<()> {
    ensure!(options.cpu.or(options.disk).is_some() || options.memory.is_some(), "with: give cpu, memory or disk");
    let are_threads = |count: &u16| (1..=THREADS_MAX).contains(count);
    ensure!(
        options.cpu.iter().chain(&options.disk).all(are_threads),
        "cpu, disk: give from 1 to {THREADS_MAX} threads"
    );
    ensure!(options.load.is_none_or(|load| (1..=100).contains(&load)), "load: give a percentage from 1 to 100");
    ensure!(
        options.oom_score_adj.is_none_or(|score| (-1000..=1000).contains(&score)),
        "oomScoreAdj: give from -1000 to 1000"
    );
    options.memory.iter().try_for_each(|size| bytes(size, Some(u64::MAX)).map(drop))
}

/// Reads a size as Kubernetes or Chaos Mesh write it, or a percentage of the container's limit.
fn bytes(size: &str, limit: Option<u64>) -> Result<u64> {
    let bytes = if size.ends_with('%') {
        let limit = limit.context("memory: a percentage needs a container with a memory limit")?;
        let share = Percent::try_from(size.to_owned()).context("memory")?.0 / 100.0;
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a part of the limit")]
        Some((limit as f64 * share) as u64)
    } else {
        quantity(&size.trim_end_matches('B').replace('K', "k").replace("ki", "Ki"))
    };
    bytes.filter(|bytes| *bytes >= MEBIBYTE as u64).context("memory: give at least 1Mi, like 256Mi or 80%")
}

fn quantity(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<Quantity>().ok()?.value()).ok()
}

impl Stress {
    /// Starts one in each of the named containers, or in the first.
    pub(super) fn start(cluster: &Cluster, pod: &Pod, options: &Options) -> Result<Vec<Self>> {
        let mut started = Vec::new();
        for (index, container) in pod.view().spec().containers().iter().enumerate() {
            let name = container.name().to_owned();
            let is_wanted = options.containers.contains(&name) || (options.containers.is_empty() && index == 0);
            let Some(victim) = pod.processes(cluster, &[name]).first().copied().filter(|_| is_wanted) else { continue };

            let limit = container
                .resources()
                .limits()
                .get("memory")
                .and_then(|limit| u64::try_from(limit.as_quantity()?.value()).ok());
            let memory_bytes = options.memory.as_ref().map_or(Ok(0), |size| bytes(size, limit))?;
            // All hosts share this machine's memory.
            let available = number_in("/proc/meminfo", "MemAvailable:").context("cannot read /proc/meminfo")? * 1024;
            ensure!(
                memory_bytes.min(limit.unwrap_or(u64::MAX)) <= available / 2,
                "memory: this would take over half of this machine's free memory: take less, or give the container a memory limit"
            );

            let work = Work {
                cpu: options.cpu.unwrap_or(0),
                load: options.load.unwrap_or(100),
                memory_bytes,
                disk: options.disk.unwrap_or(0),
                root: format!("/proc/{}/root", victim.pid()).into(),
            };
            match Self::spawn(work, victim, options.oom_score_adj) {
                Err(_) if !victim.is_alive() => {}
                stress => started.push(stress?),
            }
        }
        Ok(started)
    }

    fn spawn(work: Work, victim: Process, oom_score_adj: Option<i16>) -> Result<Self> {
        if work.disk > 0 {
            unnamed_file(&work).context("disk: it needs a container with a writable root")?;
        }
        let numbers =
            [work.cpu.into(), work.load.into(), work.memory_bytes, work.disk.into()].map(|it: u64| it.to_string());
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["chaos", "stress"]).args(numbers).arg(&work.root);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0).spawn()?;

        let pid = child.id();
        let score = oom_score_adj.map(|score| fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string()));
        let lacks_score = score.is_some_and(|written| written.is_err());
        let mut stress = Self { work, child, victim, used: Used::default(), was_killed: false, lacks_score };
        cgroup::join(pid, &victim)?;
        stress.child.stdin.as_mut().context("a pipe was asked for")?.write_all(b"\n")?;
        Ok(stress)
    }

    /// Notes what it has used. It ends with its container, whose cgroups it would otherwise keep.
    pub(super) fn observe(&mut self) {
        let file = |name: &str| format!("/proc/{}/{name}", self.child.id());
        let stat = fs::read_to_string(file("stat")).unwrap_or_default();
        // The time in user mode is the twelfth field after the name.
        let ticks = stat.rsplit(") ").next().and_then(|fields| fields.split(' ').nth(11)?.parse().ok());

        let used = &mut self.used;
        used.cpu_ticks = used.cpu_ticks.max(ticks.unwrap_or(0));
        // What the program needed before it entered the cgroups is not charged to them.
        let resident = number_in(&file("status"), "RssAnon:").unwrap_or(0) * 1024;
        used.memory_bytes = used.memory_bytes.max(resident.min(self.work.memory_bytes));
        used.written_bytes = used.written_bytes.max(number_in(&file("io"), "wchar:").unwrap_or(0));

        if !self.victim.is_alive() || !matches!(self.child.try_wait(), Ok(None)) {
            self.was_killed = true;
            self.child.kill().ok();
        }
    }

    /// Whether it has used everything that it was to use. Memory also counts if the container did not have that much.
    pub(super) fn took_effect(&self) -> bool {
        let has_memory = self.used.memory_bytes >= self.work.memory_bytes;
        let has_computed = self.work.cpu == 0 || self.used.cpu_ticks > 0;
        let has_written = self.work.disk == 0 || self.used.written_bytes > 0;
        (has_memory && has_computed && has_written) || (self.was_killed && self.work.memory_bytes > 0)
    }

    /// What they have used together.
    pub(super) fn summary<'a>(all: impl Iterator<Item = &'a Self> + Clone) -> Result<String> {
        let work = &all.clone().next().context("its containers had ended")?.work;
        let sum = |of: fn(Used) -> u64| all.clone().map(|stress| of(stress.used)).sum::<u64>();
        let killed = all.clone().filter(|stress| stress.was_killed).count();
        let parts = [
            (work.cpu > 0, format!("computed for {:.1} s", sum(|used| used.cpu_ticks) as f64 / 100.0)),
            (work.memory_bytes > 0, format!("took {} MiB of memory", sum(|used| used.memory_bytes) >> 20)),
            (work.disk > 0, format!("wrote {} MiB", sum(|used| used.written_bytes) >> 20)),
            (killed > 0, format!("was ended by a kill in {killed} of {} containers", all.clone().count())),
            (all.clone().any(|stress| stress.lacks_score), "was not allowed its oomScoreAdj".to_owned()),
        ];

        let summary =
            Vec::from_iter(parts.into_iter().filter_map(|(applies, text)| applies.then_some(text))).join(", ");
        ensure!(all.clone().any(Self::took_effect), "the stress only {summary}");
        Ok(format!("the stress {summary}"))
    }
}

impl Drop for Stress {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// The process's own work. It begins with the first byte of its input, once it is in the cgroups.
pub(crate) fn work(work: &Work) -> Result<()> {
    io::stdin().read_exact(&mut [0])?;

    let busy = PERIOD * u32::from(work.load.min(100)) / 100;
    for _ in 0..work.cpu {
        std::thread::Builder::new().spawn(move || compute(busy))?;
    }
    for _ in 0..work.disk {
        let file = unnamed_file(work)?;
        std::thread::Builder::new().spawn(move || rewrite(&file))?;
    }
    let mebibytes = work.memory_bytes.div_ceil(MEBIBYTE as u64);
    std::thread::Builder::new()
        .spawn(move || (0..mebibytes).for_each(|_| _ = std::hint::black_box(vec![1_u8; MEBIBYTE].leak())))?;

    Ok(io::copy(&mut io::stdin(), &mut io::sink()).map(drop)?)
}

#[allow(clippy::disallowed_methods, reason = "the pause is a part of the load")]
fn compute(busy: Duration) -> ! {
    loop {
        let began = Instant::now();
        while began.elapsed() < busy {
            std::hint::spin_loop();
        }
        std::thread::sleep(PERIOD - busy);
    }
}

fn unnamed_file(work: &Work) -> io::Result<File> {
    Ok(rustix::fs::open(&work.root, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR)?.into())
}

fn rewrite(file: &File) -> io::Result<()> {
    let block = vec![1; MEBIBYTE];
    loop {
        (0..FILE_MEBIBYTES).try_for_each(|index| file.write_all_at(&block, index << 20))?;
        file.sync_data()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_kubernetes_and_chaos_mesh_write_them() {
        for (size, expected) in
            [("256Mi", 256 << 20), ("2MiB", 2 << 20), ("10GB", 10_000_000_000), ("2048KiB", 2 << 20), ("25%", 1 << 20)]
        {
            assert_eq!(bytes(size, Some(4 << 20)).unwrap(), expected, "{size}");
        }
        for size in ["128m", "much", "-1Gi", "50%"] {
            assert!(bytes(size, None).is_err(), "{size}");
        }
    }
}

//! Faults of all masters' machines, in which an outage or a loss is inherent. They are in no group, and each has a run to itself.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::Cluster;
use kontiki_host::files::PathContext as _;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};

use super::{Action, Fault, Target, fault, record};

/// The copy of a master's directory, beside that directory.
const SNAPSHOT: &str = "server.snapshot";
/// The distance between the bits that are flipped in two masters' logs.
const FLIP_DISTANCE: u64 = 1024;

/// What happens to the machines. Each disaster includes a power cut of all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disaster {
    BitFlip,
    BootIn1970,
    OldSnapshot,
}

#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("machines-bit-flip", "flip a different bit in every master's log, and later reboot all machines", Target::Masters, Action::Disaster(Disaster::BitFlip), 10_000),
    fault("machines-boot-in-1970", "boot all machines with their clocks in 1970, and then set the clocks", Target::Masters, Action::Disaster(Disaster::BootIn1970), 8000),
    fault("machines-old-snapshot", "let a master vote from an older copy of its disk; this loses acknowledged writes", Target::Masters, Action::Disaster(Disaster::OldSnapshot), 3000),
];

impl Fault {
    /// Whether it is one of these.
    pub(crate) fn is_disaster(&self) -> bool {
        matches!(self.action, Action::Disaster(_))
    }
}

/// One flipped bit in a master's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flip {
    pub(super) file: PathBuf,
    offset: u64,
    /// The bytes from there on, with the flip in the first. They tell whether the master has rewritten the file since.
    damaged: [u8; 32],
}

impl Flip {
    /// Chooses a bit among the oldest records of the `number`-th master's log.
    pub(super) fn choose(cluster: &Cluster, host: &str, number: u64) -> Result<Self> {
        let files = fs::read_dir(cluster.host_dir(host).join("server/data/wal"))?.flatten().map(|entry| entry.path());
        let file = files.filter(|file| file.extension().is_some_and(|suffix| suffix == "wal")).min();
        let file = file.with_context(|| format!("{host} has no log"))?;
        let (offset, mut damaged) = ((number + 1) * FLIP_DISTANCE, [0; 32]);
        File::open(&file)?.read_exact_at(&mut damaged, offset)?;
        ensure!(damaged != [0; 32], "the log of {host} is almost empty: run this again");
        damaged[0] ^= 1;
        Ok(Self { file, offset, damaged })
    }

    /// Damages the file, and reads the damage back.
    pub(super) fn make(&self) -> Result<()> {
        self.write(self.damaged[0])?;
        ensure!(self.is_there()?, "{} has changed meanwhile: run this again", self.file.display());
        Ok(())
    }

    /// Flips the bit back, unless the master has got rid of it.
    pub(super) fn undo(&self) -> Result<()> {
        if self.is_there()? { self.write(self.damaged[0] ^ 1) } else { Ok(()) }
    }

    pub(crate) fn is_there(&self) -> Result<bool> {
        let mut found = [0; 32];
        match File::open(&self.file).and_then(|file| file.read_exact_at(&mut found, self.offset)) {
            Ok(()) => Ok(found == self.damaged),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => Ok(false),
            Err(error) => Err(error).cannot("read", &self.file),
        }
    }

    fn write(&self, byte: u8) -> Result<()> {
        let file = File::options().write(true).open(&self.file)?;
        file.write_all_at(&[byte], self.offset)?;
        Ok(file.sync_data()?)
    }
}

/// Copies the directory of a master that is off.
pub(crate) fn take_snapshot(cluster: &Cluster, host: &str) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.current_dir(cluster.host_dir(host)).args(["-aT", "server", SNAPSHOT]).stdin(record::child_lock(cluster)?);
    ensure!(copy.status().context("cannot run `cp`")?.success(), "cannot copy the directory of {host}");
    Ok(())
}

/// Swaps the directory and its copy in one step, so that a killed run leaves the master a whole one.
pub(crate) fn roll_back(host_dir: &Path) -> Result<()> {
    Ok(renameat_with(CWD, host_dir.join(SNAPSHOT), CWD, host_dir.join("server"), RenameFlags::EXCHANGE)?)
}

pub(super) fn remove_snapshot(host_dir: &Path) -> Result<()> {
    let copy = host_dir.join(SNAPSHOT);
    if copy.exists() {
        fs::remove_dir_all(&copy).cannot("remove", &copy)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::record::Undo;

    const LOG: [u8; 4096] = [6; 4096];

    fn with_log(dir: &Path) -> (Cluster, PathBuf) {
        let cluster = Cluster::plan(dir.into(), 7, 40_000, 1, 0, false);
        let log = cluster.host_dir("m1").join("server/data/wal/1.wal");
        fs::create_dir_all(log.parent().unwrap()).unwrap();
        fs::write(&log, LOG).unwrap();
        (cluster, log)
    }

    #[test]
    fn healing_flips_a_bit_back_but_leaves_a_rewritten_log_alone() {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, log) = with_log(dir.path());
        let flip = Flip::choose(&cluster, "m1", 1).unwrap();
        let healed = || {
            record::add(&cluster, &[Undo::FlipBack(flip.clone())]).unwrap();
            record::heal(&cluster).unwrap();
            fs::read(&log).unwrap_or_default()
        };
        assert_eq!(healed(), LOG);
        flip.make().unwrap();
        assert_eq!(fs::read(&log).unwrap()[2047..2050], [6, 7, 6]);
        assert_eq!(healed(), LOG);
        fs::write(&log, [7; 4096]).unwrap();
        assert_eq!(healed(), [7; 4096]);
        fs::remove_file(&log).unwrap();
        assert!(healed().is_empty());
    }

    #[test]
    fn a_master_returns_to_its_snapshot_and_healing_leaves_no_copy() {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, log) = with_log(dir.path());
        record::add(&cluster, &[Undo::RemoveSnapshot("m1".into())]).unwrap();
        take_snapshot(&cluster, "m1").unwrap();
        fs::write(&log, "newer").unwrap();
        roll_back(&cluster.host_dir("m1")).unwrap();
        record::heal(&cluster).unwrap();
        assert_eq!(fs::read(&log).unwrap(), LOG);
        assert!(!cluster.host_dir("m1").join(SNAPSHOT).exists());
    }
}

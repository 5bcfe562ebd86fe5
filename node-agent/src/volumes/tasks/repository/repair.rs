//! Finds damage in a repository before each backup, and limits it. All functions block.
//!
//! Before every backup, restic checks that all files which the snapshots need are there. Once a day, a part of the files is also
//! read and compared with their names, which are their digests. After damage, the index is rebuilt from what is left, so that
//! the backup uploads what is missing. Earlier backups that still lack something are then tagged.

use std::fs;
use std::path::Path;

use http::Method;
use jiff::Timestamp;
use kontiki_api::snapshot::{DAMAGED, Snapshot};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::restic::{Restic, Run};
use crate::volumes::{AtPath as _, VolumeError};

const DAY_SECONDS: u64 = 24 * 3600;
/// Every file is read once in so many days, and a small repository every day.
const CYCLE_DAYS: u64 = 30;
const DAILY_BYTES_LEAST: u64 = 64 << 20;
/// Rare backups catch up on at most so many days.
const CATCH_UP_DAYS: u64 = 7;
/// So many corrupt files of a repository stay on the node, for what can be salvaged from them.
const SET_ASIDE_MAX: usize = 16;

/// How far the daily reading has come.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Cursor {
    time: Option<Timestamp>,
    /// The last pack that was read.
    name: String,
}

/// What the check has found.
pub(super) enum Finding {
    Sound,
    /// restic objects only to what may be the snapshots that are tagged already.
    Doubtful,
    Damaged(String),
}

/// Reads the files that are due, or all, and moves the corrupt ones to `aside`. Returns their number, if any were due.
pub(super) fn read_files(
    restic: &Restic<'_>,
    cursor: &mut Cursor,
    (now, reads_all): (Timestamp, bool),
    aside: &Path,
) -> Result<Option<usize>, VolumeError> {
    let days = now.duration_since(*cursor.time.get_or_insert(now)).unsigned_abs().as_secs() / DAY_SECONDS;
    if days == 0 && !reads_all {
        return Ok(None);
    }
    let mut packs = restic.ask(restic.link.list("data"))?;
    packs.sort_by(|a, b| (a.name <= cursor.name, &a.name).cmp(&(b.name <= cursor.name, &b.name)));
    let total: u64 = packs.iter().map(|pack| pack.size).sum();
    let mut left = (total / CYCLE_DAYS).max(DAILY_BYTES_LEAST) * days.min(CATCH_UP_DAYS);
    // restic's own check takes these from its cache, which another node does not have.
    let mut corrupt = read_metadata(restic, aside)?;
    for pack in packs {
        if left == 0 && !reads_all {
            break;
        }
        corrupt += usize::from(remove_if_corrupt(restic, "data", &pack.name, aside)?);
        (left, cursor.name) = (left.saturating_sub(pack.size), pack.name);
    }
    cursor.time = Some(now);
    Ok(Some(corrupt))
}

/// restic would neither use the file nor upload it again.
fn remove_if_corrupt(restic: &Restic<'_>, directory: &str, name: &str, aside: &Path) -> Result<bool, VolumeError> {
    let path = format!("{directory}/{name}");
    let read = || restic.ask(restic.link.fetch(Method::GET, &path, None));
    let Some(content) = read()?.filter(|content| hex::encode(Sha256::digest(content)) != name) else {
        return Ok(false);
    };
    // A fault on the way would not give the same twice.
    if read()?.as_ref() != Some(&content) {
        return Ok(false);
    }
    if fs::read_dir(aside).map_or(0, Iterator::count) < SET_ASIDE_MAX && name.bytes().all(|it| it.is_ascii_hexdigit()) {
        fs::create_dir_all(aside).and_then(|()| fs::write(aside.join(name), content)).at_path(aside)?;
    }
    tracing::warn!(path, aside = %aside.display(), "deleting a repository's file whose content twice failed its checksum");
    restic.ask(restic.link.delete(&path)).map(|()| true)
}

pub(super) fn check(restic: &Restic<'_>) -> Result<Finding, VolumeError> {
    let run = restic.run(&["check", "--no-lock", "--with-cache"])?;
    let about_pack = run.output.lines().find(|line| line.starts_with("pack ") && !line.contains("not referenced"));
    Ok(match (run.code, about_pack) {
        (Some(0), _) => Finding::Sound,
        (_, Some(line)) => Finding::Damaged(format!("{:.13}:{}", line, line.split_once(':').map_or("", |it| it.1))),
        (None, None) if run.seen.missing.is_some() => Finding::Damaged(run.error().to_string()),
        // Anything else, such as a wrong password, also fails the backup.
        (Some(_), None) => Finding::Doubtful,
        (None, None) => return Err(run.error()),
    })
}

/// The command that makes the index list exactly the packs that are there.
pub(super) fn rebuild_index(restic: &Restic<'_>) -> &'static [&'static str] {
    if restic.version >= (0, 16, 0) { &["repair", "index"] } else { &["rebuild-index"] }
}

/// Makes the repository usable for a backup. Returns the number of corrupt files that it has removed.
pub(super) fn clear_up(restic: &Restic<'_>, aside: &Path) -> Result<usize, VolumeError> {
    let corrupt = read_metadata(restic, aside)?;
    restic.run_when_unlocked(rebuild_index(restic), &|| Ok(()))?.require_success()?;
    Ok(corrupt)
}

/// Moves the corrupt index and snapshot files to `aside`, and returns their number.
fn read_metadata(restic: &Restic<'_>, aside: &Path) -> Result<usize, VolumeError> {
    let mut corrupt = 0;
    for directory in ["index", "snapshots"] {
        for file in restic.ask(restic.link.list(directory))? {
            corrupt += usize::from(remove_if_corrupt(restic, directory, &file.name, aside)?);
        }
    }
    Ok(corrupt)
}

/// Tags the backups that lack data, and untags those whose data is back, which changes their IDs. Returns the former.
pub(super) fn tag_damaged(restic: &Restic<'_>, all: &[Snapshot]) -> Result<Vec<Snapshot>, VolumeError> {
    let mut lost = Vec::new();
    for snapshot in all.iter().filter(|snapshot| snapshot.is_good() || snapshot.has(DAMAGED)) {
        // This looks up every blob of the snapshot in the index.
        let run = restic.run(&["stats", "--no-lock", "--mode", "raw-data", &snapshot.id])?;
        let change = match (lacks_data(run)?, snapshot.has(DAMAGED)) {
            (true, false) => "--add",
            (false, true) => "--remove",
            _ => continue,
        };
        restic.run_when_unlocked(&["tag", change, DAMAGED, &snapshot.id], &|| Ok(()))?.require_success()?;
        lost.extend(snapshot.is_good().then(|| snapshot.clone()));
    }
    Ok(lost)
}

/// Any other failure, such as a lack of memory, proves nothing about the backup.
fn lacks_data(run: Run) -> Result<bool, VolumeError> {
    if run.seen.missing.is_some() || (run.code != Some(0) && run.output.contains("not found")) {
        return Ok(true);
    }
    run.require_success().map(|_| false)
}

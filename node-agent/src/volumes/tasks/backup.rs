//! Backs a volume up, and creates one from a backup. All functions block.
//!
//! A backup has one entry, `data`: the volume's root directory, or the image of a block volume.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kontiki_api::local_storage::{Form, image_size};
use kontiki_api::node_storage::{BackupTask, NewVolume, Outcome};
use kontiki_api::repository::{Backup, LISTED_MAX, Repository};
use kontiki_api::volume_backup::annotation::VERSION;
use node_agent_host::mount_point;

use super::restic::{Restic, Snapshot};
use super::{Work, copy, hooks};
use crate::volumes::VolumeError;
use crate::volumes::plugins::local::ext4;
use crate::volumes::plugins::loop_device::LoopDevice;
use crate::volumes::plugins::unmet;

const DATA: &str = "data";
/// The tags of backups.
const BLOCK: &str = "block";
const FILES: &str = "files";
/// Other claims wait for a backup, and a sparse file can be far larger than its volume.
const TIMEOUT_LEAST: Duration = Duration::from_secs(3600);
const SLOWEST_BYTES_A_SECOND: u64 = 256 << 10;
const SHORT_ID_CHARS: usize = 8;

fn tag(form: Form) -> &'static str {
    if form == Form::Block { BLOCK } else { FILES }
}

fn summary(snapshot: &Snapshot) -> Backup {
    Backup { id: snapshot.id.chars().take(SHORT_ID_CHARS).collect(), time: snapshot.time }
}

pub(super) fn save(work: &Work, task: &BackupTask) -> Result<Outcome, VolumeError> {
    let BackupTask { handle, form, repository, claim_uid, pause_seconds, .. } = task;
    let volume = work.volume(handle, *form)?;
    let directory = work.directory(&volume)?;
    let mut restic = Restic::open(work, repository, directory.path())?;
    restic.timeout = TIMEOUT_LEAST + Duration::from_secs(copy::written_bytes(&volume)? / SLOWEST_BYTES_A_SECOND);
    // Only the locks of processes that have died are removed.
    restic.run(&[if restic.exists() { "unlock" } else { "init" }])?;

    let (data, image) = (directory.path().join(DATA), directory.path().join("image"));
    let mut time = apimachinery::clock::now();
    hooks::around(work, handle, || {
        time = apimachinery::clock::now();
        copy::capture(work, &volume, if *form == Form::FileSystem { &image } else { &data }, *pause_seconds).map(drop)
    })?;
    if *form == Form::FileSystem {
        mount(&image, &data, &["ro", "nodev", "nosuid", "noexec"])?;
    }
    let time = time.strftime("%F %T").to_string();
    let mut arguments = vec!["backup", "--json", "--host", claim_uid, "--time", &time, DATA];
    // The files of a copied directory are all new, and their modification times prove nothing.
    arguments.extend((*form == Form::Directory).then_some("--force"));
    let said = restic.run(&arguments)?;
    let id_in =
        |line: &str| Some(serde_json::from_str::<serde_json::Value>(line).ok()?["snapshot_id"].as_str()?.to_owned());
    let id = said.lines().find_map(id_in).ok_or_else(|| unmet("restic names no backup: install 0.14 or later"))?;
    // restic also keeps a backup in which it could not read every file.
    restic.run(&["tag", "--add", tag(*form), &id])?;

    let warning = expire(&restic, task).err().map(|error| format!("cannot delete the expired backups: {error}"));
    let mut own = Vec::from_iter(restic.snapshots()?.into_iter().filter(|it| it.hostname == *claim_uid));
    // The new one is last whatever the clocks have said.
    own.sort_by_key(|snapshot| snapshot.original.starts_with(&id));
    if !own.last().is_some_and(|snapshot| snapshot.original.starts_with(&id)) {
        return Err(unmet("the new backup has expired at once, since others are dated later: set the node's clock"));
    }
    let mut backups = Vec::from_iter(own.iter().map(summary));
    backups.drain(..backups.len().saturating_sub(LISTED_MAX));
    Ok(Outcome { error: None, warning, backups })
}

/// Deletes what the claim's failed attempts have left, and then the backups that have expired. Only complete ones count as kept,
/// so that no number of failures can displace them.
fn expire(restic: &Restic<'_>, task: &BackupTask) -> Result<(), VolumeError> {
    let all = restic.attempts()?;
    let failed =
        Vec::from_iter(all.iter().filter(|it| it.hostname == task.claim_uid && !it.is_complete()).map(|it| &*it.id));
    if !failed.is_empty() {
        restic.run(&[&["forget"], &failed[..]].concat())?;
    }
    let (keep, keep_daily) = (task.keep.to_string(), task.keep_daily.to_string());
    let own = ["--host", &task.claim_uid, "--tag", tag(task.form), "--group-by", "host"];
    restic
        .run(&[&["forget", "--prune", "--keep-last", &keep, "--keep-daily", &keep_daily], &own[..]].concat())
        .map(drop)
}

fn mount(image: &Path, target: &Path, options: &[&str]) -> Result<(), VolumeError> {
    fs::create_dir(target).map_err(VolumeError::io(target))?;
    let device = LoopDevice::attach(image, false).map_err(VolumeError::io(image))?;
    ext4::mount(&device.path, target, &Vec::from_iter(options.iter().map(|option| (*option).to_owned())))
}

fn choose<'a>(all: &'a [Snapshot], repository: &Repository, version: &str) -> Result<&'a Snapshot, VolumeError> {
    let is_meant = |it: &&Snapshot| it.hostname == version || it.id.starts_with(version);
    all.iter().rfind(is_meant).ok_or_else(|| {
        let newest =
            Vec::from_iter(all.iter().rev().take(5).map(summary).map(|it| format!("{} of {:.0}", it.id, it.time)));
        match newest.is_empty() {
            true => {
                unmet(format!("the claim {repository} has no backup: check its name, and the masters' --backup-to"))
            }
            false => unmet(format!(
                "the claim {repository} has no such backup: set spec.id of its VolumeBackup, or else {VERSION}, to one like {}",
                newest.join(", ")
            )),
        }
    })
}

pub(super) fn restore(
    work: &Work,
    repository: &Repository,
    version: &str,
    to: &NewVolume,
) -> Result<Outcome, VolumeError> {
    let volume = work.volume(&to.handle, to.form)?;
    if volume.path().exists() {
        return Ok(Outcome::default());
    }
    let directory = work.directory(&volume)?;
    let restic = Restic::open(work, repository, directory.path())?;
    let all = if restic.exists() { restic.snapshots()? } else { Vec::new() };
    let snapshot = choose(&all, repository, version)?;
    if !snapshot.tags.iter().any(|it| it == tag(to.form)) {
        return Err(unmet("the backup is of a volume with another volumeMode: create the claim with that one"));
    }
    let (data, image) = (directory.path().join(DATA), directory.path().join("image"));
    match to.form {
        Form::FileSystem => {
            volume.create_image(&image, to.capacity)?;
            mount(&image, &data, &["nodev", "nosuid", "noexec"])?;
            fs::remove_dir(data.join("lost+found")).ok();
        }
        Form::Block => work.pool.require_room(image_size(to.capacity, true))?,
        Form::Directory => {}
    }
    // Without a lock, a restore needs no right to write.
    let restored = restic.run(&["restore", "--no-lock", "--target", ".", "--include", "/data", &snapshot.id]);
    let is_full = |text: &str| text.contains("no space left");
    match restored.map_err(|error| error.to_string()) {
        Err(why) if is_full(&why) => {
            return Err(unmet("the backup does not fit: request more storage, or free space on the node"));
        }
        Err(why) => return Err(unmet(why)),
        // Some versions succeed although they could not write a file.
        Ok(output) if output.contains("ignoring error") => {
            return Err(unmet(format!("restic has left files out: {output}")));
        }
        Ok(_) => {}
    }
    // Another node has written the backup, and a link would lead out of the volume.
    let root =
        fs::symlink_metadata(&data).ok().filter(|it| if to.form == Form::Block { it.is_file() } else { it.is_dir() });
    let root = root.ok_or_else(|| unmet("the backup holds no volume: choose another"))?;
    if to.form == Form::Block && root.len() > image_size(to.capacity, true) {
        return Err(unmet("the backup is of a larger volume: request more storage"));
    }
    if to.form == Form::FileSystem {
        copy::flush(&data)?;
        // A program that another thread is starting may still have the directory open.
        mount_point::detach(&data).map_err(VolumeError::io(&data))?;
    }
    copy::flush(directory.path())?;
    work.check()?;
    volume.adopt(if to.form == Form::FileSystem { &image } else { &data }, &to.claim, false)?;
    Ok(Outcome { backups: vec![summary(snapshot)], ..Outcome::default() })
}

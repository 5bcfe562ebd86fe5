//! Saved states of a local cluster: copies of its hosts' directories and its image archives, made while it is stopped.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::cluster::Cluster;
use kontiki_host::files::{self, PathContext as _};

use crate::{down, program};

/// The directory of the states, in that of the cluster.
pub(crate) const DIR: &str = "saved";
const PARTS: [&str; 2] = ["hosts", "images"];
/// Where a copy is made before it gets its name.
const WORK: &str = ".work";

/// Stops the cluster, saves its state, and starts it again if it ran.
pub(crate) fn save(cluster: &Cluster, name: &str) -> Result<()> {
    let target = path(cluster, name)?;
    files::private_folder(&cluster.dir.join(DIR))?;
    let _lock = lock(cluster)?;
    let did_run = !cluster.running().is_empty();
    down::stop(cluster)?;
    // Another mount namespace may keep a volume mounted, and so unflushed. The second round is for an image in a wrapper.
    nix::unistd::sync();
    nix::unistd::sync();

    let saved = copy(cluster, &cluster.dir).and_then(|copied| replace(&target, &copied));
    let started = if did_run { start(cluster) } else { Ok(()) };
    saved.and(started)
}

/// Discards the cluster's state, and starts it with a saved one.
pub fn reset(cluster: &Cluster, name: &str) -> Result<()> {
    let source = path(cluster, name)?;
    let known = || Some(names(cluster).join(", ")).filter(|names| !names.is_empty()).unwrap_or("none".to_owned());
    ensure!(source.is_dir(), "there is no state {name}: `kontiki save` makes one. The saved states are: {}", known());
    let _lock = lock(cluster)?;

    // If the disk is too full for the copy, the cluster stays as it is.
    let copied = copy(cluster, &source)?;
    down::halt(cluster)?;
    PARTS.iter().try_for_each(|part| replace(&cluster.dir.join(part), &copied.join(part)))?;
    start(cluster)
}

/// The names of the saved states.
pub(crate) fn names(cluster: &Cluster) -> Vec<String> {
    let entries = fs::read_dir(cluster.dir.join(DIR)).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".state")?.to_owned())).collect()
}

fn lock(cluster: &Cluster) -> Result<nix::fcntl::Flock<fs::File>> {
    files::lock(&cluster.dir.join(DIR))
        .ok()
        .context("another `kontiki save` or `kontiki reset` is running: wait for it")
}

fn path(cluster: &Cluster, name: &str) -> Result<PathBuf> {
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    ensure!(is_plain && (1..=63).contains(&name.len()), "give the state a name of up to 63 letters, digits and dashes");
    Ok(cluster.dir.join(DIR).join(format!("{name}.state")))
}

/// Copies the parts in `source` to a new directory. Holes stay holes, and a file system that can share blocks does.
fn copy(cluster: &Cluster, source: &Path) -> Result<PathBuf> {
    let work = cluster.dir.join(DIR).join(WORK);
    remove(&work)?;
    fs::create_dir(&work)?;

    let mut command = Command::new("cp");
    command.args(["--archive", "--reflink=auto"]).args(PARTS.map(|part| source.join(part))).arg(&work);
    let output = command.output().context("cannot run `cp`: install coreutils")?;
    if !output.status.success() {
        remove(&work)?;
        anyhow::bail!(
            "the state cannot be copied: {}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()
        );
    }
    Ok(work)
}

/// An interruption leaves no half of the old directory under its name.
fn replace(target: &Path, new: &Path) -> Result<()> {
    let old = target.with_file_name(".old");
    remove(&old)?;
    if target.exists() {
        fs::rename(target, &old)?;
    }
    fs::rename(new, target)?;
    remove(&old)
}

fn remove(dir: &Path) -> Result<()> {
    if dir.exists() { fs::remove_dir_all(dir).cannot("remove", dir) } else { Ok(()) }
}

fn start(cluster: &Cluster) -> Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    let output = command.args(["up", "--dir"]).arg(&cluster.dir).env_remove("KONTIKI_OFFLINE").output()?;
    program::stdout(&output, "`kontiki up` failed").map(drop)
}

#[cfg(test)]
mod tests {
    use testing::fixtures::Release;

    use super::*;

    #[test]
    fn a_state_that_a_release_saved_is_found_whole() {
        for release in Release::WITH_FORMATS_TO_25 {
            let dir = tempfile::tempdir().unwrap();
            let cluster = Cluster::plan(dir.path().to_owned(), 7, 40_000, 1, 0, true);
            for part in release.json("lasting-cluster.json")["saved"].as_array().unwrap() {
                fs::create_dir_all(cluster.dir.join(part.as_str().unwrap())).unwrap();
            }

            assert_eq!(names(&cluster), ["seeded"]);
            let copied = copy(&cluster, &path(&cluster, "seeded").unwrap()).unwrap();
            assert_eq!(fs::read_dir(copied).unwrap().count(), 2);
        }
    }
}

//! `gitRepo`: a clone that lives as long as the pod.
//!
//! The host's `git` runs as `nobody`, in mount and PID namespaces of its own, without hooks, submodules or local
//! repositories, and with bounds on time, memory and disk space.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{GitRepoVolumeSource, Pod};
use linux::{disk_usage, files::remove_all, mount_point};
use nix::mount::MsFlags;
use nix::sched::CloneFlags;

use super::program::Program;
use super::{id_by_name, on_thread};
use crate::volumes::plugin::{Call, Plugin, Published, Staged, Statistics, VolumeSpec};
use crate::volumes::{AtPath as _, VolumeError, unmet};

const GIT: Program = Program { name: "git", package: "git" };
const NOBODY: u32 = 65534;
/// In the staging directory: git's working area, and the finished volume.
const SCRATCH: &str = "scratch";
const VOLUME: &str = "volume";
/// Also there: the ID of the boot in which the volume was finished, and [`SYNCED`] once it is on the disk.
const STATE: &str = "state";
const SYNCED: &str = "synced";
/// Where git sees its working area, and the clone in it.
const INSIDE: &str = "/tmp";
const CLONE: &str = "/tmp/clone";
const SCHEMES: [&str; 3] = ["https://", "http://", "git://"];
const PROXY_VARIABLES: [&str; 6] = ["http_proxy", "https_proxy", "no_proxy", "HTTPS_PROXY", "NO_PROXY", "ALL_PROXY"];

#[derive(Debug, Clone, Copy)]
struct Limits {
    /// For the clone, and again for the checkout of a revision.
    time: Duration,
    bytes: u64,
    files: u64,
}

const LIMITS: Limits = Limits { time: Duration::from_secs(300), bytes: 1 << 30, files: 200_000 };
const MEMORY_MAX: u64 = 1 << 30;

pub(super) struct GitRepo;

impl Plugin for GitRepo {
    fn name(&self) -> &'static str {
        "kubernetes.io/git-repo"
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        spec.git_repo.is_some().then(|| id_by_name(spec))
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, _pod: &'a Pod) -> Call<'a> {
        Box::pin(stage(volume.spec.git_repo.clone().unwrap_or_default(), volume.staging.to_owned(), LIMITS))
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        let (source, target) = (volume.staging.join(VOLUME), volume.target.to_owned());
        Box::pin(on_thread(move || mount_point::bind(&source, &target).at_path(&target)))
    }

    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        let staging = volume.staging.to_owned();
        Box::pin(on_thread(move || {
            let removed = [STATE, SCRATCH, VOLUME].iter().try_for_each(|name| remove_all(&staging.join(name)));
            removed.at_path(&staging)
        }))
    }

    fn applies_fs_group(&self, _spec: &VolumeSpec) -> bool {
        true
    }

    fn statistics<'a>(&'a self, _volume: Published<'a>) -> Call<'a, Option<Statistics>> {
        // Those of the node's disk would be misleading.
        Box::pin(std::future::ready(Ok(None)))
    }
}

async fn stage(source: GitRepoVolumeSource, staging: PathBuf, limits: Limits) -> Result<(), VolumeError> {
    let (scratch, volume) = (staging.join(SCRATCH), staging.join(VOLUME));
    if is_finished(&staging) {
        return Ok(());
    }
    let (directory, commands) = (directory(&source)?, commands(&source)?);
    let (own, old) = (scratch.clone(), volume.clone());
    on_thread(move || remove_all(&old).and_then(|()| prepare(&own)).at_path(&own)).await?;
    let mut cloned = Ok(());
    for arguments in commands {
        if cloned.is_ok() {
            let own = scratch.clone();
            cloned = on_thread(move || git(&own, &arguments, limits)).await;
        }
    }
    on_thread(move || {
        let finished = cloned.and_then(|()| finish(&scratch, &directory, &volume).at_path(&volume));
        finished.and(remove_all(&scratch).at_path(&scratch))
    })
    .await
}

/// Where the clone goes within the volume; empty for the volume itself.
fn directory(source: &GitRepoVolumeSource) -> Result<PathBuf, VolumeError> {
    let name = || {
        let repository = source.repository.trim_end_matches('/').trim_end_matches("/.git");
        let last = repository.rsplit('/').next().unwrap_or_default();
        last.trim_suffix(".git")
    };
    let text = source.directory.as_deref().filter(|directory| !directory.is_empty()).unwrap_or_else(name);
    let path: PathBuf = Path::new(text).components().filter(|part| *part != Component::CurDir).collect();
    if path.components().any(|part| !matches!(part, Component::Normal(_))) {
        return Err(unmet(format!(
            "cannot clone into {text:?}: set gitRepo.directory to a relative path without \"..\""
        )));
    }
    Ok(path)
}

/// The arguments of each run of git.
fn commands(source: &GitRepoVolumeSource) -> Result<Vec<Vec<String>>, VolumeError> {
    let repository = source.repository.as_str();
    if !SCHEMES.iter().any(|scheme| repository.starts_with(scheme)) {
        return Err(unmet(
            "gitRepo.repository must begin with https://, http:// or git://: for SSH, clone in an init container",
        ));
    }
    let words = |words: &[&str]| Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
    match source.revision.as_deref().unwrap_or_default() {
        "" => Ok(vec![words(&["clone", "--quiet", "--template=", "--", repository, CLONE])]),
        revision if revision.starts_with('-') => Err(unmet("gitRepo.revision must not begin with \"-\"")),
        revision => Ok(vec![
            words(&["clone", "--quiet", "--template=", "--no-checkout", "--", repository, CLONE]),
            words(&["-C", CLONE, "checkout", "--quiet", "--force", revision, "--"]),
        ]),
    }
}

fn prepare(scratch: &Path) -> io::Result<()> {
    remove_all(scratch)?;
    fs::create_dir(scratch)?;
    std::os::unix::fs::chown(scratch, Some(NOBODY), Some(NOBODY))
}

/// Runs git once. This changes the calling thread for good.
fn git(scratch: &Path, arguments: &[String], limits: Limits) -> Result<(), VolumeError> {
    let mut command = GIT.command()?;
    for setting in ["core.hooksPath=/dev/null", "core.fsmonitor=false", "core.fsync=none", "pack.threads=1"] {
        command.args(["-c", setting]);
    }
    command.args(arguments).current_dir(INSIDE).uid(NOBODY).gid(NOBODY);
    command.envs([("GIT_ALLOW_PROTOCOL", "https:http:git"), ("GIT_TERMINAL_PROMPT", "0"), ("HOME", INSIDE)]);
    command.env("GIT_CONFIG_NOSYSTEM", "1").env("GIT_CONFIG_GLOBAL", "/dev/null");
    command.envs(PROXY_VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    // A file that reaches this limit is also beyond the one that `check` reports.
    sys::child::limit(&mut command, MEMORY_MAX, limits.bytes + 1);
    confine(scratch).map_err(|error| unmet(format!("cannot isolate git: {error}")))?;
    let mut check = || {
        let usage = disk_usage::of_tree(Path::new(INSIDE));
        if usage.bytes.unsigned_abs() <= limits.bytes && usage.inodes.unsigned_abs() <= limits.files {
            return Ok(());
        }
        let (size, files) = (limits.bytes >> 20, limits.files);
        Err(unmet(format!("the clone exceeds {size} MiB or {files} files: make a shallow clone in an init container")))
    };
    let outcome = GIT.supervise(&mut command, limits.time, &mut check)?;
    check()?;
    outcome.require(&[0]).map(drop)
}

/// Gives the thread's next child the scratch directory at a path that it can reach, and hides all other processes from it.
/// When that child ends, so do its own children.
fn confine(scratch: &Path) -> io::Result<()> {
    const NONE: Option<&str> = None;
    nix::sched::unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID)?;
    nix::mount::mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
    nix::mount::mount(Some(scratch), INSIDE, NONE, MsFlags::MS_BIND, NONE)?;
    nix::mount::mount(Some("tmpfs"), "/proc", Some("tmpfs"), MsFlags::MS_RDONLY, NONE)?;
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    Ok(rustix::thread::set_no_new_privs(true)?)
}

/// Gives the clone to root, and moves it into place. No process of git is left to change it meanwhile.
fn finish(scratch: &Path, directory: &Path, volume: &Path) -> io::Result<()> {
    let mut root = scratch.join("clone");
    if !fs::symlink_metadata(&root)?.is_dir() {
        return Err(io::Error::other("git has left no directory"));
    }
    give_to_root(&root)?;
    if let Some(parent) = directory.parent() {
        let outer = scratch.join("outer");
        fs::create_dir(&outer)?;
        fs::create_dir_all(outer.join(parent))?;
        for ancestor in parent.ancestors() {
            fs::set_permissions(outer.join(ancestor), fs::Permissions::from_mode(0o755))?;
        }
        fs::rename(&root, outer.join(directory))?;
        root = outer;
    }
    fs::set_permissions(&root, fs::Permissions::from_mode(0o777))?;
    let mut state = fs::File::create(volume.with_file_name(STATE))?;
    state.write_all(boot_id().as_bytes())?;
    fs::rename(root, volume)?;
    // This can take long on a busy disk, so the pod does not wait for it.
    let sync = move || -> io::Result<()> {
        rustix::fs::syncfs(&state)?;
        state.write_all(SYNCED.as_bytes()).and_then(|()| state.sync_all())
    };
    std::thread::Builder::new().name("volume".to_owned()).spawn(sync).map(drop)
}

/// A clone that a power loss may have cut short does not count.
fn is_finished(staging: &Path) -> bool {
    let state = fs::read_to_string(staging.join(STATE)).unwrap_or_default();
    staging.join(VOLUME).exists() && (state.ends_with(SYNCED) || state.starts_with(&boot_id()))
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

fn give_to_root(top: &Path) -> io::Result<()> {
    let mut pending = vec![top.to_owned()];
    while let Some(path) = pending.pop() {
        std::os::unix::fs::lchown(&path, Some(0), Some(0))?;
        if fs::symlink_metadata(&path)?.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

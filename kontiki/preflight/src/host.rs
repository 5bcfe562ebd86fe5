//! What the checks read of a machine. Tests replace it with a directory tree.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A program's output, or why it failed.
pub(crate) type Output = Result<String, String>;

/// A machine's files and programs.
pub(crate) struct Host {
    root: PathBuf,
    pub(crate) is_root: bool,
    /// Runs a program with arguments.
    pub(crate) run: fn(&str, &[&str]) -> Output,
    /// Whether the kernel can open a file system type.
    pub(crate) opens_filesystem: fn(&str) -> bool,
}

impl Host {
    pub(crate) fn this() -> Self {
        Self { root: "/".into(), is_root: nix::unistd::geteuid().is_root(), run, opens_filesystem }
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    pub(crate) fn exists(&self, path: &str) -> bool {
        self.path(path).exists()
    }

    /// A file's text; empty if it cannot be read.
    pub(crate) fn read(&self, path: &str) -> String {
        String::from_utf8_lossy_owned(fs::read(self.path(path)).unwrap_or_default())
    }

    /// The names in a directory; none if it cannot be read.
    pub(crate) fn list(&self, path: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(path)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// The kernel's release, such as `6.1.0-18-amd64`.
    pub(crate) fn release(&self) -> String {
        self.read("/proc/sys/kernel/osrelease").trim().to_owned()
    }

    /// The ID and name of every process. The kernel cuts names to 15 bytes.
    pub(crate) fn processes(&self) -> Vec<(u32, String)> {
        let ids = self.list("/proc").into_iter().filter_map(|name| name.parse::<u32>().ok());
        ids.map(|id| (id, self.read(&format!("/proc/{id}/comm")).trim().to_owned())).collect()
    }
}

/// Opening a file system type makes the kernel load its module; nothing is mounted.
fn opens_filesystem(filesystem: &str) -> bool {
    rustix::mount::fsopen(filesystem, rustix::mount::FsOpenFlags::FSOPEN_CLOEXEC).is_ok()
}

fn run(program: &str, arguments: &[&str]) -> Output {
    // The PATH of `su` and of services often lacks the sbin directories.
    let in_sbin = ["/usr/sbin", "/sbin"].iter().map(|dir| Path::new(dir).join(program)).find(|file| file.is_file());
    let mut command = Command::new(in_sbin.unwrap_or_else(|| program.into()));
    let output = command.args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// A machine with only these files and no programs. It exists as long as the directory is held.
#[cfg(test)]
pub(crate) fn fake(files: &[(&str, &str)]) -> (Host, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let host = Host {
        root: dir.path().to_owned(),
        is_root: true,
        run: |program, _| Err(format!("cannot run {program}")),
        opens_filesystem: |_| false,
    };
    for (path, text) in files {
        fs::create_dir_all(host.path(path).parent().unwrap()).unwrap();
        fs::write(host.path(path), text).unwrap();
    }
    (host, dir)
}

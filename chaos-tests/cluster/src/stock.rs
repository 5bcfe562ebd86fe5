//! A one-node cluster of Kubernetes' own programs, started by `tools/stock`, to compare Kontiki with.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sched::{CloneFlags, setns};

use crate::command::{run, succeed};

/// The script that starts and stops it.
pub const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tools/stock");

/// A running stock cluster with the images `busybox:1` and `debian:12`; dropping it removes it.
pub struct Stock {
    directory: tempfile::TempDir,
}

impl Stock {
    /// Starts it, and moves the calling thread into its network namespace, where alone it can be reached.
    ///
    /// # Panics
    /// When it does not start.
    pub fn up() -> Self {
        Self::with_etcd(None)
    }

    /// The same with the etcd program at this absolute path, instead of the one on the `PATH`.
    ///
    /// # Panics
    /// When it does not start.
    pub fn with_etcd(etcd: Option<&Path>) -> Self {
        let directory = tempfile::Builder::new().prefix("kontiki-stock-").tempdir().expect("a temporary directory");
        let stock = Self { directory };
        let mut up = script("up", &stock.dir());
        if let Some(etcd) = etcd {
            symlink(etcd, stock.directory.path().join("etcd")).expect("a link in the temporary directory");
            let mut path = stock.directory.path().as_os_str().to_owned();
            path.push(":");
            path.push(env::var_os("PATH").unwrap_or_default());
            up.env("PATH", path);
        }
        succeed(&mut up);
        let pid = fs::read_to_string(stock.dir().join("pid")).expect("tools/stock writes its process ID");
        let namespace = File::open(format!("/proc/{}/ns/net", pid.trim())).expect("the stock cluster runs");
        setns(namespace, CloneFlags::CLONE_NEWNET).expect("entering a network namespace needs root");
        stock
    }

    /// Its directory, which holds `kubeconfig` and the logs.
    pub fn dir(&self) -> PathBuf {
        self.directory.path().join("cluster")
    }

    /// The IDs of its processes with this name, as the kernel has it (at most 15 bytes).
    pub fn pids(&self, name: &str) -> Vec<i32> {
        let list = succeed(&mut script("processes", &self.dir()));
        let processes = list.lines().filter_map(|line| line.split_once(' '));
        processes.filter(|(_, found)| *found == name).filter_map(|(pid, _)| pid.parse().ok()).collect()
    }
}

impl Drop for Stock {
    fn drop(&mut self) {
        if self.dir().exists() {
            let said = run(&mut script("down", &self.dir()));
            assert!(said.success || std::thread::panicking(), "tools/stock down failed:\n{}", said.all());
        }
    }
}

fn script(action: &str, dir: &Path) -> Command {
    let mut command = Command::new(SCRIPT);
    command.arg(action).arg(dir);
    command
}

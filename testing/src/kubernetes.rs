//! Finds Kubernetes' own binaries, for comparison and compatibility tests.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crate::free_address;

/// Where `tools/bootstrap` lays them.
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tools/kubernetes");

/// Where one of them is: `kube-apiserver`, `kube-controller-manager`, `kube-scheduler`.
pub fn program(name: &str) -> PathBuf {
    Path::new(FOLDER).join(name)
}

/// A process that ends when this goes, with what it says in a file.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts it.
    ///
    /// # Errors
    /// When there is no such program, or its log cannot be written.
    pub fn spawn(command: &mut Command, log: &Path) -> io::Result<Self> {
        let log = File::create(log)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn().map(Self)
    }

    /// Its id.
    pub fn id(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself; then there is nothing to end.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts one member of etcd without certificates on the loopback; also where it listens.
///
/// # Errors
/// When etcd is not installed.
pub fn etcd(folder: &Path) -> io::Result<(Process, String)> {
    let (client, peer) = (format!("http://{}", free_address()), format!("http://{}", free_address()));
    let mut command = Command::new("etcd");
    command.arg(format!("--data-dir={}", folder.join("etcd").display()));
    command.arg(format!("--listen-client-urls={client}")).arg(format!("--advertise-client-urls={client}"));
    command.arg(format!("--listen-peer-urls={peer}")).arg(format!("--initial-advertise-peer-urls={peer}"));
    command.arg(format!("--initial-cluster=default={peer}"));
    Ok((Process::spawn(&mut command, &folder.join("etcd.log"))?, client))
}

/// The command for a kube-apiserver that listens on this port of the loopback and has its certificates in `pki`: `ca.crt` of
/// whom it trusts, `server.crt` and `server.key` of its own. Where it keeps its data is for the caller to add.
pub fn kube_apiserver(port: u16, pki: &Path) -> Command {
    let mut command = Command::new(program("kube-apiserver"));
    command.arg(format!("--secure-port={port}")).arg("--bind-address=127.0.0.1");
    command.arg("--service-cluster-ip-range=10.96.0.0/16").arg("--authorization-mode=Node,RBAC");
    command.arg("--service-account-issuer=https://kubernetes.default.svc").arg("--allow-privileged=true");
    for (flag, file) in [
        ("client-ca-file", "ca.crt"),
        ("tls-cert-file", "server.crt"),
        ("tls-private-key-file", "server.key"),
        ("service-account-key-file", "server.crt"),
        ("service-account-signing-key-file", "server.key"),
    ] {
        command.arg(format!("--{flag}={}", pki.join(file).display()));
    }
    command
}

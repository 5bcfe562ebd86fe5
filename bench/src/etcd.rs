//! Runs etcd on the loopback with its own defaults: three members over mutual TLS, or a single one without TLS.
//!
//! Every flag exists in etcd 3.4, 3.5 and 3.6.

use std::{
    fs::{File, OpenOptions},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::OnceLock,
};

use anyhow::{Context as _, Result};
use kontiki_access::etcd::Access as EtcdAccess;
use kontiki_pki::{Authority, Leaf};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::{free_address, kubernetes::Process};

use super::{processes, server::Members};

const NOT_INSTALLED: &str = "cannot start etcd: install Debian's etcd-server, or name a program with --etcd";

static CHOSEN: OnceLock<PathBuf> = OnceLock::new();

/// The flag that chooses the etcd program.
#[derive(clap::Args)]
pub struct Choice {
    /// The path of the etcd program; defaults to the etcd on the PATH
    #[arg(long, value_name = "PROGRAM", env = "KONTIKI_BENCH_ETCD")]
    etcd: Option<PathBuf>,
}

impl Choice {
    /// Makes it the program of every etcd that this process starts.
    ///
    /// # Errors
    /// When there is no such file, or a program is chosen already.
    pub fn apply(&self) -> Result<()> {
        let Some(program) = &self.etcd else { return Ok(()) };
        let missing = || format!("{} is missing: correct --etcd or KONTIKI_BENCH_ETCD", program.display());
        let program = std::fs::canonicalize(program).with_context(missing)?;
        anyhow::ensure!(CHOSEN.set(program).is_ok(), "etcd is chosen already");
        Ok(())
    }
}

/// The absolute path of the program, if a [`Choice`] has named one.
pub fn chosen() -> Option<&'static Path> {
    CHOSEN.get().map(PathBuf::as_path)
}

fn command() -> Command {
    Command::new(chosen().unwrap_or(Path::new("etcd")))
}

/// The version of the program, such as `3.6.13`.
///
/// # Errors
/// When it does not run.
pub fn version() -> Result<String> {
    processes::version(command()).context(NOT_INSTALLED)
}

/// Starts a single member without TLS, with its data in `folder`. Also returns its client URL.
pub(crate) fn single(folder: &Path) -> Result<(Process, String)> {
    let (client, peer) = (format!("http://{}", free_address()), format!("http://{}", free_address()));
    let mut command = command();
    command.args(member_flags("single", folder, &client, &peer)).arg(format!("--initial-cluster=single={peer}"));
    Ok((Process::spawn(&mut command, &folder.join("etcd.log")).context(NOT_INSTALLED)?, client))
}

/// A member's name, its data directory in `folder`, and its URLs.
fn member_flags(name: &str, folder: &Path, client: &str, peer: &str) -> Vec<String> {
    vec![
        format!("--name={name}"),
        format!("--data-dir={}", folder.join(name).display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
    ]
}

/// Running members; dropping them ends them.
pub struct Etcd {
    members: Vec<Member>,
    access: EtcdAccess,
    urls: Vec<String>,
}

struct Member {
    arguments: Vec<String>,
    log: PathBuf,
    process: Child,
}

impl Member {
    fn start(arguments: Vec<String>, log: PathBuf) -> Result<Self> {
        let process = spawn(&arguments, &log)?;
        Ok(Self { arguments, log, process })
    }

    fn pid(&self) -> Result<Pid> {
        Ok(Pid::from_raw(self.process.id().try_into()?))
    }
}

fn spawn(arguments: &[String], log: &Path) -> Result<Child> {
    let log: File = OpenOptions::new().create(true).append(true).open(log)?;
    let mut command = command();
    command.args(arguments).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.spawn().context(NOT_INSTALLED)
}

/// Writes an authority, a server's and a client's certificate for the loopback into `folder`.
///
/// # Errors
/// When the directory cannot be written.
pub fn certificates(folder: &Path) -> Result<()> {
    let authority = Authority::generate("bench")?;
    let leaf = Leaf {
        common_name: "bench".into(),
        dns_names: vec!["localhost".into()],
        addresses: vec![[127, 0, 0, 1].into()],
        server: true,
        client: true,
        ..Leaf::default()
    };
    authority.issue(&leaf)?.save(folder, "server")?;
    EtcdAccess { authority: authority.cert().to_owned(), identity: authority.issue(&leaf)? }.save(folder)
}

impl Etcd {
    /// Starts three members whose data lies in `folder`, with the certificates of [`certificates`] in `pki`.
    ///
    /// # Errors
    /// When etcd is not installed.
    pub fn start(folder: &Path, pki: &Path) -> Result<Self> {
        let new_urls = || -> Vec<String> { (0..3).map(|_| format!("https://{}", free_address())).collect() };
        let (urls, peers) = (new_urls(), new_urls());
        let cluster: Vec<String> = peers.iter().enumerate().map(|(n, peer)| format!("e{n}={peer}")).collect();
        let file = |name: &str| pki.join(name).to_string_lossy().into_owned();
        let mut members = Vec::new();
        for (n, (client, peer)) in urls.iter().zip(&peers).enumerate() {
            let mut arguments = member_flags(&format!("e{n}"), folder, client, peer);
            arguments.extend([
                format!("--initial-cluster={}", cluster.join(",")),
                "--client-cert-auth".into(),
                "--peer-client-cert-auth".into(),
                format!("--trusted-ca-file={}", file("ca.crt")),
                format!("--cert-file={}", file("server.crt")),
                format!("--key-file={}", file("server.key")),
                format!("--peer-trusted-ca-file={}", file("ca.crt")),
                format!("--peer-cert-file={}", file("server.crt")),
                format!("--peer-key-file={}", file("server.key")),
            ]);
            members.push(Member::start(arguments, folder.join(format!("e{n}.log")))?);
        }
        Ok(Self { members, access: EtcdAccess::load(pki)?, urls })
    }
}

impl Members for Etcd {
    fn access(&self) -> &EtcdAccess {
        &self.access
    }

    fn urls(&self) -> &[String] {
        &self.urls
    }

    fn pid(&self, member: usize) -> Result<i32> {
        self.members[member].pid().map(Pid::as_raw)
    }

    fn end(&mut self, member: usize, signal: Signal) -> Result<()> {
        Ok(kill(self.members[member].pid()?, signal)?)
    }

    fn start(&mut self) -> Result<()> {
        for member in &mut self.members {
            if member.process.try_wait()?.is_some() {
                member.process = spawn(&member.arguments, &member.log)?;
            }
        }
        Ok(())
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for Member { process, .. } in &mut self.members {
            // It may have ended by itself; then there is nothing to end.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

/// The port of a [`free_address`].
///
/// # Errors
/// Never.
pub fn free_port() -> Result<u16> {
    Ok(free_address().port())
}

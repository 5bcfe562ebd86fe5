//! Runs complete Kontiki masters on loopback, where their peers run too.
//!
//! The hosts of a `test_cluster::Cluster` are network namespaces on a bridge, which would add its cost to only one side.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use kontiki_access::etcd::Access as EtcdAccess;
use kontiki_pki::Pair;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testing::{eventually, free_address};

use super::{api::Endpoint, api_servers::ready, processes, server::Members, test_clusters::administrator};

/// How long a first master may take to write its certificates and tokens.
const BIRTH_TIMEOUT: Duration = Duration::from_secs(10);

/// Running masters of one cluster; dropping them ends them.
pub struct Masters {
    /// They end before their directory goes.
    masters: Vec<Master>,
    folder: tempfile::TempDir,
    program: PathBuf,
    logs: PathBuf,
    endpoints: Vec<Endpoint>,
    access: EtcdAccess,
    urls: Vec<String>,
}

struct Master {
    name: String,
    /// Of the Kubernetes API, of etcd's, and between masters.
    ports: [u16; 3],
    process: Child,
}

impl Masters {
    /// Starts so many masters of this program, without nodes, and returns once all of them are ready.
    ///
    /// # Errors
    /// When there is no such program, or a master does not serve.
    pub async fn start(program: &Path, count: usize) -> Result<Self> {
        Self::with_logs(program, count, None).await
    }

    /// The same, with the logs `m1.log` and so on in a directory that outlives the masters.
    pub(crate) async fn with_logs(program: &Path, count: usize, logs: Option<&Path>) -> Result<Self> {
        let program = std::fs::canonicalize(program).context("build it first: make build")?;
        let folder = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(".")?;
        let (first, logs) = (folder.path().join("m1"), logs.unwrap_or(folder.path()).to_owned());
        let pki = first.join("pki");
        let (mut masters, mut endpoints): (Vec<Master>, Vec<Endpoint>) = Default::default();
        for number in 1..=count {
            let name = format!("m{number}");
            let addresses = [free_address(), free_address(), free_address()];
            let ports = addresses.map(|address| address.port());
            let birth = match masters.first() {
                None => vec!["--init".to_owned()],
                Some(Master { ports: [api, ..], .. }) => {
                    let token = first.join("tokens/master");
                    eventually(BIRTH_TIMEOUT, async || std::fs::read(&token)).await;
                    vec![format!("--join=https://127.0.0.1:{api}"), format!("--token=@{}", token.display())]
                }
            };
            std::fs::write(logs.join(format!("{name}.log")), "")?;
            let process = spawn(&program, folder.path(), &logs, &name, ports, &birth)?;
            masters.push(Master { name, ports, process });
            let endpoint = async || administrator(addresses[0], &pki, "cluster-ca.crt");
            endpoints.push(eventually(BIRTH_TIMEOUT, endpoint).await);
            ready(&endpoints[number - 1]).await?;
        }
        let authority = std::fs::read_to_string(pki.join("store-ca.crt"))?;
        let access = EtcdAccess { authority, identity: Pair::load(&pki, "etcd-client")? };
        let urls = masters.iter().map(|master| format!("https://127.0.0.1:{}", master.ports[1])).collect();
        Ok(Self { program, logs, folder, masters, endpoints, access, urls })
    }

    /// Where their API servers listen.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The directory with the CAs and the administrator's certificate.
    pub fn pki(&self) -> PathBuf {
        self.folder.path().join("m1/pki")
    }

    /// Their processes.
    pub fn pids(&self) -> Vec<i32> {
        self.masters.iter().filter_map(|master| master.process.id().try_into().ok()).collect()
    }

    /// Kills the first master and starts it again; from the start of its process until it says that it is ready.
    ///
    /// # Errors
    /// When it does not come back.
    pub async fn restart(&mut self) -> Result<Duration> {
        self.masters[0].process.kill()?;
        self.masters[0].process.wait()?;
        let start = Instant::now();
        Members::start(self)?;
        ready(&self.endpoints[0]).await?;
        Ok(start.elapsed())
    }
}

fn spawn(program: &Path, folder: &Path, logs: &Path, name: &str, ports: [u16; 3], birth: &[String]) -> Result<Child> {
    let log = std::fs::OpenOptions::new().create(true).append(true).open(logs.join(format!("{name}.log")))?;
    let mut command = Command::new(program);
    command.args(["server", "--advertise-address=127.0.0.1", "--name", name, "--dir"]).arg(folder.join(name));
    for (flag, port) in ["api", "client", "peer"].into_iter().zip(ports) {
        command.arg(format!("--{flag}-port={port}"));
    }
    Ok(command.args(birth).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
}

impl Members for Masters {
    fn access(&self) -> &EtcdAccess {
        &self.access
    }

    fn urls(&self) -> &[String] {
        &self.urls
    }

    fn pid(&self, member: usize) -> Result<i32> {
        Ok(self.masters[member].process.id().try_into()?)
    }

    fn end(&mut self, member: usize, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.pid(member)?), signal)?)
    }

    fn start(&mut self) -> Result<()> {
        for master in &mut self.masters {
            if master.process.try_wait()?.is_some() {
                master.process = spawn(&self.program, self.folder.path(), &self.logs, &master.name, master.ports, &[])?;
            }
        }
        Ok(())
    }
}

impl Drop for Masters {
    fn drop(&mut self) {
        processes::end(&self.pids());
    }
}

impl Drop for Master {
    fn drop(&mut self) {
        // Most have ended by now, as they were told to.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

//! The baseline: kube-apiserver with one etcd member, both with their defaults.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use kontiki::pki::{Authority, Leaf};
use testing::kubernetes::{self, Process};

use super::{api::Endpoint, api_servers::ready, etcd::free_port};

/// Running processes; dropping them ends them.
pub struct KubeApiserver {
    processes: Vec<Process>,
    endpoint: Endpoint,
    ready_after: Duration,
}

impl KubeApiserver {
    /// Starts both with their data in `folder`, and returns once the API is ready.
    ///
    /// # Errors
    /// When one of them is not installed or does not serve.
    pub async fn start(folder: &Path) -> Result<Self> {
        let (etcd, url) = kubernetes::etcd(folder).context("install etcd: tools/bootstrap bench")?;
        let mut this = Self::over(&[format!("--etcd-servers={url}")], folder).await?;
        this.processes.push(etcd);
        Ok(this)
    }

    /// Starts kube-apiserver over a store that runs already, where these flags say. `folder` gets its certificates, and those
    /// of an administrator as `client.crt` and `client.key`.
    ///
    /// # Errors
    /// When it is not installed or does not serve.
    pub async fn over(store: &[String], folder: &Path) -> Result<Self> {
        let endpoint = certificates(folder)?;
        let mut command = kubernetes::kube_apiserver(endpoint.address.port(), folder);
        command.args(store);
        let start = Instant::now();
        let process = Process::spawn(&mut command, &folder.join("kube-apiserver.log"));
        let process = process.context("install kube-apiserver: tools/bootstrap bench")?;
        ready(&endpoint).await?;
        Ok(Self { processes: vec![process], endpoint, ready_after: start.elapsed() })
    }

    /// Where it listens.
    pub fn endpoints(&self) -> &[Endpoint] {
        std::slice::from_ref(&self.endpoint)
    }

    /// From the start of kube-apiserver until it was ready.
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Its processes, etcd's among them.
    pub fn pids(&self) -> Vec<i32> {
        self.processes.iter().filter_map(|process| process.id().try_into().ok()).collect()
    }
}

/// Writes the server's certificates, and returns how an administrator speaks to it.
fn certificates(folder: &Path) -> Result<Endpoint> {
    let authority = Authority::generate("bench")?;
    fs::write(folder.join("ca.crt"), authority.cert())?;
    let server = Leaf {
        common_name: "kube-apiserver".into(),
        dns_names: vec!["kubernetes".into()],
        server: true,
        ..Leaf::default()
    };
    authority.issue(&server)?.save(folder, "server")?;
    let administrator = Leaf {
        common_name: "admin".into(),
        organizations: vec!["system:masters".into()],
        client: true,
        ..Leaf::default()
    };
    let client = authority.issue(&administrator)?;
    client.save(folder, "client")?;
    let identity = Some((client.cert.as_bytes(), client.key.as_bytes()));
    let tls = kontiki::client_tls(authority.cert().as_bytes(), identity)?.into();
    Ok(Endpoint { address: ([127, 0, 0, 1], free_port()?).into(), tls })
}

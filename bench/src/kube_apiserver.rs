//! The baseline: one kube-apiserver on one etcd member, or three on three, all with their defaults.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use kontiki_pki::{Authority, Leaf};
use testing::{
    free_address,
    kubernetes::{self, Process},
};
use tokio_rustls::TlsConnector;

use super::{
    api::Endpoint,
    api_servers::ready,
    etcd::{self, Etcd},
    processes,
    server::{self, Members as _},
};

const NOT_INSTALLED: &str = "install kube-apiserver: tools/bootstrap bench";

/// The versions of kube-apiserver and etcd, as a sentence.
///
/// # Errors
/// When one of them does not run.
pub fn versions() -> Result<String> {
    let own = processes::version(Command::new(kubernetes::program("kube-apiserver"))).context(NOT_INSTALLED)?;
    Ok(format!("kube-apiserver is {own}, and etcd is {}.", etcd::version()?))
}

/// Running processes; dropping them ends them.
pub struct KubeApiserver {
    processes: Vec<Process>,
    /// The three members, which end after their clients.
    members: Option<Box<Etcd>>,
    endpoints: Vec<Endpoint>,
    ready_after: Duration,
}

impl KubeApiserver {
    /// Starts one kube-apiserver and one etcd member with their data in `folder`, and returns once the API is ready.
    ///
    /// # Errors
    /// When one of them is not installed or does not serve.
    pub async fn start(folder: &Path) -> Result<Self> {
        let (etcd, url) = etcd::single(folder)?;
        let mut this = Self::over(&[format!("--etcd-servers={url}")], folder).await?;
        this.processes.push(etcd);
        Ok(this)
    }

    /// Starts three of each in kubeadm's stacked topology: each kube-apiserver uses only its own member, over mutual TLS.
    ///
    /// # Errors
    /// When one of them is not installed or does not serve.
    pub async fn stacked(folder: &Path) -> Result<Self> {
        let pki = folder.join("etcd-pki");
        fs::create_dir(&pki)?;
        etcd::certificates(&pki)?;
        let members = Etcd::start(folder, &pki)?;
        server::all_serve(&members).await?;
        let flags = |url: &String| {
            vec![
                format!("--etcd-servers={url}"),
                format!("--etcd-cafile={}", pki.join("ca.crt").display()),
                format!("--etcd-certfile={}", pki.join("client.crt").display()),
                format!("--etcd-keyfile={}", pki.join("client.key").display()),
                // With one address and three ports, they would keep overwriting the endpoints of the Service `kubernetes`.
                "--endpoint-reconciler-type=none".to_owned(),
            ]
        };
        let flags: Vec<Vec<String>> = members.urls().iter().map(flags).collect();
        let mut this = Self::with_flags(&flags, folder).await?;
        this.members = Some(Box::new(members));
        Ok(this)
    }

    /// Starts kube-apiserver over a store that runs already, where these flags say. `folder` gets its certificates, and those
    /// of an administrator as `client.crt` and `client.key`.
    ///
    /// # Errors
    /// When it is not installed or does not serve.
    pub async fn over(store: &[String], folder: &Path) -> Result<Self> {
        Self::with_flags(&[store.to_vec()], folder).await
    }

    /// Starts one kube-apiserver for each list of flags, one after the other.
    async fn with_flags(all: &[Vec<String>], folder: &Path) -> Result<Self> {
        let tls = certificates(folder)?;
        let mut this =
            Self { processes: Vec::new(), members: None, endpoints: Vec::new(), ready_after: Duration::ZERO };
        for (number, flags) in all.iter().enumerate() {
            let endpoint = Endpoint { address: free_address(), tls: tls.clone() };
            let mut command = kubernetes::kube_apiserver(endpoint.address.port(), folder);
            // By default it advertises the address of the default route, and fails without one. No client uses this address.
            command.arg("--advertise-address=192.0.2.1").args(flags);
            let (start, log) = (Instant::now(), folder.join(format!("kube-apiserver-{number}.log")));
            this.processes.push(Process::spawn(&mut command, &log).context(NOT_INSTALLED)?);
            ready(&endpoint).await.with_context(|| format!("the log of kube-apiserver ends with:\n{}", tail(&log)))?;
            this.ready_after = start.elapsed();
            this.endpoints.push(endpoint);
        }
        Ok(this)
    }

    /// Where they listen.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// From the start of the last kube-apiserver until it was ready.
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// All processes; etcd's come last.
    pub fn pids(&self) -> Vec<i32> {
        let mut pids: Vec<i32> = self.processes.iter().filter_map(|process| process.id().try_into().ok()).collect();
        if let Some(members) = self.members.as_deref() {
            pids.extend(server::pids(members));
        }
        pids
    }
}

fn tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(10)..].join("\n")
}

/// Writes the server's certificates, and returns how an administrator speaks to it.
fn certificates(folder: &Path) -> Result<TlsConnector> {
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
    Ok(client::tls::client_config(authority.cert().as_bytes(), identity)?.into())
}

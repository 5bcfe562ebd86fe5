//! `kontiki proxy`: forwards the local port in the kubeconfig to a healthy master.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use clap::Args;
use client::{Kubeconfig, Masters, masters::Health};
use kontiki_access::{cluster::FolderArgs, proxy_cache};
use kontiki_host::{process::Process, runtime::block_on, shutdown};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub(crate) mod portable;

use portable::Portable;

const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// A kubeconfig that is missing this many times in a row is gone, and not just being rewritten.
const MISSES_MAX: u32 = 5;

/// Flags of `kontiki proxy`.
#[derive(Args, Clone, Debug)]
pub struct ProxyArgs {
    #[command(flatten)]
    pub(crate) source: CredentialArgs,
    /// Exit after this many minutes without a connection; 0 means never
    #[arg(long, default_value_t = 10)]
    pub(crate) idle_minutes: u32,
}

/// Which kubeconfig `kontiki credential` and `kontiki proxy` serve.
#[derive(Args, Clone, Debug)]
pub struct CredentialArgs {
    #[command(flatten)]
    pub(crate) folder: FolderArgs,
    /// Serve the file of `kontiki kubeconfig` that has this ID, not a cluster directory
    #[arg(long, value_parser = hex_id)]
    pub(crate) id: Option<String>,
}

/// Runs until it is idle for long enough, or told to end. A second proxy on the same port ends at once: the port is the lock.
pub fn run(args: ProxyArgs) -> Result<()> {
    block_on(serve(args))
}

async fn serve(args: ProxyArgs) -> Result<()> {
    kontiki_host::machine::use_all_descriptors();
    let idle = (args.idle_minutes > 0).then(|| Duration::from_secs(u64::from(args.idle_minutes) * 60));
    match &args.source.id {
        Some(id) => run_portable(id, idle).await,
        None => run_local(&args.source.folder.dir, idle).await,
    }
}

async fn run_local(dir: &Path, idle: Option<Duration>) -> Result<()> {
    let kubeconfig =
        Kubeconfig::read(&dir.join("kubeconfig")).context("is there a cluster? start one with `kontiki up`")?;
    let Some(listener) = listen(local_address(&kubeconfig)?).await? else { return Ok(()) };
    save_own_process(dir)?;
    let stop = shutdown::on_signal();
    let masters = masters(&kubeconfig, stop.clone())?;
    tokio::select! {
        () = client::proxy::run(listener, masters.clone(), idle, stop) => {}
        () = follow(dir, kubeconfig, &masters) => {}
    }
    Ok(())
}

async fn run_portable(id: &str, idle: Option<Duration>) -> Result<()> {
    let found = Portable::find(id)?;
    let Some(listener) = listen(found.address).await? else { return Ok(()) };
    let stop = shutdown::on_signal();
    let masters = Masters::start(found.masters().await?, found.access.tls()?, stop.clone());
    tokio::select! {
        () = client::proxy::run(listener, masters.clone(), idle, stop) => {}
        () = follow_portable(id, found, &masters) => tracing::info!("the kubeconfig is gone or has changed"),
    }
    Ok(())
}

/// `None` if the port is taken.
async fn listen(address: SocketAddr) -> Result<Option<TcpListener>> {
    match TcpListener::bind(address).await {
        Ok(listener) => {
            tracing::info!(%address, "proxying to the masters");
            Ok(Some(listener))
        }
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            tracing::info!(%address, "a proxy is already running");
            Ok(None)
        }
        Err(error) => Err(error).with_context(|| format!("cannot listen on {address}")),
    }
}

/// Remembers the masters that respond, for the next proxy. Returns when the kubeconfig is gone or says something else; the next
/// command then starts a proxy for what it says.
async fn follow_portable(id: &str, first: Portable, masters: &Masters) {
    let relevant = |it: &Portable| {
        let certificate = it.access.identity.as_ref().map(|pair| pair.cert.clone());
        (it.address, it.access.servers.clone(), it.access.authority.clone(), certificate)
    };
    let modified =
        || first.files.iter().map(|file| file.metadata().and_then(|it| it.modified()).ok()).collect::<Vec<_>>();
    let (mut misses, mut checked) = (0, None);
    let mut remembered = proxy_cache::discovered_masters(id);
    while misses < MISSES_MAX {
        tokio::time::sleep(RELOAD_EVERY).await;
        let now = Some(modified());
        if now != checked {
            match Portable::read(id, &first.files) {
                Ok(Some(read)) if relevant(&read) == relevant(&first) => (misses, checked) = (0, now),
                Ok(Some(_)) => return,
                Ok(None) | Err(_) => misses += 1,
            }
        }
        let ready = masters.list().into_iter().filter(|(_, health)| *health == Health::Ready);
        let ready: Vec<SocketAddr> = ready.map(|(address, _)| address).collect();
        // A master that is down is forgotten only when a new one appears: this machine may be the one that is offline.
        if ready.iter().any(|address| !remembered.contains(address)) {
            proxy_cache::remember_masters(id, &ready);
            remembered = ready;
        }
    }
}

/// Probes with what the kubeconfig says now: its certificate and its CAs may be replaced.
async fn follow(dir: &Path, mut known: Kubeconfig, masters: &Masters) {
    loop {
        tokio::time::sleep(RELOAD_EVERY).await;
        if let Some(changed) = Kubeconfig::read(&dir.join("kubeconfig")).ok().filter(|read| *read != known)
            && let Ok(tls) = tls(&changed)
        {
            masters.set_tls(tls);
            known = changed;
        }
    }
}

fn tls(kubeconfig: &Kubeconfig) -> Result<Arc<rustls::ClientConfig>> {
    let accesses = kubeconfig.masters();
    let first = accesses.first().context("the kubeconfig names no master: run `kontiki up` again")?;
    let identity = first.identity.as_ref().map(|(cert, key)| (cert.as_slice(), key.as_slice()));
    Ok(client::tls::client_config(&first.authority_pem, identity)?)
}

/// The masters that a kubeconfig names, probed from now on.
pub fn masters(kubeconfig: &Kubeconfig, stop: CancellationToken) -> Result<Masters> {
    let (accesses, tls) = (kubeconfig.masters(), tls(kubeconfig)?);
    let addresses = accesses.iter().map(|access| socket_address(&access.server)).collect::<Result<_>>()?;
    Ok(Masters::start(addresses, tls, stop))
}

/// The proxy's address in a local cluster's kubeconfig. The current context is the user's choice, and may lead elsewhere.
pub fn local_address(kubeconfig: &Kubeconfig) -> Result<SocketAddr> {
    let entry = kubeconfig.clusters.iter().find(|entry| entry.name == "kontiki");
    let entry = entry.context("the kubeconfig lacks the cluster \"kontiki\": delete the file, and run `kontiki up`")?;
    socket_address(&entry.cluster.server)
}

fn socket_address(url: &str) -> Result<SocketAddr> {
    let address = url.trim_prefix("https://");
    address.parse().with_context(|| format!("{url} in the kubeconfig is not https://<address>:<port>"))
}

fn save_own_process(dir: &Path) -> Result<()> {
    let own =
        i32::try_from(std::process::id()).ok().and_then(Process::find).context("/proc does not show this process")?;
    own.save(&dir.join("proxy.pid"))
}

/// It becomes the name of a directory.
fn hex_id(text: &str) -> Result<String, String> {
    let is_valid = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_valid { Ok(text.to_owned()) } else { Err("an ID has 16 hexadecimal digits".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_keeps_its_address_whichever_context_is_current() {
        let mut kubeconfig = Kubeconfig::for_cluster(&client::kubeconfig::Parts {
            name: "kontiki",
            authority_pem: b"ca",
            certificate_pem: b"certificate",
            key_pem: b"key",
            proxy_port: 20_001,
            credential: ("kontiki", &[]),
            masters: &[("m1".to_owned(), "https://10.213.0.11:6443".to_owned())],
        });
        for context in ["kontiki", "kontiki-m1", ""] {
            kubeconfig.current_context = context.to_owned();
            assert_eq!(local_address(&kubeconfig).unwrap().to_string(), "127.0.0.1:20001", "{context}");
        }
    }

    #[test]
    fn an_id_is_no_path() {
        assert!(hex_id("0123456789abcdef").is_ok());
        assert!(hex_id("../../../../../x").is_err());
    }
}

//! `kontiki credential`: kubectl's exec credential plugin. It starts the proxy if necessary, and prints the client
//! certificate as an `ExecCredential` (client.authentication.k8s.io/v1beta1).

use std::{
    fs::OpenOptions,
    net::SocketAddr,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use client::Kubeconfig;
use kontiki_access::proxy_cache;
use kontiki_host::files::PathContext as _;
use kontiki_host::process::Process;
use kontiki_host::runtime::block_on;
use kontiki_pki::Pair;
use serde_json::json;
use tokio::{net::TcpStream, time::Instant};

use crate::proxy::{self, CredentialArgs, portable::Portable};

/// How long a proxy may take until it listens.
const PROXY_START_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(5);

/// The credential, as one line of JSON.
pub fn exec_credential(args: &CredentialArgs) -> Result<String> {
    block_on(credential(args))
}

async fn credential(args: &CredentialArgs) -> Result<String> {
    let Pair { cert, key } = match &args.id {
        Some(id) => of_portable(id).await?,
        None => of_directory(&args.folder.dir).await?,
    };
    let credential = json!({
        "apiVersion": "client.authentication.k8s.io/v1beta1",
        "kind": "ExecCredential",
        "status": {"clientCertificateData": cert, "clientKeyData": key},
    });
    Ok(credential.to_string())
}

async fn of_directory(dir: &Path) -> Result<Pair> {
    let kubeconfig =
        Kubeconfig::read(&dir.join("kubeconfig")).context("is there a cluster? start one with `kontiki up`")?;
    ensure_proxy(dir, proxy::local_address(&kubeconfig)?).await?;
    let accesses = kubeconfig.masters();
    let identity = accesses.into_iter().next().and_then(|access| access.identity);
    let (cert, key) = identity.context("the kubeconfig has no client certificate: regenerate it with `kontiki up`")?;
    Ok(Pair { cert: String::from_utf8(cert)?, key: String::from_utf8(key)? })
}

async fn of_portable(id: &str) -> Result<Pair> {
    let found = Portable::find(id)?;
    found.access.check_expiry()?;
    if TcpStream::connect(found.address).await.is_err() {
        // What would end the proxy is reported here, where the user sees it.
        found.access.tls()?;
        found.access.addresses().await?;
        let mut command = proxy_command()?;
        command.arg(format!("--id={id}")).env("KUBECONFIG", std::env::join_paths(&found.files)?).current_dir("/");
        let log = proxy_cache::dir(id).map_or_else(|| "/dev/null".into(), |dir| dir.join("proxy.log"));
        start(command, &log, found.address).await?;
    }
    found.access.identity.context("the kubeconfig has no client certificate: get a new one with `kontiki kubeconfig`")
}

/// Starts the proxy of the cluster in `dir` unless its port answers.
pub async fn ensure_proxy(dir: &Path, address: SocketAddr) -> Result<()> {
    if TcpStream::connect(address).await.is_ok() {
        return Ok(());
    }
    let mut command = proxy_command()?;
    command.arg("--dir").arg(dir);
    start(command, &dir.join("proxy.log"), address).await?;
    // It records itself only once it has the port. Until then, `kontiki down` would not find it.
    let deadline = Instant::now() + PROXY_START_TIMEOUT;
    while Instant::now() < deadline && !Process::load(&dir.join("proxy.pid")).is_some_and(|proxy| proxy.is_alive()) {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

fn proxy_command() -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program's executable")?);
    command.arg("proxy");
    Ok(command)
}

async fn start(mut command: Command, log: &Path, address: SocketAddr) -> Result<()> {
    let file = OpenOptions::new().create(true).append(true).open(log);
    let file = file.cannot("write", log)?;
    command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0);
    let mut proxy = command.spawn().context("cannot start the proxy")?;
    let deadline = Instant::now() + PROXY_START_TIMEOUT;
    while TcpStream::connect(address).await.is_err() {
        // It ends without an error if another proxy has taken the port.
        if proxy.try_wait()?.is_some_and(|status| !status.success()) {
            bail!("the proxy has failed: see {}", log.display());
        }
        if Instant::now() > deadline {
            bail!("the proxy does not respond at {address}: see {}", log.display());
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_that_fails_at_once_is_reported_without_the_timeout() {
        // Nobody can listen on port 0.
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let error = block_on(start(Command::new("false"), Path::new("/dev/null"), nowhere)).unwrap_err();
        assert_eq!(error.to_string(), "the proxy has failed: see /dev/null");
    }
}

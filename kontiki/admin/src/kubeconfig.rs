//! `kontiki kubeconfig`: a self-contained kubeconfig with a new client certificate.
//!
//! Its current context goes through `kontiki proxy` on the client's machine, or, in the plain form, to one address. A further context
//! for each master goes straight there.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use client::{Kubeconfig, kubeconfig::Parts};
use kontiki_access::{
    api_access::host_and_port,
    kubeconfig,
    operation::{
        Operation,
        kubeconfigs::{Issued, Request},
    },
};
use kontiki_host::flags::long_duration;
use kontiki_pki::{Pair, identity, random};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};

use crate::session::ClusterArgs;

const INSTALL_HINT: &str = "This kubeconfig needs kontiki, which fails over between the masters. Install it, or choose one \
                            master's context, or get a file from `kontiki kubeconfig --plain`.";

/// Flags of `kontiki kubeconfig`.
#[derive(Args, Clone, Debug)]
pub struct KubeconfigArgs {
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
    /// The user's name [default: kubernetes-admin, in the group system:masters]
    #[arg(long)]
    pub(crate) user: Option<String>,
    /// A group of the user; repeatable
    #[arg(long = "group", value_name = "GROUP", requires = "user")]
    pub(crate) groups: Vec<String>,
    /// How long the certificate is valid, such as 8h or 30d
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = long_duration)]
    pub(crate) lifetime: Duration,
    /// The cluster's name in the file; give each cluster its own if you merge their files
    #[arg(long, default_value = "kontiki")]
    pub(crate) name: String,
    /// For clients without kontiki: point at the --api-vip address, or else at one master
    #[arg(long)]
    pub(crate) plain: bool,
    /// Like --plain, but point at this name or address, such as that of a load balancer
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) server: Option<String>,
    /// The kontiki executable on the client's machine [default: kontiki if that is on PATH here, or else this executable]
    #[arg(long, value_name = "PATH", conflicts_with_all = ["plain", "server"])]
    pub(crate) command: Option<PathBuf>,
    /// The loopback port of the proxy on the client's machine [default: a random one from 20000 to 29999]
    #[arg(long, value_name = "PORT", conflicts_with_all = ["plain", "server"], value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) proxy_port: Option<u16>,
}

/// Where the current context points.
enum Route {
    /// To the proxy, which `command credential --id=<id>` starts.
    Proxy { command: String, id: String, port: u16 },
    /// To this URL. `is_certified`: the serving certificate has its host.
    Plain { server: String, is_certified: bool },
}

/// The text of the file.
pub async fn run(args: KubeconfigArgs) -> Result<String> {
    let administrator = identity::administrator();
    let user = args.user.clone().unwrap_or(administrator.common_name);
    let groups = if args.user.is_some() { args.groups.clone() } else { administrator.organizations };
    let (csr, key) = kontiki_pki::signing_request()?;
    let request = Request { user: user.clone(), groups, seconds: args.lifetime.as_secs(), csr };
    request.check()?;
    let is_name = (1..=253).contains(&args.name.len()) && args.name.chars().all(is_safe);
    ensure!(is_name, "--name takes 1 to 253 letters, digits and characters of \"-_.:@\"");

    let issued: Issued = args.target.connect().await?.perform(Operation::IssueCertificate(request)).await?;
    let route = route(&args, &issued)?;
    let pair = Pair { cert: issued.certificate, key }.for_kubeconfig()?;
    let until = pair.validity(&issued.authority)?.until;

    let name = match &args.user {
        Some(user) => format!("{}@{}", user.replace(|it| !is_safe(it), "_"), args.name),
        None => args.name.clone(),
    };
    let kubeconfig = assemble(&name, &issued.authority, &pair, &issued.masters, route);
    let text = kubeconfig.to_yaml().map_err(|reason| anyhow!(reason))?;
    kontiki_access::output::keep_private();
    Ok(format!("# Holds the private key of the user {user:?}. Valid until {until}.\n{text}"))
}

fn is_safe(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.:@".contains(character)
}

fn route(args: &KubeconfigArgs, issued: &Issued) -> Result<Route> {
    if !args.plain && args.server.is_none() {
        let command = args.command.clone().map_or_else(default_command, Ok)?.to_string_lossy().into_owned();
        // Below the ranges of NodePorts and of ephemeral ports.
        let port = args.proxy_port.unwrap_or_else(|| rand::random_range(20_000..30_000));
        return Ok(Route::Proxy { command, id: format!("{:016x}", random::random_id()?), port });
    }
    let server = match &args.server {
        Some(server) => server_url(server, issued.address.port()).context("--server")?,
        None => format!("https://{}", issued.address),
    };
    Ok(Route::Plain { is_certified: is_certified(&issued.serving, &host_and_port(&server)?.0), server })
}

/// A host without a port gets the API's; a whole URL stays as it is.
fn server_url(given: &str, api_port: u16) -> Result<String> {
    if let Ok(address) = given.parse::<IpAddr>() {
        return Ok(format!("https://{}", SocketAddr::new(address, api_port)));
    }
    if given.contains("://") {
        return host_and_port(given).map(|_| given.trim_end_matches('/').to_owned());
    }
    let url = format!("https://{}", given.trim_end_matches('/'));
    Ok(if host_and_port(&url)?.1.is_some() { url } else { format!("{url}:{api_port}") })
}

fn is_certified(certificate: &str, host: &str) -> bool {
    let (Ok(der), Ok(name)) = (CertificateDer::from_pem_slice(certificate.as_bytes()), ServerName::try_from(host))
    else {
        return false;
    };
    let parsed = rustls::server::ParsedCertificate::try_from(&der);
    parsed.is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, &name).is_ok())
}

/// An installed kontiki is expected on the client's PATH too. One that is not installed is found only where it is.
fn default_command() -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| dir.join("kontiki").is_file()) {
        return Ok("kontiki".into());
    }
    std::env::current_exe().context("cannot find this executable: name it with --command")
}

fn assemble(name: &str, authority: &str, pair: &Pair, masters: &[(String, String)], route: Route) -> Kubeconfig {
    let (command, arguments, proxy_port) = match &route {
        Route::Proxy { command, id, port } => {
            (command.as_str(), vec!["credential".to_owned(), format!("--id={id}")], *port)
        }
        Route::Plain { .. } => ("", Vec::new(), 0),
    };
    let mut file = Kubeconfig::for_cluster(&Parts {
        name,
        authority_pem: authority.as_bytes(),
        certificate_pem: pair.cert.as_bytes(),
        key_pem: pair.key.as_bytes(),
        proxy_port,
        credential: (command, &arguments),
        masters,
    });
    // Not `<name>-admin`, as in a cluster of `kontiki up`: the user may be anybody.
    let certificate = format!("{name}{}", kubeconfig::CERTIFICATE_SUFFIX);
    for entry in &mut file.users {
        entry.name = if entry.user.exec.is_some() { name.to_owned() } else { certificate.clone() };
        if let Some(exec) = &mut entry.user.exec {
            exec.install_hint = Some(INSTALL_HINT.to_owned());
        }
    }
    for entry in &mut file.contexts {
        let is_proxied = entry.name == name && matches!(route, Route::Proxy { .. });
        entry.context.user = if is_proxied { name.to_owned() } else { certificate.clone() };
    }
    if let Route::Plain { server, is_certified } = route {
        file.users.retain(|entry| entry.user.exec.is_none());
        if let Some(entry) = file.clusters.iter_mut().find(|entry| entry.name == name) {
            entry.cluster.server = server;
            // Not every client knows this field, so it stays only where it is needed.
            entry.cluster.tls_server_name.take_if(|_| is_certified);
        }
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_access::kubeconfig::Merged;

    fn written(route: Route) -> (Kubeconfig, Merged) {
        let masters = [1, 2].map(|n| (format!("m{n}"), format!("https://10.0.0.{n}:6443")));
        let file = assemble("alice@prod", "ca", &Pair { cert: "cert".into(), key: "key".into() }, &masters, route);
        let dir = tempfile::tempdir().unwrap();
        file.write(&dir.path().join("config")).unwrap();
        (file, Merged::read(&[dir.path().join("config")]).unwrap())
    }

    #[test]
    fn the_proxy_finds_the_masters_and_the_certificate_by_the_id() {
        let (_, read) = written(Route::Proxy { command: "kontiki".into(), id: "ab".into(), port: 20_001 });
        assert_eq!((read.context_with_id("ab"), read.context_with_id("cd")), (Some("alice@prod"), None));
        assert_eq!(read.server(None).unwrap(), "https://127.0.0.1:20001");
        let access = read.access(None).unwrap();
        assert_eq!(access.servers, ["https://10.0.0.1:6443", "https://10.0.0.2:6443"]);
        assert_eq!(access.identity.unwrap().key, "key");
        assert_eq!(read.access(Some("alice@prod-m2")).unwrap().servers, ["https://10.0.0.2:6443"]);
    }

    #[test]
    fn the_plain_form_runs_no_command() {
        for is_certified in [true, false] {
            let (file, read) = written(Route::Plain { server: "https://api.example:6443".into(), is_certified });
            assert!(file.users.iter().all(|entry| entry.user.exec.is_none()));
            assert_eq!(file.clusters[0].cluster.tls_server_name.is_none(), is_certified);
            assert_eq!(read.access(None).unwrap().servers, ["https://api.example:6443"]);
        }
    }

    #[test]
    fn a_server_without_a_port_gets_that_of_the_api() {
        for (given, url) in [
            ("api.example", "https://api.example:6443"),
            ("api.example:443", "https://api.example:443"),
            ("https://api.example/", "https://api.example"),
            ("fd00::1", "https://[fd00::1]:6443"),
        ] {
            assert_eq!(server_url(given, 6443).unwrap(), url);
        }
        assert!(["", "http://a", "a b", "a/b"].iter().all(|bad| server_url(bad, 6443).is_err()));
    }
}

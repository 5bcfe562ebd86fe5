//! Has a master carry out an administrator's operations, through the API's port, where they are authorized and audited.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use http::Method;
use http_body_util::Full;
use kontiki_access::{
    admin::{Admin, MasterDir},
    api_access::{self, ApiAccess},
    cluster::clusters::dir_parser,
    connection::{Connection, TargetArgs, server_dir},
    operation::{Operation, backups::SAVE_TIMEOUT},
};
use kontiki_pki::Pair;
use serde::de::DeserializeOwned;

use crate::{any_master::AnyMaster, cluster::has_code, master_dir::AdminArgs};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The status of a POST to a path that a master does not know.
const NO_ROUTE: u16 = 405;
/// The audit log's name for whoever has a master's directory.
const ROOT_USER: &str = "kontiki:root";

/// Which cluster a command acts on. Unlike [`TargetArgs`], these flags may also precede a subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct ClusterArgs {
    /// A master's or a local cluster's directory [default: $KUBECONFIG, .kontiki, /var/lib/kontiki/server or ~/.kube/config]
    #[arg(long, global = true, env = "KONTIKI_SERVER_DIR", value_parser = dir_parser())]
    pub(crate) dir: Option<PathBuf>,
    /// Reach the cluster through this administrator's kubeconfig
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: the current one]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
}

/// What this machine has of a cluster.
pub(crate) enum Credentials {
    Directory(AdminArgs),
    Kubeconfig(ApiAccess),
}

impl ClusterArgs {
    pub(crate) fn find(&self) -> Result<Credentials> {
        let dir = self.dir.clone().or_else(|| std::env::var_os("KONTIKI_DIR").map(PathBuf::from));
        let target = TargetArgs { dir, kubeconfig: self.kubeconfig.clone(), context: self.context.clone() };
        let connection = Connection::find(&target)?;
        Ok(match &connection {
            // The kubeconfig that `kontiki install` writes stands for the master's directory, which works without a server.
            Connection::Remote(access) if is_of_own_master(access) => {
                Credentials::Directory(AdminArgs { dir: Some(server_dir()) })
            }
            Connection::Remote(access) => Credentials::Kubeconfig(access.clone()),
            // Only root can read the masters' directories.
            Connection::Local(cluster, _) if MasterDir::all_of(cluster).is_empty() => {
                Credentials::Kubeconfig(connection.api()?)
            }
            _ => Credentials::Directory(AdminArgs::of(&connection)),
        })
    }

    pub(crate) async fn connect(&self) -> Result<Session> {
        match self.find()? {
            Credentials::Directory(args) => Session::of_directory(&args).await,
            Credentials::Kubeconfig(access) => Ok(Session::Remote(access)),
        }
    }
}

fn is_of_own_master(access: &ApiAccess) -> bool {
    let own = Pair::load(&server_dir().join("pki"), "admin").ok();
    own.zip(access.identity.as_ref()).is_some_and(|(own, given)| own.cert.trim() == given.cert.trim())
}

/// Where operations go.
pub(crate) enum Session {
    /// To the master whose directory this machine has.
    Master(Box<Admin>),
    /// To the first master that has a quorum.
    Remote(ApiAccess),
}

impl Session {
    pub(crate) async fn of_directory(args: &AdminArgs) -> Result<Self> {
        Ok(Self::Master(Box::new(args.connect().await?)))
    }

    pub(crate) async fn perform<T: DeserializeOwned>(&self, operation: Operation) -> Result<T> {
        let limit = if matches!(operation, Operation::SaveBackup) { SAVE_TIMEOUT + TIMEOUT } else { TIMEOUT };
        let request = Request { url: operation.url()?, body: serde_json::to_vec(&operation)?.into(), limit };
        let admin = match self {
            Self::Remote(access) => return request.send_to_any(access).await,
            Self::Master(admin) => admin,
        };

        let own = &admin.via.master;
        let access = admin.api_access(ROOT_USER).await?;
        match request.send(&access, (own.address, own.ports.api).into()).await {
            // A master of 0.5.0 lacks the route. Its directory must still give access before an upgrade, and after a rollback.
            Err(error) if has_code(&error, NO_ROUTE) => Ok(serde_json::from_value(operation.perform(admin).await?)?),
            response => response,
        }
    }
}

/// Sends a request without a body to the first master that serves it.
pub(crate) async fn request<T: DeserializeOwned>(access: &ApiAccess, path: &str) -> Result<T> {
    Request { url: path.to_owned(), body: Bytes::new(), limit: TIMEOUT }.send_to_any(access).await
}

struct Request {
    url: String,
    body: Bytes,
    limit: Duration,
}

impl Request {
    async fn send_to_any<T: DeserializeOwned>(&self, access: &ApiAccess) -> Result<T> {
        AnyMaster::of(access).await?.ask(|address| self.send(access, address)).await
    }

    async fn send<T: DeserializeOwned>(&self, access: &ApiAccess, address: SocketAddr) -> Result<T> {
        match access.send(address, Method::POST, &self.url, Full::new(self.body.clone()), self.limit).await {
            Err(error) if has_code(&error, NO_ROUTE) => Err(error)
                .context("it is older than 0.6.0, so upgrade it, or run this command on it as root with --dir"),
            response => api_access::json(response?).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kontiki_pki::{Authority, Leaf};
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn a_master_without_the_route_is_called_too_old() {
        let authority = Authority::generate("ca").unwrap();
        let dns_names = vec![client::masters::SERVER_NAME.to_owned()];
        let own =
            authority.issue(&Leaf { common_name: "m".into(), dns_names, server: true, ..Leaf::default() }).unwrap();
        let chain = vec![CertificateDer::from_pem_slice(own.cert.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
        let tls = rustls::ServerConfig::builder_with_provider(tls_provider::provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.with_single_cert(chain, key).unwrap()));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = vec![format!("https://{}", listener.local_addr().unwrap())];
        tokio::spawn(async move {
            let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            stream.read_u8().await.unwrap();
            stream.write_all(b"HTTP/1.1 405 Method Not Allowed\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            stream.flush().await.unwrap();
            stream.read_to_end(&mut Vec::new()).await.ok();
        });

        let authority = authority.cert().to_owned();
        let session = Session::Remote(ApiAccess { servers, authority, identity: None, token: None, plugin: None });
        let error = session.perform::<String>(Operation::ListTokens).await.unwrap_err();
        assert!(error.to_string().contains("older than 0.6.0"), "{error:#}");
    }
}

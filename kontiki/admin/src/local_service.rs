//! The masters and agents on this machine, which root reaches without a cluster.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail};
use apimachinery::text::printable;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use kontiki_access::{cluster::Cluster, connection::server_dir, service_log::ServiceLog};
use kontiki_host::{config_file, machine};
use kontiki_pki::identity::{Master, Node};
use kube::client::Body;

use crate::image::AGENT_DIR;

const TIMEOUT: Duration = Duration::from_secs(10);
const BODY_BYTES_MAX: usize = 32 << 20;

/// A master or an agent, which need not run.
#[derive(Clone)]
pub(crate) struct LocalService {
    /// `server` or `agent`.
    pub(crate) role: &'static str,
    pub(crate) name: String,
    dir: PathBuf,
}

impl LocalService {
    pub(crate) fn of_cluster(cluster: &Cluster) -> Vec<Self> {
        let mut all = Vec::new();
        for host in &cluster.hosts {
            let dir = cluster.host_dir(&host.name);
            all.extend(host.roles().map(|role| Self { role, name: host.name.clone(), dir: dir.join(role) }));
        }
        all
    }

    /// The service in the given directory, or else those in the configured ones.
    pub(crate) fn installed(given: Option<&Path>) -> Vec<Self> {
        let configured = || config_file::directory(&config_file::path(), "agent-dir");
        let agent_dir = std::env::var_os("KONTIKI_AGENT_DIR").map(PathBuf::from).or_else(configured);
        let defaults = [("server", server_dir()), ("agent", agent_dir.unwrap_or_else(|| AGENT_DIR.into()))];

        let found = defaults.into_iter().filter_map(|(role, default)| {
            let dir = given.map_or(default, Path::to_owned);
            let name = match role {
                "server" => Master::load(&dir).ok().flatten().map(|master| master.name),
                _ => Node::load(&dir).ok().flatten().map(|node| node.name),
            };
            // A service that cannot join has no name yet, but a log.
            let name = name.or_else(|| machine::name(None).ok().filter(|_| given.is_none() && dir.exists()))?;
            Some(Self { role, name, dir })
        });
        found.collect()
    }

    pub(crate) fn log(&self) -> ServiceLog {
        ServiceLog::of(self.role, &self.dir)
    }

    /// Sends a request to an agent's socket, on a new connection. A refusal is an error.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        let stream = node_agent::connect_locally(&self.dir.join("state")).map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => self.unavailable("does not run"),
            _ => anyhow!("cannot reach the agent of {}: {error}", self.name),
        })?;
        let (mut sender, _) = client_base::http1::handshake(stream).await?;
        accepted(sender.send_request(request).await?).await
    }

    /// The body of an agent's response.
    pub(crate) async fn get(&self, path: &str) -> Result<String> {
        let exchange = async { text(self.send(Request::get(path).body(Body::empty())?).await?).await };
        tokio::time::timeout(TIMEOUT, exchange).await.map_err(|_| self.unavailable("does not respond"))?
    }

    fn unavailable(&self, symptom: &str) -> anyhow::Error {
        let log = self.log();
        let command = match &log {
            ServiceLog::Journal(unit) => format!("systemctl restart {unit}"),
            ServiceLog::File(path) if path.parent() == self.dir.parent() => "kontiki up".to_owned(),
            ServiceLog::File(_) => "kontiki install".to_owned(),
        };
        anyhow!(
            "the agent of {} {symptom}: start it again with `{command}`. Its log is in {log}, and the containers' are in {}",
            self.name,
            self.dir.join("log/pods").display()
        )
    }
}

/// Turns a refusal into an error with its text.
pub(crate) async fn accepted(response: Response<Incoming>) -> Result<Response<Incoming>> {
    let status = response.status();
    if status.is_client_error() || status.is_server_error() {
        bail!("{} ({status})", printable(&text(response).await?));
    }
    Ok(response)
}

pub(crate) async fn text(response: Response<Incoming>) -> Result<String> {
    let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
    let body = body.map_err(anyhow::Error::from_boxed).context("cannot read the response")?;
    Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
}

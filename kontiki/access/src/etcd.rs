//! A client for the masters' etcd port, used by the store's maintenance commands.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result};
use futures_util::future::{join_all, try_join};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use kontiki_host::files::PathContext as _;
use kontiki_pki::{Pair, tie_breaker::Grant};
use proto::etcdserverpb::{
    Member, MemberListRequest, MemberRemoveRequest, StatusRequest, StatusResponse, cluster_client::ClusterClient,
    kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use serde_json::Value;
use store::{Impairment, WriteCoalescer, state_machine::Position};
use tokio::net::TcpStream;
use tonic::{
    Code,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};
use tower::ServiceExt as _;

/// How long one call may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A change of the membership may need another leader first.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the store refuses to remove a voter that its quorum needs.
pub const NO_HEALTHY_MAJORITY: &str =
    "the remaining voters would have no healthy majority. First bring back or remove the masters that are down";

/// The store has refused to remove a member, so nothing has changed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RemovalRefused(String);

/// A master's status, with what Kontiki adds to it.
#[derive(Default)]
pub(crate) struct Reply {
    pub(crate) status: StatusResponse,
    pub(crate) version: String,
    pub(crate) fsync_p99_micros: Option<f64>,
    /// Whom it finds impaired.
    pub(crate) impairments: Vec<Impairment>,
    /// The members' zones, as far as it knows them.
    pub(crate) zones: BTreeMap<u64, String>,
    /// The IDs of the members that are tie-breakers.
    pub(crate) tie_breakers: BTreeSet<u64>,
}

/// What a client of the etcd port shows and trusts.
#[derive(Clone)]
pub struct Access {
    /// The store's authority, PEM.
    pub authority: String,
    /// The client's certificate.
    pub identity: Pair,
}

impl Access {
    /// Reads `<folder>/ca.crt` and `<folder>/client.{crt,key}`.
    ///
    /// # Errors
    /// When a file is missing.
    pub fn load(folder: &Path) -> Result<Self> {
        let path = folder.join("ca.crt");
        let authority = std::fs::read_to_string(&path).cannot("read", &path)?;
        Ok(Self { authority, identity: Pair::load(folder, "client")? })
    }

    /// The access of the tie-breaker in this directory, by its certificate as a member.
    pub fn of_tie_breaker(dir: &Path) -> Result<Self> {
        let grant = Grant::load(dir)?;
        Ok(Self { identity: grant.store_identity(dir)?, authority: grant.store_authorities })
    }

    /// Writes what [`Access::load`] reads.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub fn save(&self, folder: &Path) -> Result<()> {
        kontiki_host::files::private_folder(folder)?;
        kontiki_host::files::write_durably(&folder.join("ca.crt"), self.authority.as_bytes(), 0o644)?;
        self.identity.save(folder, "client")
    }

    /// A channel to one master; it connects at its first call.
    ///
    /// # Errors
    /// When the URL or a certificate is malformed.
    pub fn channel(&self, url: &str) -> Result<Channel> {
        Ok(connect(&self.endpoint(url)?.timeout(CALL_TIMEOUT)))
    }

    /// A channel whose calls may last: for watches.
    pub fn stream_channel(&self, url: &str) -> Result<Channel> {
        Ok(connect(&self.endpoint(url)?))
    }

    fn endpoint(&self, url: &str) -> Result<Endpoint> {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.authority))
            .identity(Identity::from_pem(&self.identity.cert, &self.identity.key));
        Ok(Endpoint::from_shared(url.to_owned())?.tls_config(tls)?.connect_timeout(CALL_TIMEOUT))
    }

    /// A client that takes a snapshot: it may take as long as the state is large.
    pub fn snapshots(&self, url: &str) -> Result<MaintenanceClient<Channel>> {
        Ok(MaintenanceClient::new(self.stream_channel(url)?))
    }

    /// The members, as this master knows them or as a quorum does.
    pub async fn members(&self, url: &str, linearizable: bool) -> Result<Vec<Member>> {
        let request = MemberListRequest { linearizable };
        Ok(ClusterClient::new(self.channel(url)?).member_list(request).await?.into_inner().members)
    }

    /// The members according to the master with the most recent log, and the end of that log. It needs no quorum. A master
    /// that was away may still list voters that have been replaced.
    pub async fn newest_members(&self, urls: &[&String]) -> Option<(Position, Vec<Member>)> {
        let requests = urls.iter().map(|url| try_join(self.log_end(url), self.members(url, false)));
        let responses = join_all(Vec::from_iter(requests)).await;
        responses.into_iter().flatten().max_by_key(|(log_end, _)| *log_end)
    }

    /// Removes a member; its data stay where they are. After any error but [`RemovalRefused`], it may have been removed.
    pub async fn remove_member(&self, url: &str, id: u64) -> Result<()> {
        let mut client = ClusterClient::new(connect(&self.endpoint(url)?.timeout(CHANGE_TIMEOUT)));
        let Err(status) = client.member_remove(MemberRemoveRequest { id }).await else { return Ok(()) };

        let why = match status.code() {
            Code::FailedPrecondition => NO_HEALTHY_MAJORITY,
            Code::InvalidArgument => status.message().trim_start_matches("kontiki: "),
            _ => return Err(status.into()),
        };
        Err(RemovalRefused(why.to_owned()).into())
    }

    /// One master's own view of the group.
    pub async fn status(&self, url: &str) -> Result<StatusResponse> {
        Ok(MaintenanceClient::new(self.channel(url)?).status(StatusRequest {}).await?.into_inner())
    }

    /// The same, with what Kontiki adds to it.
    pub(crate) async fn status_in_full(&self, url: &str) -> Result<Reply> {
        let response = MaintenanceClient::new(self.channel(url)?).status(StatusRequest {}).await?;
        let said = |name| response.metadata().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let version = said(store::VERSION).unwrap_or_else(|| "-".to_owned());
        let fsync_p99_micros = said(store::FSYNC_P99_MICROS).and_then(|micros| micros.parse().ok());
        let zones = said(store::ZONES).map_or(Ok(BTreeMap::new()), |it| serde_json::from_str(&it))?;
        let tie_breakers = said(store::TIE_BREAKERS).map_or(Ok(BTreeSet::new()), |it| serde_json::from_str(&it))?;
        let impaired: Vec<Value> = said(store::IMPAIRMENTS).map_or(Ok(Vec::new()), |it| serde_json::from_str(&it))?;
        // A later release may know more symptoms.
        let impairments = impaired.into_iter().filter_map(|it| serde_json::from_value(it).ok()).collect();
        Ok(Reply { status: response.into_inner(), version, fsync_p99_micros, impairments, zones, tie_breakers })
    }

    /// The members that serve the API, as this master knows them: all but a tie-breaker.
    pub async fn serving_members(&self, url: &str) -> Result<Vec<Member>> {
        let (mut members, reply) = try_join(self.members(url, false), self.status_in_full(url)).await?;
        members.retain(|member| !reply.tie_breakers.contains(&member.id));
        Ok(members)
    }

    /// The last entry of a master's log, committed or not.
    pub async fn log_end(&self, url: &str) -> Result<Position> {
        let response = MaintenanceClient::new(self.channel(url)?).status(StatusRequest {}).await?;
        let text = response.metadata().get(store::LOG_END).and_then(|value| value.to_str().ok());
        let (term, index) = text.and_then(|text| text.split_once('/')).context("the master names no end of its log")?;
        Ok(Position { term: term.parse()?, index: index.parse()? })
    }

    /// The voters' IDs according to one master: one set, or two during a change. It needs no quorum.
    pub async fn voter_sets(&self, url: &str) -> Result<Vec<BTreeSet<u64>>> {
        let response = MaintenanceClient::new(self.channel(url)?).status(StatusRequest {}).await?;
        if let Some(sets) = response.metadata().get(store::VOTERS) {
            return Ok(serde_json::from_slice(sets.as_bytes())?);
        }

        // A master of 0.5.0 only lists its members.
        let members = self.members(url, false).await?;
        Ok(vec![members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect()])
    }

    /// A client of the key-value service.
    pub fn kv(&self, url: &str) -> Result<KvClient<Channel>> {
        Ok(KvClient::new(self.channel(url)?))
    }
}

/// With a connector of its own, so that the time to connect bounds the TLS handshake as well: a paused master's kernel still
/// accepts connections. Calls of one moment share a write, as they do in etcd's own client.
fn connect(endpoint: &Endpoint) -> Channel {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let coalescing =
        tcp.map_response(|stream: TokioIo<TcpStream>| TokioIo::new(WriteCoalescer::new(stream.into_inner())));
    endpoint.connect_with_connector_lazy(coalescing)
}

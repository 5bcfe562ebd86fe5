//! The join server: checks a token against its record in the store, consumes one use, and returns the credentials for
//! the role.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use anyhow::{Context as _, Result};
use api::status::{Reason, Status};
use apiserver::{ApiServer, UserInfo};
use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{Extensions, HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use kontiki_host::machine;
use kontiki_pki::{
    identity::Settings,
    join::{
        Credentials, MASTER_PATH, MasterRequest, MasterResponse, NAME_PATH, NODE_PATH, RENEWAL_PATH, SharedKeys,
        TRUST_PATH,
        preview::{self, Preview, Roster},
        secret::{self, Proof},
        token::{Role, Token},
    },
    keys::Keys,
    overlaps::Ranges,
    records::{self, MASTERS, MasterRecord, MasterStatus, api_addresses},
};
use serde::de::DeserializeOwned;
use store::{JoinOptions, Member, Proposal, Store};
use tokio::sync::watch;

use kontiki_api::revocation::Certificate;
use nodes::RevokedNodes;

use crate::{
    origin::{Origin, id_text},
    reply::Reply,
    settings::SharedSettings,
};

mod nodes;
pub(crate) mod serving_names;
pub(crate) mod tie_breaker;

/// The largest request that is read.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// How often a use of a token is tried again when another machine used it at the same moment.
const RACES_MAX: usize = 32;

/// What a master admits others with.
pub(crate) struct JoinService {
    /// This master's store.
    pub(crate) store: Store,
    /// Where this master's API server is reached.
    pub(crate) api_address: SocketAddr,
    /// This master's API server.
    pub(crate) api: ApiServer,
    /// The shared keys as they are now.
    pub(crate) keys: watch::Sender<Arc<Keys>>,
    /// The settings that a joining master receives.
    pub(crate) settings: Settings,
    /// The key that wraps the encryption keys of Secrets.
    pub(crate) master_key: [u8; 32],
    /// The settings that masters and nodes inherit.
    pub(crate) shared: SharedSettings,
}

/// The routes that a machine without a certificate may use, and those of nodes that have one.
pub(crate) fn routes(service: Arc<JoinService>) -> Router {
    Router::new()
        .route(MASTER_PATH, post(master))
        .route(NODE_PATH, post(node))
        .route(NAME_PATH, post(name))
        .route(preview::PATH, post(preview))
        .route(secret::PATH, post(proof))
        .route(RENEWAL_PATH, post(renewal))
        .route(TRUST_PATH, post(trust))
        .layer(Extension(Arc::new(RevokedNodes::default())))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(service)
}

async fn master(State(service): State<Arc<JoinService>>, body: Bytes) -> Response {
    answer(service.admit_master(&body).await)
}

async fn node(State(service): State<Arc<JoinService>>, headers: HeaderMap, body: Bytes) -> Response {
    let admit = async {
        let mut response = service.admit_node(decode(&body)?).await?;
        response.masters.extend(service.external_addresses_for(&headers)?);
        anyhow::Ok(response)
    };
    answer_or_defer(admit.await)
}

async fn preview(
    State(service): State<Arc<JoinService>>,
    headers: HeaderMap,
    request: Extensions,
    body: Bytes,
) -> Response {
    let describe = async {
        let preview::Request { token, role } = decode(&body)?;
        if service.calling_node(&request).is_err() {
            let token: Token = token.parse()?;
            service.store.read_index().await?;
            token.spend(&service.store.view(), role, 1)?;
        }

        let masters = match role {
            Role::Node => [service.masters().await?, service.external_addresses_for(&headers)?].concat(),
            Role::Master | Role::TieBreaker => {
                let urls = service.members().into_iter().flat_map(|member| member.peer_urls);
                urls.map(|url| url.trim_start_matches("https://").to_owned()).collect()
            }
        };
        let roster = (role != Role::Node).then(|| service.roster()).transpose()?;
        let addresses = kontiki_host::machine::addresses().map(|(address, _)| address).collect();
        // They hold credentials, and a node has come this far without a token.
        let has_master_token = role == Role::Master && service.calling_node(&request).is_err();
        let shared_settings = has_master_token.then(|| service.shared.for_new_master()).transpose()?;
        anyhow::Ok(Preview { ranges: Ranges::of(&service.settings), masters, addresses, roster, shared_settings })
    };
    answer_or_defer(describe.await)
}

async fn proof(State(service): State<Arc<JoinService>>, body: Bytes) -> Response {
    // The local replica responds, so that a master without a quorum still shows that its cluster exists.
    answer(decode(&body).map(|secret::Request { id }| Proof::stored(&service.store.view(), &id)))
}

async fn name(State(service): State<Arc<JoinService>>, body: Bytes) -> Response {
    answer(async { service.name_refusal(decode(&body)?).await }.await)
}

async fn renewal(State(service): State<Arc<JoinService>>, request: Extensions, body: Bytes) -> Reply {
    let caller = service.calling_node(&request)?;
    Ok(answer(async { service.renew_node(caller, decode(&body)?).await }.await))
}

async fn trust(
    State(service): State<Arc<JoinService>>,
    Extension(revoked): Extension<Arc<RevokedNodes>>,
    request: Extensions,
    body: Bytes,
) -> Reply {
    let caller = service.calling_node(&request)?;
    Ok(answer(async { service.trust(caller, decode(&body)?, &revoked).await }.await))
}

fn answer<T: serde::Serialize>(result: Result<T>) -> Response {
    match result {
        Ok(response) => Json(response).into_response(),
        Err(error) => {
            tracing::warn!(error = format!("{error:#}"), "a machine was not admitted");
            (StatusCode::FORBIDDEN, format!("{error:#}\n")).into_response()
        }
    }
}

/// While the store is unavailable, the machine repeats its request, which costs no further use of its token.
fn answer_or_defer<T: serde::Serialize>(result: Result<T>) -> Response {
    match result {
        Err(error) if error.is::<store::Error>() => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}\n")).into_response()
        }
        result => answer(result),
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body)
        .context("the request is not understood: use the same version of kontiki on both machines")
}

impl JoinService {
    /// The current shared keys.
    pub(crate) fn keys(&self) -> Arc<Keys> {
        self.keys.borrow().clone()
    }

    /// The name of the node that makes a request, or the refusal.
    pub(crate) fn calling_node_name(&self, request: &Extensions) -> Result<String, Box<Status>> {
        self.calling_node(request)?;
        Ok(request.get::<Arc<UserInfo>>().and_then(|user| user.node_name()).unwrap_or_default().to_owned())
    }

    /// The certificate of the node that makes a request, or the refusal.
    fn calling_node<'a>(&self, request: &'a Extensions) -> Result<&'a Certificate, Box<Status>> {
        let certificate =
            self.api.client_certificate(request).map_err(|why| Status::failure(Reason::Unauthorized, why))?;
        let is_node = request.get::<Arc<UserInfo>>().is_some_and(|user| user.node_name().is_some());
        let no_node =
            || Status::failure(Reason::Forbidden, "only a node that presents its certificate may ask this").into();
        certificate.filter(|_| is_node).ok_or_else(no_node)
    }

    async fn admit_master(&self, body: &[u8]) -> Result<MasterResponse> {
        let request: MasterRequest = decode(body)?;
        machine::check_name(&request.name)?;
        request.tie_breaker.as_deref().map(kontiki_pki::requested_key).transpose()?;
        let role = if request.tie_breaker.is_some() { Role::TieBreaker } else { Role::Master };

        // The use is taken last, because a join that the store defers is repeated.
        let token: Token = request.token.parse()?;
        self.store.read_index().await?;
        token.spend(&self.store.view(), role, 1)?;

        // A rotation must know of the master from the moment that it is a member.
        let key = MasterStatus::row(request.member_id);
        let status = serde_json::to_vec(&MasterStatus { name: request.name.clone(), ..MasterStatus::default() })?;
        let txn = records::txn(vec![records::unchanged(&key, None)], vec![records::put(&key, status)]);
        self.store.txn(txn, Proposal::default()).await?;

        let members = self.members();
        let replaces = request.replaces.or(predecessor(&members, request.member_id, &request.peer_url));
        let takes_place = |it: &&Member| it.name == request.name || Some(it.id) == replaces;
        if let Some(Member { name, .. }) = members.iter().filter(takes_place).find(|it| it.tie_breaker) {
            anyhow::ensure!(
                request.tie_breaker.is_some(),
                "{name} is a tie-breaker: add --tie-breaker. To give this machine the cluster's keys instead, first run \
                 `kontiki master remove {name}`"
            );
        }

        let stays = |member: &&Member| Some(member.id) != replaces && member.id != request.member_id;
        anyhow::ensure!(
            !members.iter().filter(stays).any(|member| member.name == request.name && self.store.reaches(member.id)),
            "a master named {} is running: give another --name, or stop that one first",
            request.name
        );

        let member = Member {
            id: request.member_id,
            name: request.name.clone(),
            peer_urls: vec![request.peer_url],
            client_urls: vec![request.client_url],
            learner: true,
            tie_breaker: request.tie_breaker.is_some(),
        };
        let others = members.iter().filter(stays);
        let others = others.filter_map(|member| Some((member.id, member.peer_urls.first()?.clone()))).collect();
        let mut options = JoinOptions::default();
        (options.replaces, options.feature_level) = (replaces, Some(request.feature_level));
        let added = self.store.member_join(member.clone(), options).await;
        added.context("the store did not accept the new member")?;
        let credentials = match &request.tie_breaker {
            Some(request) => Credentials::Certificates { grant: Box::new(self.first_grant(&member, request).await?) },
            None => Credentials::Keys(Box::new(self.shared_keys())),
        };

        self.use_token(&token, role).await?;
        tracing::info!(name = request.name, member = format!("{:016x}", request.member_id), "master admitted");
        Ok(MasterResponse { settings: self.settings.clone(), members: others, credentials })
    }

    fn shared_keys(&self) -> SharedKeys {
        let Keys { rotation, authorities, service_account_key } = Keys::clone(&self.keys());
        SharedKeys { authorities, service_account_key, master_key: self.master_key, rotation }
    }

    /// The members of the store, with this master at the address where it listens. After a move, it serves for a moment before the
    /// store has recorded that address.
    fn members(&self) -> Vec<Member> {
        moved(self.store.members(), self.store.status().member_id, self.api_address.ip())
    }

    fn roster(&self) -> Result<Roster> {
        let mut clusters = Origin::of(&self.store.view())?.succeeded(&self.settings);
        clusters.push(id_text(self.settings.cluster_id));
        Ok(Roster { clusters, members: self.members().iter().map(|member| member.id).collect() })
    }

    /// The API addresses of all masters that say where they are, and of this one.
    pub(crate) async fn masters(&self) -> Result<Vec<String>> {
        api_addresses(&self.store.range(records::all(MASTERS)).await?.kvs, self.api_address)
    }

    /// The API addresses of the masters from outside their network, for those that have one, by the local replica.
    pub(crate) fn external_addresses(&self) -> Result<Vec<String>> {
        let rows = records::rows(&self.store.view(), MASTERS)?;
        let records = rows.iter().filter_map(|row| serde_json::from_slice::<MasterRecord>(&row.value).ok());
        let all = records.map(|record| (record.external_address, record.port));
        let all = all.chain([(self.api.external_address(), self.api_address.port())]);
        let all: BTreeSet<_> = all.filter_map(|(address, port)| Some(SocketAddr::new(address?, port))).collect();
        Ok(all.iter().map(SocketAddr::to_string).collect())
    }

    /// None for a machine that has come to this master's own address, since it is in the masters' network.
    fn external_addresses_for(&self, headers: &HeaderMap) -> Result<Vec<String>> {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()?.parse::<IpAddr>().ok());
        if host == Some(self.api_address.ip()) { Ok(Vec::new()) } else { self.external_addresses() }
    }

    /// Takes one use from a token: compare-and-swap, so that two machines never share one.
    async fn use_token(&self, token: &Token, role: Role) -> Result<()> {
        for _ in 0..RACES_MAX {
            self.store.read_index().await?;
            let txn = token.spend(&self.store.view(), role, 1)?;
            if self.store.txn(txn, Proposal::default()).await?.succeeded {
                return Ok(());
            }
        }
        anyhow::bail!("many machines join with this token at once: try again")
    }
}

/// The members, with the peer URLs of member `id` at `address`.
fn moved(mut members: Vec<Member>, id: u64, address: IpAddr) -> Vec<Member> {
    let urls = members.iter_mut().filter(|member| member.id == id).flat_map(|member| &mut member.peer_urls);
    for url in urls {
        if let Ok(recorded) = url.trim_start_matches("https://").parse::<SocketAddr>() {
            *url = format!("https://{}", SocketAddr::new(address, recorded.port()));
        }
    }
    members
}

/// Whoever comes with a token from where a silent member was takes that one's place. A master that repeats its request, because the
/// response was lost, finds itself there.
fn predecessor(members: &[Member], id: u64, peer_url: &str) -> Option<u64> {
    let is_there = |member: &&Member| member.peer_urls.iter().any(|url| url == peer_url);
    members.iter().filter(is_there).map(|member| member.id).find(|other| *other != id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, url: &str) -> Member {
        Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![url.into()],
            client_urls: Vec::new(),
            learner: true,
            tie_breaker: false,
        }
    }

    #[test]
    fn a_master_that_asks_twice_does_not_replace_itself() {
        let url = "https://10.0.0.2:2380";
        let members = [member(2, url)];
        assert_eq!([2, 3].map(|id| predecessor(&members, id, url)), [None, Some(2)]);
    }

    #[test]
    fn a_master_that_has_just_moved_gives_its_new_address_and_leaves_the_others() {
        let recorded = vec![member(1, "https://[fd00::1]:2390"), member(2, "https://[fd00::2]:2380")];

        let members = moved(recorded, 1, "fd00::9".parse().unwrap());

        assert_eq!(members, [member(1, "https://[fd00::9]:2390"), member(2, "https://[fd00::2]:2380")]);
    }
}

//! The routes by which nodes find images on each other, and reach a node that they cannot connect to.
//!
//! A master keeps no catalogue. It asks the nodes at each survey, and brings a claim to the node that ranks first for its image,
//! which is the same on all masters. [`kontiki_api::image_sharing`] has the protocol.

mod access;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use apiserver::NodeDialer;
use axum::{
    BoxError, Json, Router,
    body::{Body, Bytes, to_bytes},
    extract::{DefaultBodyLimit, Path, State},
    http::{Extensions, Request, StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::post,
};
use futures_util::{FutureExt, StreamExt as _, stream};
use k8s_openapi::api::core::v1::{ContainerImage, NodeAddress};
use kontiki_access::objects;
use kontiki_api::{
    image_sharing::{self, Answer, Claim, Findings, Peer, Question, Reader, Survey, Want},
    node_network::{PROVIDED_ADDRESSES, RECORD, Record, agent_addresses},
};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    admin_routes::body_holding,
    join::JoinService,
    reply::{Failure, Reply},
};

/// These routes are outside flow control, so they have their own limits.
const SURVEYS_MAX: usize = 64;
const RELAYS_MAX: usize = 32;
const REVIEWS_AT_ONCE: usize = 16;
const ASKED_AT_ONCE: usize = 32;
/// How many nodes are asked for parts, and for how long. Every pull waits for this, and a node behind a firewall needs
/// over a second to open its tunnel.
const FOR_PARTS: (usize, Duration) = (32, Duration::from_millis(1500));
/// The same for a name, without which the pull fails.
const FOR_NAME: (usize, Duration) = (256, Duration::from_secs(4));
/// For a claim at one node, and at all that are tried.
const CLAIM_TIMEOUTS: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_secs(3));
const COORDINATORS_MAX: usize = 16;
/// How long the holder of a relayed part may be silent.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long one list of the nodes serves all requests.
const LIST_LIFE: Duration = Duration::from_secs(1);

struct Routes {
    service: Arc<JoinService>,
    kube: kube::Client,
    dialer: Arc<dyn NodeDialer>,
    surveys: Semaphore,
    reviews: Semaphore,
    relays: Arc<Semaphore>,
    list: SharedList,
}

/// The members, while their list is recent.
#[derive(Default)]
struct SharedList(Arc<Mutex<Option<Arc<[Member]>>>>);

/// A node whose agent knows these routes.
struct Member {
    name: String,
    address: IpAddr,
    record: Record,
    is_ready: bool,
    architecture: String,
    /// The names in its status.
    images: Vec<String>,
}

#[derive(Deserialize)]
struct NodeList {
    items: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    metadata: Metadata,
    #[serde(default)]
    status: NodeStatus,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeStatus {
    addresses: Option<Vec<NodeAddress>>,
    conditions: Option<Vec<Condition>>,
    node_info: Option<NodeInfo>,
    images: Option<Vec<ContainerImage>>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: Option<String>,
    status: Option<String>,
}

#[derive(Deserialize)]
struct NodeInfo {
    architecture: Option<String>,
}

pub(crate) fn routes(service: Arc<JoinService>, dialer: Arc<dyn NodeDialer>) -> Router {
    let (surveys, relays) = (Semaphore::new(SURVEYS_MAX), Arc::new(Semaphore::new(RELAYS_MAX)));
    let reviews = Semaphore::new(REVIEWS_AT_ONCE);
    let kube = crate::components::reader(&service.api);
    Router::new()
        .route(image_sharing::SURVEY_PATH, post(survey))
        .route(image_sharing::ACCESS_PATH, post(review_access))
        .route(&format!("{}{{node}}", image_sharing::RELAY_PATH), post(relay))
        .layer(DefaultBodyLimit::max(image_sharing::MESSAGE_BYTES_MAX))
        .with_state(Arc::new(Routes { service, kube, dialer, surveys, reviews, relays, list: SharedList::default() }))
}

async fn survey(State(routes): State<Arc<Routes>>, request: Extensions, body: Bytes) -> Reply {
    let asker = routes.service.calling_node_name(&request)?;
    let survey = decode(&body).map_err(Failure::bad_request)?;

    let _turn = routes.surveys.try_acquire().ok().context("too many nodes are looking for images: try again")?;
    if !routes.may_read(&asker, &access::repository_of(&survey)?).await? {
        return Ok(Json(Findings::default()).into_response());
    }
    let members = routes.members().await?;
    Ok(Json(find(&*routes.dialer, &members, &asker, survey).await?).into_response())
}

async fn relay(State(routes): State<Arc<Routes>>, Path(node): Path<String>, request: Extensions, body: Bytes) -> Reply {
    let asker = routes.service.calling_node_name(&request)?;
    Ok(routes.relay(&asker, &node, body).await?)
}

async fn review_access(State(routes): State<Arc<Routes>>, request: Extensions, body: Bytes) -> Reply {
    routes.service.calling_node_name(&request)?;
    let reader: Reader = serde_json::from_slice(&body).context("the request is not understood")?;
    Ok(Json(routes.may_read(&reader.node, &reader.repository).await?).into_response())
}

fn decode(body: &[u8]) -> Result<Survey> {
    let survey: Survey = serde_json::from_slice(body).context("the survey is not understood")?;
    let most = image_sharing::FINGERPRINTS_MAX;
    ensure!(survey.fingerprints.len() <= most, "a survey has at most {most} fingerprints");
    Ok(survey)
}

impl SharedList {
    /// Runs `list` unless there is a recent result. Those who come meanwhile wait for it.
    async fn get(&self, list: impl Future<Output = Result<Vec<Member>>> + Send) -> Result<Arc<[Member]>> {
        let mut kept = self.0.lock().await;
        if let Some(members) = kept.as_ref() {
            return Ok(Arc::clone(members));
        }
        let (members, shared) = (Arc::<[Member]>::from(list.await?), Arc::clone(&self.0));
        *kept = Some(Arc::clone(&members));
        tokio::spawn(FutureExt::boxed(async move {
            sleep(LIST_LIFE).await;
            *shared.lock().await = None;
        }));
        Ok(members)
    }
}

impl Routes {
    async fn may_read(&self, node: &str, repository: &str) -> Result<bool> {
        let _turn = self.reviews.acquire().await?;
        access::may_read(&self.kube, node, repository).await
    }

    async fn members(&self) -> Result<Arc<[Member]>> {
        self.list.get(self.list_members()).await
    }

    /// According to the local replica, which needs no quorum.
    async fn list_members(&self) -> Result<Vec<Member>> {
        let listed = objects::get(&self.kube, "/api/v1/nodes?resourceVersion=0").await;
        let list: NodeList = listed.context("cannot list the nodes")?;
        Ok(list.items.into_iter().filter_map(Member::of).collect())
    }

    async fn relay(&self, asker: &str, node: &str, want: Bytes) -> Result<Response> {
        let Ok(turn) = self.relays.clone().try_acquire_owned() else { return Ok(StatusCode::ACCEPTED.into_response()) };
        let Want { repository, .. } = serde_json::from_slice(&want).context("the request is not understood")?;
        if !self.may_read(asker, &repository).await? {
            return Ok(StatusCode::FORBIDDEN.into_response());
        }

        let members = self.members().await?;
        let holder =
            members.iter().find(|it| it.name == node).with_context(|| format!("node {node} shares no images"))?;
        let response = timeout(STALL_TIMEOUT, send(&*self.dialer, holder, image_sharing::CONTENT_PATH, want)).await;
        let (mut parts, body) = response.with_context(|| format!("node {node} does not respond"))??.into_parts();
        let pieces = stream::try_unfold(body.into_data_stream(), |mut pieces| async move {
            let piece = timeout(STALL_TIMEOUT, pieces.next()).await?.transpose()?;
            Ok::<_, BoxError>(piece.map(|piece| (piece, pieces)))
        });
        let mut relayed = (parts.status, body_holding(turn, pieces)).into_response();
        if let Some(slow) = parts.headers.remove(image_sharing::SLOW_HEADER) {
            relayed.headers_mut().insert(image_sharing::SLOW_HEADER, slow);
        }
        Ok(relayed)
    }
}

impl Member {
    fn of(Node { metadata, status }: Node) -> Option<Self> {
        let annotations = metadata.annotations?;
        let listed = status.addresses.iter().flatten().map(|it| (it.type_.as_str(), it.address.as_str()));
        let address = *agent_addresses(annotations.get(PROVIDED_ADDRESSES).map(String::as_str), listed).first()?;
        let is_ready = |it: &Condition| it.r#type.as_deref() == Some("Ready") && it.status.as_deref() == Some("True");
        Some(Self {
            record: Record::parse(annotations.get(RECORD)?).ok()?,
            name: metadata.name,
            address,
            is_ready: status.conditions.iter().flatten().any(is_ready),
            architecture: status.node_info.and_then(|info| info.architecture).unwrap_or_default(),
            images: status.images.into_iter().flatten().flat_map(|image| image.names.unwrap_or_default()).collect(),
        })
    }

    /// Its own address comes first from behind the same NAT or none, and last if only the asker is behind one.
    fn seen_from(&self, asker: &Self) -> Peer {
        let (Record { nat, external, .. }, own) = (&self.record, Some(self.address));
        let order =
            if *nat == asker.record.nat { [own, *external] } else { [*external, own.filter(|_| nat.is_none())] };
        let address = order[0].or(order[1]);
        Peer { name: self.name.clone(), address, alternative: order[1].filter(|it| Some(*it) != address) }
    }
}

/// A node's place in an order that depends only on `key`.
fn rank(key: &str, node: &str) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, format!("{key} {node}").as_bytes()).as_ref().to_vec()
}

async fn find(dialer: &dyn NodeDialer, members: &[Member], asker: &str, survey: Survey) -> Result<Findings> {
    let own = members.iter().find(|member| member.name == asker).context("the node has not registered yet")?;
    let is_alike = |member: &&Member| member.is_ready && member.architecture == own.architecture;
    let alike: Vec<&Member> = members.iter().filter(is_alike).collect();
    let mut asked = alike.clone();
    asked.retain(|member| member.name != asker);
    if asked.is_empty() {
        return Ok(Findings::default());
    }
    asked.retain(|member| !survey.skip.contains(&member.name));
    // Nodes that ask at the same time begin with different holders.
    asked.sort_by_cached_key(|member| {
        let is_listed = member.images.iter().any(|name| name.starts_with(&survey.repository));
        (!is_listed, rank(asker, &member.name))
    });
    let (most, time) = if matches!(survey.question, Question::Name(_)) { FOR_NAME } else { FOR_PARTS };
    asked.truncate(most);
    let (question, deadline) = (Bytes::from(serde_json::to_vec(&survey.question)?), Instant::now() + time);
    let requests: Vec<_> = asked.iter().map(|member| answer(dialer, member, question.clone(), deadline)).collect();
    let answers = stream::iter(requests).buffer_unordered(ASKED_AT_ONCE).collect::<BTreeMap<String, Option<Answer>>>();
    let claim = survey.claim.map(|claim| Claim { node: asker.to_owned(), ..claim });
    let (mut answers, leaders) = tokio::join!(answers, leaders(dialer, alike, claim));
    let mut findings = Findings::default();
    for member in asked {
        let Some(mut answer) = answers.remove(&member.name).flatten() else {
            findings.silent.push(member.name.clone());
            continue;
        };
        // No node learns a hash of a password that it does not have.
        answer.fingerprints.retain(|fingerprint| survey.fingerprints.contains(fingerprint));
        findings.answers.push((member.seen_from(own), answer));
    }
    findings.answers.sort_by_key(|(peer, _)| peer.address.is_none());
    if !leaders.iter().any(|leader| leader == asker) {
        // The asker finds out that a leader is gone, and claims again.
        let known = |name: &str| members.iter().find(|member| member.name == name).map(|it| it.seen_from(own));
        findings.leaders =
            leaders.into_iter().map(|name| known(&name).unwrap_or(Peer { name, ..Peer::default() })).collect();
    }
    Ok(findings)
}

async fn answer(
    dialer: &dyn NodeDialer,
    member: &Member,
    question: Bytes,
    deadline: Instant,
) -> (String, Option<Answer>) {
    (member.name.clone(), ask(dialer, member, image_sharing::QUESTION_PATH, question, deadline).await)
}

/// What the first coordinator that responds has decided.
async fn leaders(dialer: &dyn NodeDialer, mut coordinators: Vec<&Member>, claim: Option<Claim>) -> Vec<String> {
    let Some(claim) = claim else { return Vec::new() };
    let image = format!("{}@{}", claim.repository, claim.digest);
    coordinators.sort_by_cached_key(|member| rank(&image, &member.name));
    coordinators.truncate(COORDINATORS_MAX);
    let (body, end) = (Bytes::from(serde_json::to_vec(&claim).unwrap_or_default()), Instant::now() + CLAIM_TIMEOUTS.1);
    for member in coordinators {
        let deadline = end.min(Instant::now() + CLAIM_TIMEOUTS.0);
        if let Some(mut leaders) =
            ask::<Vec<String>>(dialer, member, image_sharing::CLAIM_PATH, body.clone(), deadline).await
        {
            leaders.retain(|name| kontiki_host::machine::check_name(name).is_ok());
            leaders.truncate(image_sharing::LEADERS_MAX);
            return leaders;
        }
    }
    Vec::new()
}

async fn ask<T: DeserializeOwned>(
    dialer: &dyn NodeDialer,
    member: &Member,
    path: &str,
    body: Bytes,
    deadline: Instant,
) -> Option<T> {
    let exchange = async {
        ensure!(Instant::now() < deadline, "no time is left");
        let response = send(dialer, member, path, body).await?;
        ensure!(response.status().is_success(), "the response is {}", response.status());
        Ok(to_bytes(response.into_body(), image_sharing::MESSAGE_BYTES_MAX).await?)
    };
    let bytes: Result<Bytes> = timeout_at(deadline, exchange).await.map_err(anyhow::Error::from).flatten();
    let decoded = bytes.and_then(|bytes| serde_json::from_slice(&bytes).map_err(anyhow::Error::from));
    decoded.inspect_err(|error| tracing::debug!(node = member.name, path, %error, "no answer about images")).ok()
}

async fn send(dialer: &dyn NodeDialer, member: &Member, path: &str, body: Bytes) -> Result<Response> {
    let stream = dialer.connect(&member.name, member.address, image_sharing::NODE_PORT).await?;
    let (mut sender, _) = client_base::http1::handshake(stream).await?;
    let request =
        Request::post(path).header(header::HOST, &member.name).header(header::CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(body))?;
    Ok(sender.send_request(request).await?.map(Body::new))
}

#[cfg(test)]
mod tests {
    use std::io;

    use apiserver::Connection;
    use hyper::{body::Incoming, server::conn::http1, service::service_fn};
    use hyper_util::rt::TokioIo;
    use serde_json::json;

    use super::*;

    /// Agents that have everything, and take the coordinator for the leader. Those named `hung` never respond.
    struct Agents;

    #[async_trait::async_trait]
    impl NodeDialer for Agents {
        async fn connect(&self, name: &str, _: IpAddr, _: u16) -> io::Result<Box<dyn Connection>> {
            if name == "hung" {
                std::future::pending::<()>().await;
            }
            let ((near, far), name) = (tokio::io::duplex(4096), name.to_owned());
            let service = service_fn(move |request: Request<Incoming>| {
                let is_claim = request.uri().path() == image_sharing::CLAIM_PATH;
                let body = if is_claim { json!([name]) } else { json!({"parts": [0], "fingerprints": ["a", "b"]}) };
                std::future::ready(Ok::<_, io::Error>(http::Response::new(body.to_string())))
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(far), service));
            Ok(Box::new(near))
        }
    }

    fn member(name: &str, architecture: &str, record: &str) -> Member {
        let status = json!({
            "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
            "conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"architecture": architecture},
        });
        let status = serde_json::from_value(status).unwrap();
        let annotations = BTreeMap::from([(RECORD.to_owned(), format!(r#"{{"port":1{record}}}"#))]);
        Member::of(Node { metadata: Metadata { name: name.to_owned(), annotations: Some(annotations) }, status })
            .unwrap()
    }

    #[test]
    fn a_node_behind_another_nat_is_reached_at_its_external_address_or_through_a_master() {
        let (open, home) = (member("a", "", ""), member("b", "", r#","nat":"192.0.2.1""#));
        let rented = member("c", "", r#","nat":"192.0.2.2","external":"192.0.2.2""#);
        let pairs = [(&open, &home), (&home, &home), (&home, &open), (&rented, &home), (&rented, &rented)];
        let seen =
            pairs.map(|(holder, asker)| holder.seen_from(asker).address.map(|it| it.to_string()).unwrap_or_default());
        assert_eq!(seen, ["10.0.0.1", "10.0.0.1", "", "192.0.2.2", "10.0.0.1"]);
    }

    #[test]
    fn an_external_address_is_tried_also_where_masters_see_no_nat() {
        let (open, rented) = (member("a", "", ""), member("b", "", r#","external":"192.0.2.2""#));
        let Peer { address, alternative, .. } = rented.seen_from(&open);
        assert_eq!([address, alternative].map(|it| it.unwrap().to_string()), ["10.0.0.1", "192.0.2.2"]);
        assert_eq!(open.seen_from(&rented).alternative, None);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_one_list_of_the_nodes_for_a_second_and_then_it_is_dropped() {
        let shared = SharedList::default();
        let list = |name: &str| std::future::ready(anyhow::Ok(vec![member(name, "", "")]));
        let first = Arc::downgrade(&shared.get(list("a")).await.unwrap());
        assert_eq!(shared.get(list("b")).await.unwrap()[0].name, "a");
        sleep(LIST_LIFE * 2).await;
        assert!(first.upgrade().is_none());
        assert_eq!(shared.get(list("c")).await.unwrap()[0].name, "c");
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_of_one_platform_are_asked_agree_on_a_leader_and_learn_no_other_fingerprints() {
        let mut members = Vec::from(["a", "b", "c", "hung"].map(|name| member(name, "amd64", "")));
        members.push(member("pi", "arm64", ""));
        let mut leaders = Vec::new();
        for asker in ["a", "b", "c"] {
            let survey = Survey {
                question: Question::Parts { repository: "r".to_owned(), parts: Vec::new() },
                repository: "r".to_owned(),
                skip: Vec::new(),
                claim: Some(Claim {
                    repository: "r".to_owned(),
                    digest: "d".to_owned(),
                    node: String::new(),
                    failed: Vec::new(),
                    is_slow: false,
                }),
                fingerprints: vec!["b".to_owned(), "c".to_owned()],
            };
            let findings = find(&Agents, &members, asker, survey).await.unwrap();
            assert_eq!((findings.answers.len(), findings.silent), (2, vec!["hung".to_owned()]));
            assert!(findings.answers.iter().all(|(peer, answer)| peer.name != asker && answer.fingerprints == ["b"]));
            leaders.extend(findings.leaders.into_iter().map(|leader| leader.name));
        }
        assert!(leaders.len() == 2 && leaders[0] == leaders[1], "one is told to lead itself: {leaders:?}");
    }
}

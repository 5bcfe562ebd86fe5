//! Issues the certificate of one approved request, by the cluster's present keys, masters, nodes and revocations.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use apimachinery::view::certificates::v1::CertificateSigningRequest as Csr;
use jiff::{SignedDuration, Timestamp};
use kontiki_api::{node_identity::NODE_PREFIX, revocation};
use kontiki_pki::{
    Authority, Requested, Signed, Validity,
    records::{self, NODE_OBJECTS},
};
use store::{Proposal, View};

use super::{
    parse,
    rules::{self, NodeState, Signer},
};
use crate::join::{
    JoinService,
    serving_names::{self, Reserved},
};

const REQUESTS: &str = "/registry/certificates.k8s.io/certificatesigningrequests/";
/// As in Kubernetes, a certificate is valid from this long ago. Unless it is short-lived, that counts towards its lifetime.
const BACKDATE: SignedDuration = SignedDuration::from_mins(5);
const SHORT: SignedDuration = SignedDuration::from_hours(8);
/// Each is a write to the store.
const NAMES_MAX: usize = 100;

/// Why there is no certificate.
pub(super) enum Refusal {
    /// The request fails with this message.
    Invalid(String),
    /// It may work later.
    Retry(anyhow::Error),
}

/// The certificate, PEM.
pub(super) async fn issue(
    service: &JoinService,
    signer: Signer,
    csr: Csr<'_>,
    longest: Duration,
) -> Result<String, Refusal> {
    let request = parse(csr).map_err(Refusal::Invalid)?;
    let usages = csr.spec().usages().to_vec();
    signer.check(&request, &usages).map_err(Refusal::Invalid)?;
    service.store.read_index().await.context("no quorum").map_err(Refusal::Retry)?;
    let view = service.store.view();
    if view.get(format!("{}{}", revocation::KEYS, request.key_id).as_bytes()).is_some() {
        return Err(Refusal::Invalid("the request's key is revoked: make a new key".to_owned()));
    }
    check_names(service, &view, &request)?;
    let authority = Authority::from_pair(service.keys().for_clients().cluster.clone()).map_err(Refusal::Retry)?;
    let seconds = csr.spec().expiration_seconds().and_then(|seconds| u64::try_from(seconds).ok());
    let asked = seconds.map_or(longest, Duration::from_secs);
    let mut validity = validity(&authority, asked.min(longest)).map_err(Refusal::Retry)?;
    let key = revocation::name_row(&request.common_name);
    let row = view.get(key.as_bytes());
    let record = row.as_ref().map(records::revocation).transpose().map_err(Refusal::Retry)?;
    let mut txn = records::txn(vec![records::unchanged(&key, row.as_ref())], Vec::new());
    if let Some((revoked_at, row)) = record.as_ref().and_then(|record| record.revoked_at).zip(row.as_ref()) {
        check_made_after(csr, &view, revoked_at, row.mod_revision)?;
        if signer == Signer::Client {
            // Revocation goes by this time. Exempting the key instead would bring back its revoked certificates.
            validity.from = validity.from.max(after(revoked_at).map_err(Refusal::Retry)?);
        }
    }
    if let Some(name) = request.common_name.strip_prefix(NODE_PREFIX) {
        if signer == Signer::KubeletClient {
            kontiki_host::machine::check_name(name).map_err(|error| Refusal::Invalid(format!("{error:.512}")))?;
        }
        let object = format!("{NODE_OBJECTS}{name}");
        let node = view.get(object.as_bytes());
        let is_requester = csr.spec().username() == request.common_name;
        let state = NodeState { record, has_object: node.is_some(), is_requester };
        txn.compare.extend(node.is_none().then(|| records::unchanged(&object, None)));
        let node_row = rules::node_row(signer, name, &request.key_id, state).map_err(Refusal::Invalid)?;
        txn.success.extend(node_row.map(|it| records::put(&key, it.encode())));
        let issuer = kontiki_pki::certificate(authority.cert()).map_err(Refusal::Retry)?.key;
        let names = request.dns_names.iter().map(|name| serving_names::canonical(name));
        let addresses = request.addresses.iter().map(|address| address.to_canonical().to_string());
        for given in names.chain(addresses).collect::<std::collections::BTreeSet<String>>() {
            txn.success.push(serving_names::record(&given, name, &issuer).map_err(Refusal::Retry)?);
        }
    }
    drop(view);
    let written = service.store.txn(txn, Proposal::default()).await.context("the store refused a write");
    if !written.map_err(Refusal::Retry)?.succeeded {
        return Err(Refusal::Retry(anyhow::anyhow!("{} has changed meanwhile", request.common_name)));
    }
    authority.sign_requested(&request, &usages, validity).map_err(Refusal::Retry)
}

fn validity(authority: &Authority, lifetime: Duration) -> anyhow::Result<Validity> {
    let now = apimachinery::clock::now();
    let lifetime = SignedDuration::try_from(lifetime)?;
    let end = Signed::read(authority.cert(), authority.cert())?.validity.until;
    ensure!(now < end, "the cluster's CA has expired");
    let from = now.checked_sub(BACKDATE)?;
    let until = if lifetime < SHORT { now } else { from }.checked_add(lifetime).unwrap_or(end);
    Ok(Validity { from, until: until.min(end) })
}

/// The second after a revocation, once it has begun.
fn after(revoked_at: i64) -> anyhow::Result<Timestamp> {
    let time = Timestamp::from_second(revoked_at.saturating_add(1))?;
    ensure!(time <= apimachinery::clock::now(), "the user was revoked just now");
    Ok(time)
}

/// A request that was pending at a revocation may be the thief's.
fn check_made_after(csr: Csr<'_>, view: &View, revoked_at: i64, revision: i64) -> Result<(), Refusal> {
    let created = csr.metadata().creation_timestamp().as_time();
    let row = view.get(format!("{REQUESTS}{}", csr.metadata().name()).as_bytes());
    if created.is_some_and(|time| time.as_second() > revoked_at)
        || row.is_some_and(|row| row.create_revision > revision)
    {
        return Ok(());
    }
    let message = "the subject was revoked after this request was made: make a new key and a new request";
    Err(Refusal::Invalid(message.to_owned()))
}

/// Clients trust the CA for masters and nodes, so a certificate has no name of a master or of another node.
fn check_names(service: &JoinService, view: &View, request: &Requested) -> Result<(), Refusal> {
    if request.dns_names.len() + request.addresses.len() > NAMES_MAX {
        return Err(Refusal::Invalid(format!("a certificate has at most {NAMES_MAX} DNS names and IP addresses")));
    }
    let reserved = Reserved::of(service).map_err(Refusal::Retry)?;
    let passes_for = |name: &str, whom: &str| {
        Refusal::Invalid(format!("the subjectAltName {name} would pass for {whom}: leave it out"))
    };
    if let Some(address) = request.addresses.iter().find(|address| reserved.has_address(**address)) {
        return Err(passes_for(&address.to_string(), "a master"));
    }
    let rows = records::rows(view, NODE_OBJECTS).context("cannot list the nodes").map_err(Refusal::Retry)?;
    let nodes: Vec<String> = rows.iter().map(|row| records::name_of(row, NODE_OBJECTS)).collect();
    let own = request.common_name.strip_prefix(NODE_PREFIX);
    for given in &request.dns_names {
        let name = serving_names::canonical(given);
        if !apimachinery::names::search_domain(name.trim_prefix("*.")).is_empty() {
            return Err(Refusal::Invalid(format!("the subjectAltName {given:.256} is not a DNS name")));
        }
        if reserved.is_covered_by(&name) {
            return Err(passes_for(given, "a master"));
        }
        if let Some(node) = nodes.iter().find(|node| Some(node.as_str()) != own && serving_names::covers(&name, node)) {
            return Err(passes_for(given, &format!("node {node}")));
        }
    }
    Ok(())
}

//! The objects that have the annotation, and which of their hosts and Secrets they are entitled to.
//!
//! Whatever a requester does not get, it is told about in a notice. The work for one namespace is bounded, and its oldest objects
//! come first.

use std::collections::{BTreeMap, BTreeSet};

use ::ingress::acme::{ANNOTATION, NAMES_MAX, RETRY, RequestedCertificate, StatusLine, is_requested};
use ::ingress::translation::Metadata;
use ::ingress::translation::gateway::{GROUP, Gateway};
use ::ingress::translation::ingress::{Claims, Ingress};
use apimachinery::names::dns1123_subdomain;
use client::{Key, Resource, panics};
use k8s_openapi::api::core::v1::{ObjectReference, Secret};
use kontiki_api::acme_certificate::RequesterReference;
use serde::Deserialize;

use super::ledger::Ledger;
use super::status::{Notice, Notices, Reason};
use super::{COMPONENT, Options, secret};
use crate::framework::caches::resources::{INGRESSES, SECRETS};
use crate::framework::caches::{Cached, Caches, mentions};
use crate::ingress::class::Classes;
use crate::ingress::proxy::event_subject;
use crate::meta::fnv1a;

const INGRESS: &str = "Ingress";
const GATEWAY: &str = "Gateway";
/// The kinds of Gateway API whose annotation is read.
const GATEWAY_KINDS: [(&str, &str); 2] = [("gateways", GATEWAY), ("listenersets", "ListenerSet")];
/// As at Let's Encrypt.
const HOSTS_PER_CERTIFICATE_MAX: usize = 100;
const HOSTS_PER_NAMESPACE_MAX: usize = 500;
/// A longer value of the retry annotation is replaced by its hash, since each certificate copies it.
const RETRY_BYTES_MAX: usize = 256;
/// The most requesters that one AcmeCertificate lists.
const LISTED_REQUESTERS_MAX: usize = 16;

/// An object that mentions the annotation.
pub(crate) struct Requester {
    pub(crate) resource: Resource,
    kind: &'static str,
    pub(crate) metadata: Metadata,
    proxy: Key,
    retry: Option<String>,
    /// The certificates that it names, until they are checked.
    pub(super) certificates: Vec<RequestedCertificate>,
    pub(crate) notices: Notices,
}

/// What all requesters together ask of one Secret.
pub(super) struct Request {
    pub(super) secret: Key,
    /// The permitted hosts, each with the proxies that serve it. Nothing is ordered without one.
    pub(super) hosts: BTreeMap<String, BTreeSet<Key>>,
    pub(super) requested_by: Vec<RequesterReference>,
    /// The indices of the requesters that have a permitted host.
    pub(super) entitled: BTreeSet<usize>,
    pub(super) notices: Notices,
    retries: BTreeSet<String>,
}

/// The keys are a namespace and then the name of a Secret.
pub(super) type Requests = BTreeMap<String, BTreeMap<String, Request>>;

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

impl Request {
    fn new(secret: &Key) -> Self {
        let (hosts, requested_by, entitled, notices, retries) = Default::default();
        Self { secret: secret.clone(), hosts, requested_by, entitled, notices, retries }
    }

    /// The request for a Secret, which now lists this requester.
    fn of<'a>(all: &'a mut Requests, secret: &Key, requester: &Requester) -> &'a mut Self {
        let of_namespace = all.entry(secret.namespace.to_string()).or_default();
        let request = of_namespace.entry(secret.name.to_string()).or_insert_with(|| Self::new(secret));
        let reference = RequesterReference::new(requester.kind, &requester.metadata.name);
        if request.requested_by.len() < LISTED_REQUESTERS_MAX && !request.requested_by.contains(&reference) {
            request.requested_by.push(reference);
        }
        request
    }

    /// A hash of all that an order depends on. Earlier failures count only while it is the same. It is stored, so keep its form.
    pub(super) fn input_hash(&self, options: &Options) -> u32 {
        let hosts = Vec::from_iter(self.hosts.keys());
        fnv1a(&[format!("{} {:?} {hosts:?}", options.digest(), self.retries).as_bytes()])
    }

    /// Tells both the requester and the AcmeCertificate why something is not ordered.
    fn decline(&mut self, requester: &mut Requester, (reason, message): Notice) {
        requester.notify(&self.secret.name, reason, &message);
        self.notices.add(reason, message);
    }
}

impl Requester {
    pub(crate) fn reference(&self) -> ObjectReference {
        event_subject(&self.resource.api_version(), self.kind, &self.metadata)
    }

    /// Takes certificates while its namespace has room for their hosts.
    fn take(&mut self, certificates: Vec<RequestedCertificate>, room: &mut usize) {
        for mut named in certificates {
            let names = named.hosts.len().max(1);
            if names > *room {
                self.notices.add(Reason::Refused, too_many_hosts());
                named.hosts.truncate(*room);
            }
            self.certificates.extend((*room > 0).then_some(named));
            *room = room.saturating_sub(names);
        }
    }

    /// Adds a notice about one of its Secrets.
    pub(super) fn notify(&mut self, secret: &str, reason: Reason, message: &str) {
        self.notices.add(reason, StatusLine::about_secret(secret, message));
    }
}

/// Whether the objects of a resource can ask for certificates.
pub(crate) fn can_request(resource: &Resource) -> bool {
    *resource == INGRESSES
        || (resource.group == GROUP && GATEWAY_KINDS.iter().any(|(plural, _)| resource.plural == *plural))
}

/// All requesters, the oldest first.
pub(super) fn requesters(caches: &Caches, is_enabled: bool) -> Vec<Requester> {
    let served =
        GATEWAY_KINDS.into_iter().filter_map(|(plural, kind)| Some((caches.served_resource(GROUP, plural)?, kind)));
    let mut found = Vec::new();
    for (resource, kind) in served.chain([(INGRESSES, INGRESS)]) {
        for entry in caches.of(&resource).list() {
            if !mentions(&entry, ANNOTATION) || entry.object.header().deleting {
                continue;
            }
            let Ok(Object { metadata }) = entry.decode::<Object>() else { continue };
            found.push((metadata, resource.clone(), kind, entry));
        }
    }
    found.sort_by(|(one, ..), (other, ..)| one.creation_timestamp.cmp(&other.creation_timestamp));
    let (mut requesters, mut rooms) = (Vec::new(), BTreeMap::new());
    for (metadata, resource, kind, entry) in found {
        let room = rooms.entry(metadata.namespace.clone()).or_insert(NAMES_MAX);
        let asked = match is_requested(&metadata.annotations) {
            Ok(true) if *room == 0 => Err(too_many_hosts()),
            Ok(true) if is_enabled => panics::catch(|| named_certificates(caches, kind, &entry))
                .unwrap_or_else(|| Err(panics::explanation(COMPONENT))),
            Ok(true) => Err("no CA is configured: give the masters --acme-directory".to_owned()),
            other => other.map(|_| (Key::new("", ""), Vec::new())),
        };
        let shortened = |text: &String| {
            if text.len() > RETRY_BYTES_MAX { fnv1a(&[text.as_bytes()]).to_string() } else { text.clone() }
        };
        let (retry, proxy) = (metadata.annotations.get(RETRY).map(shortened), Key::new("", ""));
        let (certificates, notices) = Default::default();
        let mut requester = Requester { resource, kind, metadata, proxy, retry, certificates, notices };
        match asked {
            Ok((proxy, certificates)) => {
                requester.proxy = proxy;
                requester.take(certificates, room);
            }
            Err(why) => requester.notices.add(Reason::Refused, why),
        }
        requesters.push(requester);
    }
    requesters
}

fn too_many_hosts() -> String {
    format!("a namespace can ask for {HOSTS_PER_NAMESPACE_MAX} hosts: remove some")
}

/// The proxy of an object, and the certificates that it names.
fn named_certificates(caches: &Caches, kind: &str, entry: &Cached) -> Result<(Key, Vec<RequestedCertificate>), String> {
    let foreign = "only the built-in proxy responds to challenges: give it the class kontiki, or use cert-manager";
    let unreadable = |error: serde_json::Error| format!("it cannot be read: {error}");
    match kind {
        INGRESS => {
            let ingress: Ingress = entry.decode().map_err(unreadable)?;
            let proxy = Classes::of(caches).proxy_of(&ingress).ok_or(foreign)?;
            Ok((proxy, ingress.requested_certificates()))
        }
        GATEWAY => {
            let gateway: Gateway = entry.decode().map_err(unreadable)?;
            let proxy = crate::gateway::proxy_of(caches, &Key::of(&entry.object)).ok_or(foreign)?;
            let certificates = gateway.requested_certificates();
            if certificates.is_empty() {
                Err("no listener names a Secret: add one with HTTPS, a hostname and tls.certificateRefs".to_owned())
            } else if gateway.takes_challenges() {
                Ok((proxy, certificates))
            } else {
                Err("the CA asks on port 80: add a listener with that port and the protocol HTTP".to_owned())
            }
        }
        _ => Err("only a Gateway's own listeners get certificates: move the listener there".to_owned()),
    }
}

/// Checks every certificate that the requesters name. There is a request for each valid Secret name in a requester's own namespace.
pub(super) fn check(
    caches: &Caches,
    requesters: &mut [Requester],
    ledgers: &BTreeMap<String, Ledger>,
    now: i64,
) -> Requests {
    let claims = crate::ingress::hosts::Record::of(caches).claims;
    let mut proven: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (namespace, ledger) in ledgers {
        proven.extend(ledger.proven(now).map(|host| (namespace.as_str(), host)));
    }
    // A host stays with the namespace that has its certificate, while that one asks for it and may.
    let (mut candidates, mut certified) = (Vec::new(), BTreeMap::<String, BTreeSet<String>>::new());
    let (mut all, mut foreign) = (Requests::new(), Foreign::default());
    for (index, requester) in requesters.iter_mut().enumerate() {
        let namespace = requester.metadata.namespace.clone();
        for named in std::mem::take(&mut requester.certificates) {
            let secret = Key::new(named.namespace.as_str(), named.secret.as_str());
            if let Err((reason, why)) = check_name(&namespace, &secret) {
                requester.notify(&secret.name, reason, why);
                continue;
            }
            let request = Request::of(&mut all, &secret, requester);
            if let Err(notice) = check_secret(caches, &mut foreign, &secret, &named) {
                request.decline(requester, notice);
                continue;
            }
            for host in named.hosts {
                let is_proven = proven.contains(&(namespace.as_str(), host.as_str()));
                if let Err(notice) = check_host(&claims, requester, &host, is_proven) {
                    request.decline(requester, notice);
                    continue;
                }
                if is_proven {
                    certified.entry(host.clone()).or_default().insert(namespace.clone());
                }
                candidates.push((index, secret.clone(), host));
            }
        }
    }
    let mut counts = BTreeMap::<String, usize>::new();
    for (index, secret, host) in candidates {
        let requester = &mut requesters[index];
        let request = Request::of(&mut all, &secret, requester);
        let count = counts.entry(requester.metadata.namespace.clone()).or_default();
        *count += 1;
        let holders = certified.get(&host).filter(|holders| !holders.contains(&*secret.namespace));
        let why = if let Some(holder) = holders.and_then(BTreeSet::first) {
            format!("host {host} has a certificate in namespace {holder}: remove the annotation there first")
        } else if *count > HOSTS_PER_NAMESPACE_MAX {
            too_many_hosts()
        } else if request.hosts.len() >= HOSTS_PER_CERTIFICATE_MAX && !request.hosts.contains_key(&host) {
            format!("a certificate can have {HOSTS_PER_CERTIFICATE_MAX} hosts: name another Secret for the others")
        } else {
            request.hosts.entry(host).or_default().insert(requester.proxy.clone());
            request.entitled.insert(index);
            request.retries.extend(requester.retry.clone());
            continue;
        };
        request.decline(requester, (Reason::Refused, why));
    }
    all
}

fn check_name(namespace: &str, secret: &Key) -> Result<(), (Reason, &'static str)> {
    if &*secret.namespace != namespace {
        Err((Reason::Skipped, "it is in another namespace, and is left alone"))
    } else if !dns1123_subdomain(&secret.name).is_empty() {
        Err((Reason::Refused, "this is no valid name: name another Secret"))
    } else {
        Ok(())
    }
}

/// The Secrets of others, as far as one survey has looked them up.
#[derive(Default)]
struct Foreign {
    /// By namespace.
    of_cert_manager: BTreeMap<String, BTreeSet<String>>,
    written: BTreeMap<Key, bool>,
}

fn check_secret(caches: &Caches, foreign: &mut Foreign, key: &Key, named: &RequestedCertificate) -> Result<(), Notice> {
    let is_foreign = |entry: Cached| !entry.decode::<Secret>().is_ok_and(|stored| secret::is_own(&stored));
    let of_cert_manager = foreign
        .of_cert_manager
        .entry(key.namespace.to_string())
        .or_insert_with(|| cert_managers(caches, &key.namespace));
    let (reason, why) = if of_cert_manager.contains(&*key.name) {
        (Reason::Skipped, "a Certificate of cert-manager names it, so it is left alone")
    } else if *foreign.written.entry(key.clone()).or_insert_with(|| caches.get(&SECRETS, key).is_some_and(is_foreign)) {
        (
            Reason::Skipped,
            "somebody else has written it, so it is left alone: delete it to get a certificate from the CA",
        )
    } else if named.hosts.is_empty() {
        (Reason::Refused, "a certificate needs a host: name one in the rule or the listener")
    } else {
        return Ok(());
    };
    Err((reason, why.to_owned()))
}

/// The Secrets that cert-manager's Certificates name.
fn cert_managers(caches: &Caches, namespace: &str) -> BTreeSet<String> {
    #[derive(Deserialize)]
    struct Certificate {
        spec: Spec,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        secret_name: String,
    }
    let Some(resource) = caches.served_resource("cert-manager.io", "certificates") else { return BTreeSet::new() };
    let secret = |entry: &Cached| Some(entry.decode::<Certificate>().ok()?.spec.secret_name);
    caches.of(&resource).in_namespace(namespace).iter().filter_map(secret).collect()
}

/// All Ingresses share a proxy, so one needs the host's claim. A Gateway has its own, and yields only to an earlier claim.
fn check_host(claims: &Claims, requester: &Requester, host: &str, is_proven: bool) -> Result<(), Notice> {
    if host.contains('*') {
        let fix = "name each host, or use cert-manager with a DNS challenge";
        return Err((Reason::Refused, format!("{host} is a wildcard, which an HTTP challenge cannot prove: {fix}")));
    }
    let is_address = host.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    if is_address || !dns1123_subdomain(host).is_empty() {
        return Err((Reason::Refused, format!("{host:?} is no DNS name: correct it")));
    }
    let namespace = requester.metadata.namespace.as_str();
    let rival = claims.holder(host).filter(|holder| *holder != namespace);
    match (requester.kind == INGRESS, claims.holds(host, namespace), rival) {
        (_, Some(true), _) | (false, _, None) => Ok(()),
        (false, ..) if is_proven => Ok(()),
        (true, Some(false), Some(holder)) | (false, _, Some(holder)) => Err((
            Reason::Refused,
            format!("host {host} belongs to namespace {holder}, and only that gets its certificate"),
        )),
        (true, ..) => Err((Reason::Pending, format!("waits until the namespace holds host {host}"))),
    }
}

//! The objects that have the annotation, and which of their hosts and Secrets they are entitled to.

use std::collections::{BTreeMap, BTreeSet};

use ::ingress::acme::{ANNOTATION, NAMES_MAX, PENDING, REFUSED, RETRY, SKIPPED, Wish, is_requested};
use ::ingress::translate::Metadata;
use ::ingress::translate::gateway::{GROUP, Gateway};
use ::ingress::translate::ingress::{Claims, Ingress, RECORD, RECORD_KEY};
use apimachinery::names::dns1123_subdomain;
use client::{Key, Resource, panics};
use k8s_openapi::api::core::v1::{ObjectReference, Secret};
use serde::Deserialize;
use serde_json::Value;

use super::ledger::{Ledger, SYSTEM};
use super::{COMPONENT, secret};
use crate::framework::caches::resources::{CONFIG_MAPS, INGRESSES, SECRETS};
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
const LINES_MAX: usize = 16;
const LINE_CHARACTERS_MAX: usize = 800;

/// The reason and the message of a status line.
type Objection = (&'static str, String);

/// An object that mentions the annotation.
pub(crate) struct Applicant {
    pub(crate) resource: Resource,
    kind: &'static str,
    pub(crate) metadata: Metadata,
    proxy: Key,
    retry: Option<String>,
    pub(super) wishes: Vec<Wish>,
    /// What its status should be.
    pub(crate) lines: Vec<String>,
}

/// A certificate that is permitted.
#[derive(Default)]
pub(super) struct Wanted {
    /// Each with the proxies that serve it.
    pub(super) hosts: BTreeMap<String, BTreeSet<Key>>,
    /// The indices of those who ask for it.
    pub(super) applicants: BTreeSet<usize>,
    retries: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

impl Wanted {
    pub(super) fn digest(&self, settings: u32) -> u32 {
        fnv1a(&[format!("{settings} {:?} {:?}", self.retries, self.hosts.keys().collect::<Vec<_>>()).as_bytes()])
    }
}

impl Applicant {
    pub(crate) fn reference(&self) -> ObjectReference {
        event_subject(&self.resource.api_version(), self.kind, &self.metadata)
    }

    /// Takes wishes while its namespace has room for their names.
    fn take(&mut self, wishes: Vec<Wish>, room: &mut usize) {
        for mut wish in wishes {
            let names = wish.hosts.len().max(1);
            if names > *room {
                self.say(REFUSED, &too_many_hosts());
                wish.hosts.truncate(*room);
            }
            self.wishes.extend((*room > 0).then_some(wish));
            *room = room.saturating_sub(names);
        }
    }

    /// A message may quote a user or the CA.
    pub(super) fn say(&mut self, reason: &str, message: &str) {
        let letters = message.chars().map(|letter| if letter.is_control() { ' ' } else { letter });
        let line = format!("{reason}: {}", letters.take(LINE_CHARACTERS_MAX).collect::<String>());
        if self.lines.len() < LINES_MAX && !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }

    pub(super) fn say_of(&mut self, secret: &Key, reason: &str, message: &str) {
        self.say(reason, &format!("Secret {}: {message}", secret.name));
    }
}

/// Whether the objects of a resource can be applicants.
pub(crate) fn can_apply(resource: &Resource) -> bool {
    *resource == INGRESSES
        || (resource.group == GROUP && GATEWAY_KINDS.iter().any(|(plural, _)| resource.plural == *plural))
}

/// All of them, the oldest first.
pub(super) fn all(caches: &Caches, is_enabled: bool) -> Vec<Applicant> {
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
    let (mut applicants, mut rooms) = (Vec::new(), BTreeMap::new());
    for (metadata, resource, kind, entry) in found {
        let room = rooms.entry(metadata.namespace.clone()).or_insert(NAMES_MAX);
        let asked = match is_requested(&metadata.annotations) {
            Ok(true) if *room == 0 => Err(too_many_hosts()),
            Ok(true) if is_enabled => {
                panics::catch(|| wishes(caches, kind, &entry)).unwrap_or_else(|| Err(panics::explanation(COMPONENT)))
            }
            Ok(true) => Err("no CA is configured: give the masters --acme-directory".to_owned()),
            other => other.map(|_| (Key::new("", ""), Vec::new())),
        };
        let shortened = |text: &String| {
            if text.len() > RETRY_BYTES_MAX { fnv1a(&[text.as_bytes()]).to_string() } else { text.clone() }
        };
        let (retry, proxy) = (metadata.annotations.get(RETRY).map(shortened), Key::new("", ""));
        let mut applicant = Applicant { resource, kind, metadata, proxy, retry, wishes: Vec::new(), lines: Vec::new() };
        match asked {
            Ok((proxy, wishes)) => {
                applicant.proxy = proxy;
                applicant.take(wishes, room);
            }
            Err(why) => applicant.say(REFUSED, &why),
        }
        applicants.push(applicant);
    }
    applicants
}

fn too_many_hosts() -> String {
    format!("a namespace can ask for {HOSTS_PER_NAMESPACE_MAX} hosts: remove some")
}

/// The proxy of an object, and the certificates that it names.
fn wishes(caches: &Caches, kind: &str, entry: &Cached) -> Result<(Key, Vec<Wish>), String> {
    let foreign = "only the built-in proxy responds to challenges: give it the class kontiki, or use cert-manager";
    let unreadable = |error: serde_json::Error| format!("it cannot be read: {error}");
    match kind {
        INGRESS => {
            let ingress: Ingress = entry.decode().map_err(unreadable)?;
            let proxy = Classes::of(caches).serves(&ingress).then(crate::ingress::proxy_key).ok_or(foreign)?;
            Ok((proxy, ingress.wishes()))
        }
        GATEWAY => {
            let gateway: Gateway = entry.decode().map_err(unreadable)?;
            let proxy = crate::gateway::proxy_of(caches, &Key::of(&entry.object)).ok_or(foreign)?;
            let wishes = gateway.wishes();
            if wishes.is_empty() {
                Err("no listener names a Secret: add one with HTTPS, a hostname and tls.certificateRefs".to_owned())
            } else if gateway.takes_challenges() {
                Ok((proxy, wishes))
            } else {
                Err("the CA asks on port 80: add a listener with that port and the protocol HTTP".to_owned())
            }
        }
        _ => Err("only a Gateway's own listeners get certificates: move the listener there".to_owned()),
    }
}

/// The certificates that the applicants may have, by their Secret. They are told about all else.
pub(super) fn wanted(
    caches: &Caches,
    applicants: &mut [Applicant],
    ledgers: &BTreeMap<String, Ledger>,
    now: i64,
) -> BTreeMap<Key, Wanted> {
    let record = caches.typed::<Value>(&CONFIG_MAPS, &Key::new(SYSTEM, RECORD)).unwrap_or_default();
    let claims = Claims::parse(record["data"][RECORD_KEY].as_str().unwrap_or_default());
    let mut proven: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (namespace, ledger) in ledgers {
        proven.extend(ledger.proven(now).map(|host| (namespace.as_str(), host)));
    }
    // A host stays with the namespace that has its certificate, while that one asks for it and may.
    let (mut requests, mut certified) = (Vec::new(), BTreeMap::<String, BTreeSet<String>>::new());
    let mut foreign = Foreign::default();
    for (index, applicant) in applicants.iter_mut().enumerate() {
        let namespace = applicant.metadata.namespace.clone();
        for wish in std::mem::take(&mut applicant.wishes) {
            let secret = Key::new(wish.namespace.as_str(), wish.secret.as_str());
            if let Err((reason, why)) = check_secret(caches, &mut foreign, &namespace, &secret, &wish) {
                applicant.say_of(&secret, reason, &why);
                continue;
            }
            for host in wish.hosts {
                let is_proven = proven.contains(&(namespace.as_str(), host.as_str()));
                if let Err((reason, why)) = check_host(&claims, applicant, &host, is_proven) {
                    applicant.say_of(&secret, reason, &why);
                    continue;
                }
                if is_proven {
                    certified.entry(host.clone()).or_default().insert(namespace.clone());
                }
                requests.push((index, secret.clone(), host));
            }
        }
    }
    let (mut all, mut counts) = (BTreeMap::<Key, Wanted>::new(), BTreeMap::<String, usize>::new());
    for (index, secret, host) in requests {
        let applicant = &mut applicants[index];
        let count = counts.entry(applicant.metadata.namespace.clone()).or_default();
        *count += 1;
        let holders = certified.get(&host).filter(|holders| !holders.contains(&*secret.namespace));
        let is_full = |it: &Wanted| it.hosts.len() >= HOSTS_PER_CERTIFICATE_MAX && !it.hosts.contains_key(&host);
        let why = if let Some(holder) = holders.and_then(BTreeSet::first) {
            format!("host {host} has a certificate in namespace {holder}: remove the annotation there first")
        } else if *count > HOSTS_PER_NAMESPACE_MAX {
            too_many_hosts()
        } else if all.get(&secret).is_some_and(is_full) {
            format!("a certificate can have {HOSTS_PER_CERTIFICATE_MAX} hosts: name another Secret for the others")
        } else {
            let wanted = all.entry(secret).or_default();
            wanted.hosts.entry(host).or_default().insert(applicant.proxy.clone());
            wanted.applicants.insert(index);
            wanted.retries.extend(applicant.retry.clone());
            continue;
        };
        applicant.say_of(&secret, REFUSED, &why);
    }
    all
}

/// The Secrets of others, as far as one survey has looked them up.
#[derive(Default)]
struct Foreign {
    /// By namespace.
    of_cert_manager: BTreeMap<String, BTreeSet<String>>,
    written: BTreeMap<Key, bool>,
}

fn check_secret(
    caches: &Caches,
    foreign: &mut Foreign,
    namespace: &str,
    key: &Key,
    wish: &Wish,
) -> Result<(), Objection> {
    let is_foreign = |entry: Cached| !entry.decode::<Secret>().is_ok_and(|stored| secret::is_own(&stored));
    let of_cert_manager =
        foreign.of_cert_manager.entry(namespace.to_owned()).or_insert_with(|| cert_managers(caches, namespace));
    let (reason, why) = if &*key.namespace != namespace {
        (SKIPPED, "it is in another namespace, and is left alone")
    } else if !dns1123_subdomain(&key.name).is_empty() {
        (REFUSED, "this is no valid name: name another Secret")
    } else if of_cert_manager.contains(&*key.name) {
        (SKIPPED, "a Certificate of cert-manager names it, so it is left alone")
    } else if *foreign.written.entry(key.clone()).or_insert_with(|| caches.get(&SECRETS, key).is_some_and(is_foreign)) {
        (SKIPPED, "somebody else has written it, so it is left alone: delete it to get a certificate from the CA")
    } else if wish.hosts.is_empty() {
        (REFUSED, "a certificate needs a host: name one in the rule or the listener")
    } else {
        return Ok(());
    };
    Err((reason, why.to_owned()))
}

/// The Secrets that cert-manager's Certificates name.
fn cert_managers(caches: &Caches, namespace: &str) -> BTreeSet<String> {
    let Some(resource) = caches.served_resource("cert-manager.io", "certificates") else { return BTreeSet::new() };
    let secret = |entry: &Cached| Some(entry.decode::<Value>().ok()?["spec"]["secretName"].as_str()?.to_owned());
    caches.of(&resource).in_namespace(namespace).iter().filter_map(secret).collect()
}

/// All Ingresses share a proxy, so one needs the host's claim. A Gateway has its own, and yields only to an earlier claim.
fn check_host(claims: &Claims, applicant: &Applicant, host: &str, is_proven: bool) -> Result<(), Objection> {
    if host.contains('*') {
        let fix = "name each host, or use cert-manager with a DNS challenge";
        return Err((REFUSED, format!("{host} is a wildcard, which an HTTP challenge cannot prove: {fix}")));
    }
    let is_address = host.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    if is_address || !dns1123_subdomain(host).is_empty() {
        return Err((REFUSED, format!("{host:?} is no DNS name: correct it")));
    }
    let namespace = applicant.metadata.namespace.as_str();
    let rival = claims.holder(host).filter(|holder| *holder != namespace);
    match (applicant.kind == INGRESS, claims.holds(host, namespace), rival) {
        (_, Some(true), _) | (false, _, None) => Ok(()),
        (false, ..) if is_proven => Ok(()),
        (true, Some(false), Some(holder)) | (false, _, Some(holder)) => {
            Err((REFUSED, format!("host {host} belongs to namespace {holder}, and only that gets its certificate")))
        }
        (true, ..) => Err((PENDING, format!("waits until the namespace holds host {host}"))),
    }
}

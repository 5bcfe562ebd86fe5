//! Certificates from an ACME CA for the Ingresses and Gateways that ask for them.
//!
//! This part is pure: a survey reads the caches and says what to do, and the runtime's loop for ACME does it. A survey
//!
//! 1. finds the requesters, which are the objects with the annotation, and reads the ledger of each namespace;
//! 2. checks which Secrets and hosts each requester is entitled to, which gives one request for each Secret;
//! 3. decides for each request whether its certificate is due, and chooses at most one task for each namespace;
//! 4. brings the status of each AcmeCertificate up to date.
//!
//! A Secret is its tenant's to write, so its content can cause an order but never exempts one from a limit. The survey assumes
//! that only administrators can write AcmeCertificates, and that the caches show all that the controller has written.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::collect::CollectMap as _;
use client::{Key, panics};
use k8s_openapi::api::core::v1::{ObjectReference, Secret};

use self::ledger::{Ledger, Write, second, time};
use self::requests::{Request, Requester};
use self::secret::Leaf;
use self::status::{Notice, Reason};
use crate::framework::caches::resources::{ACME_CERTIFICATES, PODS};
use crate::framework::caches::{Cached, Caches, Digest};
use crate::ingress::manifests::PROXY_LABEL;
use crate::ingress::proxy::Proxy;

pub(crate) mod annotation;
pub(crate) mod ledger;
pub(crate) mod requests;
pub(crate) mod secret;
pub(crate) mod status;

pub use crate::framework::options::acme::{Options, WEEKLY_LIMIT};

/// The most seconds between two surveys, while there is any certificate.
const PERIOD: i64 = 30;
/// The same while something waits for what is not watched.
const SOON: i64 = 2;
/// The most writes of one survey in one namespace, so that a namespace with many Secrets does not hold up the others.
const WRITES_MAX: usize = 20;
const COMPONENT: &str = "the ACME controller";
const ORDERED: &str = "the certificate is being ordered";

/// Why the CA is contacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// To replace a certificate that the ledger says is due.
    Renewal,
    /// For any other certificate. It counts toward the weekly limit.
    New,
    /// To ask when to renew.
    Advice,
}

/// The next thing to do at the CA for a namespace.
pub(crate) struct Task {
    pub(crate) secret: Key,
    pub(crate) purpose: Purpose,
    /// The hosts, each with the proxies that may respond to its challenge.
    pub(crate) hosts: BTreeMap<String, BTreeSet<Key>>,
    /// The objects that asked.
    pub(crate) about: Vec<ObjectReference>,
    /// See [`Request::input_hash`].
    pub(crate) input_hash: u32,
    pub(crate) ledger: Ledger,
}

/// The result of one look at the cluster.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) requesters: Vec<Requester>,
    /// The namespace whose last order is the oldest comes first.
    pub(crate) tasks: Vec<Task>,
    pub(crate) writes: Vec<Write>,
    /// When to look again, in seconds of Unix time. It is `None` while there is nothing to look after.
    pub(crate) next: Option<i64>,
}

/// The namespaces whose ledger could not be written, each with the time of the next try and the error.
pub(crate) type WriteErrors = BTreeMap<String, (i64, String)>;

/// Decides what is due at `now`, in seconds of Unix time.
pub(crate) fn survey(caches: &Caches, options: Option<&Options>, errors: &WriteErrors, now: i64) -> Survey {
    let mut requesters = requests::requesters(caches, options.is_some());
    let mut ledgers = ledgers(caches, errors, &mut requesters);
    if requesters.is_empty() && ledgers.is_empty() && errors.is_empty() {
        return Survey::default();
    }
    // The certificates of Gateways that have not arrived yet would seem to be no longer asked for.
    if !crate::gateway::is_complete(caches) {
        return Survey { next: Some(now + SOON), ..Survey::default() };
    }
    let directory = options.map(|options| options.directory.as_str());
    ledgers.values_mut().for_each(|ledger| ledger.prune(directory, now));
    let mut requests = requests::check(caches, &mut requesters, &ledgers, now);
    let mut survey = Survey { requesters, next: Some(now + PERIOD), ..Survey::default() };
    for (namespace, mut ledger) in ledgers {
        let requests = requests.remove(&namespace).unwrap_or_default();
        let unrequested = Vec::from_iter(ledger.statuses.keys().filter(|name| !requests.contains_key(*name)).cloned());
        unrequested.iter().for_each(|name| status::retire(&mut ledger, name, now));
        let task = options.and_then(|options| survey.examine(caches, options, requests, &mut ledger, now));
        survey.tasks.extend(task);
        survey.writes.extend(ledger.writes().into_iter().take(WRITES_MAX));
    }
    survey.tasks.sort_by_key(|task| (task.purpose == Purpose::Advice, task.ledger.last_order()));
    survey
}

/// The ledgers of the namespaces that have or need one. A requester whose ledger is unusable gets nothing.
fn ledgers(caches: &Caches, errors: &WriteErrors, requesters: &mut [Requester]) -> BTreeMap<String, Ledger> {
    let asking = requesters.iter().filter(|requester| !requester.certificates.is_empty());
    let mut namespaces = BTreeSet::from_iter(asking.map(|requester| requester.metadata.namespace.clone()));
    namespaces.extend(caches.of(&ACME_CERTIFICATES).list().iter().map(|it| it.object.header().namespace.to_string()));
    let read = |namespace: &String| match errors.get(namespace) {
        Some((_, why)) => Err(why.clone()),
        None => Ledger::read(caches, namespace),
    };
    let all = BTreeMap::from_iter(namespaces.iter().map(|namespace| (namespace, read(namespace))));
    for requester in requesters.iter_mut().filter(|requester| !requester.certificates.is_empty()) {
        if let Some(Err(why)) = all.get(&requester.metadata.namespace) {
            requester.certificates.clear();
            requester.notices.add(Reason::Failed, why.clone());
        }
    }
    all.into_iter().filter_map(|(namespace, read)| Some((namespace.clone(), read.ok()?))).collect_map()
}

impl Survey {
    /// Updates the statuses of one namespace's requests, and returns the most urgent task among them.
    fn examine(
        &mut self,
        caches: &Caches,
        options: &Options,
        requests: BTreeMap<String, Request>,
        ledger: &mut Ledger,
        now: i64,
    ) -> Option<Task> {
        let mut due = Vec::new();
        for (name, mut request) in requests {
            let failed = || Decision::wait(Reason::Failed, panics::explanation(COMPONENT), now + PERIOD);
            let Decision { notice, next, purpose } =
                panics::catch(|| decide(caches, options, &request, ledger, now)).unwrap_or_else(failed);
            self.next = self.next.into_iter().chain(next).min();
            if let Some((reason, message)) = notice {
                for index in &request.entitled {
                    self.requesters[*index].notify(&name, reason, &message);
                }
                request.notices.add(reason, message);
            }
            let status = ledger.status_mut(&name);
            status.directory.clone_from(&options.directory);
            status.hosts = request.hosts.keys().cloned().collect();
            status.requested_by.clone_from(&request.requested_by);
            status::summarise(status, &request.notices, now);
            if let Some(purpose) = purpose {
                let failures = ledger.attempt(&name, request.input_hash(options)).map_or(0, |it| it.failures);
                // Orders come before questions, and those that keep failing come last.
                due.push(((purpose == Purpose::Advice, failures, purpose), request));
            }
        }
        let ((.., purpose), request) = due.into_iter().min_by_key(|(rank, _)| *rank)?;
        let about = request.entitled.iter().map(|index| self.requesters[*index].reference()).collect();
        let (input_hash, ledger) = (request.input_hash(options), ledger.clone());
        Some(Task { secret: request.secret, purpose, hosts: request.hosts, about, input_hash, ledger })
    }
}

/// What follows for one certificate.
#[derive(Default)]
struct Decision {
    notice: Option<Notice>,
    /// When the decision may change by itself.
    next: Option<i64>,
    purpose: Option<Purpose>,
}

impl Decision {
    fn wait(reason: Reason, message: String, until: i64) -> Self {
        Self { notice: Some((reason, message)), next: Some(until), purpose: None }
    }
}

/// It also notes in the ledger when the certificate in the Secret expires and is due.
fn decide(caches: &Caches, options: &Options, request: &Request, ledger: &mut Ledger, now: i64) -> Decision {
    let key = &request.secret;
    let stored = caches.typed::<Secret>(key).and_then(|secret| Leaf::of(&secret, &options.directory));
    let status = ledger.status_mut(&key.name);
    let issued = status.issued.as_ref();
    let known = issued.filter(|issued| stored.as_ref().is_some_and(|leaf| leaf.id == issued.id));
    let due = stored.as_ref().map(|leaf| known.map_or(leaf.renew_at, |it| second(it.renewal_time).min(leaf.renew_at)));
    (status.expiration_time, status.renewal_time) = (stored.as_ref().map(|leaf| time(leaf.expires)), due.map(time));
    if request.hosts.is_empty() {
        return Decision::default();
    }
    let covers = |hosts: &BTreeSet<String>| request.hosts.keys().all(|host| hosts.contains(host));
    // Its successor was issued but not stored. The CA may have asked for that renewal, and is not asked about this one again.
    let is_superseded = |leaf: &Leaf| issued.is_some_and(|issued| second(issued.expiration_time) > leaf.expires);
    if stored.is_some_and(|leaf| covers(&leaf.hosts) && !is_superseded(&leaf)) && Some(now) < due {
        let asks = known.is_some_and(|known| !known.id.is_empty() && second(known.renewal_info_time) <= now);
        return Decision { notice: None, next: due, purpose: asks.then_some(Purpose::Advice) };
    }
    // Only the ledger makes it a renewal: the Secret is the tenant's to write.
    let is_renewal = issued.is_some_and(|issued| second(issued.renewal_time) <= now && covers(&issued.hosts));
    let purpose = if is_renewal { Purpose::Renewal } else { Purpose::New };
    let attempt = ledger.attempt(&key.name, request.input_hash(options));
    if let Some(attempt) = attempt.filter(|attempt| now < second(attempt.retry_time)) {
        let until = attempt.retry_time;
        let (reason, message) = match &attempt.error {
            Some(error) => (Reason::Failed, format!("{error}; the next attempt is at {}", until.0)),
            None => (Reason::Pending, ORDERED.to_owned()),
        };
        return Decision::wait(reason, message, second(until));
    }
    if let Some((until, limit)) = ledger.limit(purpose, options.weekly_limit, now) {
        let message = format!("namespace {} has {limit}; it waits until {}", key.namespace, time(until).0);
        return Decision::wait(Reason::Refused, message, until);
    }
    let proxies: BTreeSet<&Key> = request.hosts.values().flatten().collect();
    if let Some(proxy) = proxies.into_iter().find(|proxy| !is_serving(caches, proxy)) {
        let message = format!("waits until the proxy {proxy} has a ready pod and an address");
        return Decision::wait(Reason::Pending, message, now + SOON);
    }
    Decision { notice: Some((Reason::Pending, ORDERED.to_owned())), next: None, purpose: Some(purpose) }
}

fn is_serving(caches: &Caches, proxy: &Key) -> bool {
    !Proxy { caches, key: proxy.clone() }.addresses().is_empty() && !ready_pods(caches, proxy).is_empty()
}

/// The pods that take a proxy's new connections.
pub(crate) fn ready_pods(caches: &Caches, proxy: &Key) -> Vec<Key> {
    let takes = |pod: &&Cached| {
        let header = pod.object.header();
        let is_ready = matches!(&pod.projection, Digest::Pod(digest) if digest.ready_since.is_some());
        is_ready && !header.deleting && header.label(PROXY_LABEL) == Some(&*proxy.name)
    };
    caches.of(&PODS).in_namespace(&proxy.namespace).iter().filter(takes).map(|pod| Key::of(&pod.object)).collect()
}

#[cfg(test)]
mod tests;

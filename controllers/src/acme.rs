//! Certificates from an ACME CA for the Ingresses and Gateways that ask for them: which are due, and what their owners are told.
//!
//! This part is pure. The runtime has a loop for it alone, which talks to the CA.

use std::collections::{BTreeMap, BTreeSet};

use ::ingress::acme::{FAILED, PENDING, REFUSED};
use client::{Key, panics};
use k8s_openapi::api::core::v1::{ObjectReference, Secret};

use self::applicants::{Applicant, Wanted};
use self::ledger::Ledger;
use self::secret::Leaf;
use crate::framework::caches::resources::{PODS, SECRETS};
use crate::framework::caches::{Cached, Caches, Digest};
use crate::ingress::manifests::PROXY_LABEL;
use crate::ingress::proxy::Proxy;

pub(crate) mod applicants;
pub(crate) mod ledger;
pub(crate) mod secret;

pub use crate::framework::options::acme::{Options, WEEKLY_LIMIT};

/// While anything asks for a certificate, all is looked at this often, in seconds.
const PERIOD: i64 = 30;
/// The same while something waits for what is not watched.
const SOON: i64 = 2;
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

/// The next thing to do for a namespace.
pub(crate) struct Task {
    pub(crate) secret: Key,
    pub(crate) purpose: Purpose,
    /// Each with the proxies that may respond to its challenge.
    pub(crate) hosts: BTreeMap<String, BTreeSet<Key>>,
    /// The objects that asked.
    pub(crate) about: Vec<ObjectReference>,
    /// Of all that the order depends on. Failures count only for the same.
    pub(crate) digest: u32,
    pub(crate) ledger: Ledger,
}

/// The result of one look at the cluster.
#[derive(Default)]
pub(crate) struct Survey {
    /// With their status lines.
    pub(crate) applicants: Vec<Applicant>,
    /// At most one for each namespace; first of the one whose last order is the oldest.
    pub(crate) tasks: Vec<Task>,
    /// When to look again, in seconds of Unix time. `None` while nothing has the annotation.
    pub(crate) next: Option<i64>,
}

/// By namespace: until when its ledger is not written again, and why the last write failed.
pub(crate) type Troubles = BTreeMap<String, (i64, String)>;

/// Decides what is due at `now`, in seconds of Unix time.
pub(crate) fn survey(caches: &Caches, options: Option<&Options>, troubles: &Troubles, now: i64) -> Survey {
    let mut applicants = applicants::all(caches, options.is_some());
    if applicants.is_empty() {
        return Survey::default();
    }
    // A ledger would lose the certificates of Gateways that have not arrived yet.
    if !crate::gateway::is_complete(caches) {
        return Survey { next: Some(now + SOON), ..Survey::default() };
    }
    let mut next = now + PERIOD;
    let Some(options) = options else { return Survey { applicants, tasks: Vec::new(), next: Some(next) } };
    let mut ledgers = ledgers(caches, options, troubles, &mut applicants);
    let all = applicants::wanted(caches, &mut applicants, &ledgers, now);
    for (namespace, ledger) in &mut ledgers {
        ledger.prune(|name| all.contains_key(&Key::new(namespace.as_str(), name)), now);
    }
    let (mut chosen, settings) = (BTreeMap::<&str, (Rank, Task)>::new(), options.digest());
    for (secret, wanted) in &all {
        let Some(ledger) = ledgers.get(&*secret.namespace) else { continue };
        let digest = wanted.digest(settings);
        let failed = || Verdict { line: Some((FAILED, panics::explanation(COMPONENT))), next: None, purpose: None };
        let Verdict { line, next: again, purpose } =
            panics::catch(|| judge(caches, options, (secret, wanted, digest), ledger, now)).unwrap_or_else(failed);
        next = next.min(again.unwrap_or(next));
        if let Some((reason, message)) = line {
            wanted.applicants.iter().for_each(|index| applicants[*index].say_of(secret, reason, &message));
        }
        let Some(purpose) = purpose else { continue };
        let failures = ledger.attempt(&secret.name, digest).map_or(0, |attempt| attempt.failures);
        let rank = (purpose == Purpose::Advice, failures, purpose);
        if chosen.get(&*secret.namespace).is_none_or(|(best, _)| rank < *best) {
            let about = wanted.applicants.iter().map(|index| applicants[*index].reference()).collect();
            let (hosts, ledger) = (wanted.hosts.clone(), ledger.clone());
            let task = Task { secret: secret.clone(), purpose, hosts, about, digest, ledger };
            chosen.insert(&*secret.namespace, (rank, task));
        }
    }
    let mut tasks: Vec<Task> = chosen.into_values().map(|(_, task)| task).collect();
    tasks.sort_by_key(|task| (task.purpose == Purpose::Advice, task.ledger.last_order()));
    Survey { applicants, tasks, next: Some(next) }
}

/// Within a namespace, orders come before questions, and those that keep failing last.
type Rank = (bool, u32, Purpose);

/// The ledgers of the applicants' namespaces. Without a usable one, an applicant gets nothing.
fn ledgers(
    caches: &Caches,
    options: &Options,
    troubles: &Troubles,
    applicants: &mut [Applicant],
) -> BTreeMap<String, Ledger> {
    let mut all = BTreeMap::new();
    for applicant in applicants.iter_mut().filter(|applicant| !applicant.wishes.is_empty()) {
        let namespace = applicant.metadata.namespace.clone();
        let read = all.entry(namespace).or_insert_with_key(|namespace: &String| match troubles.get(namespace) {
            Some((_, why)) => Err(why.clone()),
            None => Ledger::read(caches, namespace, &options.directory),
        });
        if let Err(why) = read {
            applicant.wishes.clear();
            applicant.say(FAILED, why);
        }
    }
    all.into_iter().filter_map(|(namespace, read)| Some((namespace, read.ok()?))).collect()
}

/// What follows for one certificate.
struct Verdict {
    /// A reason and a message.
    line: Option<(&'static str, String)>,
    next: Option<i64>,
    purpose: Option<Purpose>,
}

fn judge(
    caches: &Caches,
    options: &Options,
    (key, wanted, digest): (&Key, &Wanted, u32),
    ledger: &Ledger,
    now: i64,
) -> Verdict {
    let waits = |reason: &'static str, message: String, until: i64| Verdict {
        line: Some((reason, message)),
        next: Some(until),
        purpose: None,
    };
    let covers = |hosts: &BTreeSet<String>| wanted.hosts.keys().all(|host| hosts.contains(host));
    let issued = ledger.issued(&key.name);
    let stored = caches.typed::<Secret>(&SECRETS, key).and_then(|secret| Leaf::of(&secret, &options.directory));
    // Its successor was issued but not stored. The CA may have asked for that renewal, and is not asked about this one again.
    let is_superseded = |leaf: &Leaf| issued.is_some_and(|issued| issued.expires > leaf.expires);
    if let Some(leaf) = stored.filter(|leaf| covers(&leaf.hosts) && !is_superseded(leaf)) {
        let known = issued.filter(|issued| issued.id == leaf.id);
        let due = known.map_or(leaf.renew_at, |known| known.renew_at.min(leaf.renew_at));
        if now < due {
            let asks = known.is_some_and(|known| !known.id.is_empty() && known.ask_at <= now);
            return Verdict { line: None, next: Some(due), purpose: asks.then_some(Purpose::Advice) };
        }
    }
    if let Some(attempt) = ledger.attempt(&key.name, digest).filter(|attempt| now < attempt.retry_at) {
        let until = attempt.retry_at;
        return match &attempt.error {
            Some(error) => waits(FAILED, format!("{error}; the next attempt is at {}", time(until)), until),
            None => waits(PENDING, ORDERED.to_owned(), until),
        };
    }
    // Only the ledger makes it a renewal: the Secret is the tenant's to write.
    let is_renewal = issued.is_some_and(|issued| issued.renew_at <= now && covers(&issued.hosts));
    let purpose = if is_renewal { Purpose::Renewal } else { Purpose::New };
    if let Some((until, limit)) = ledger.limit(purpose, options.weekly_limit) {
        return waits(
            REFUSED,
            format!("namespace {} has {limit}; it waits until {}", key.namespace, time(until)),
            until,
        );
    }
    let proxies: BTreeSet<&Key> = wanted.hosts.values().flatten().collect();
    if let Some(proxy) = proxies.into_iter().find(|proxy| !is_serving(caches, proxy)) {
        return waits(PENDING, format!("waits until the proxy {proxy} has a ready pod and an address"), now + SOON);
    }
    Verdict { line: Some((PENDING, ORDERED.to_owned())), next: None, purpose: Some(purpose) }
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

/// Seconds of Unix time, for people.
pub(crate) fn time(second: i64) -> String {
    jiff::Timestamp::from_second(second).map_or_else(|_| second.to_string(), |time| time.to_string())
}

#[cfg(test)]
mod tests;

//! The cluster's DNS records for Services and pods, following Kubernetes' DNS specification 1.1.0.
//!
//! ```text
//! web.shop.svc.cluster.local              A    the Service's address, or those of its ready pods when it is headless
//! db-0.db.shop.svc.cluster.local          A    a pod of a headless Service, by its host name or by its address with dashes
//! _http._tcp.web.shop.svc.cluster.local   SRV  a named port
//! db.shop.svc.cluster.local               SRV  every port, at each ready pod when the Service is headless
//! 10-244-1-7.shop.pod.cluster.local       A    what it says
//! 7.0.96.10.in-addr.arpa                  PTR  back to the name
//! ```
//! IPv6 addresses have AAAA records in place of A, labels such as `fd00-42--7`, and PTR records under `ip6.arpa`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::rdata::{NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::custom::Custom;

/// Seconds for which an answer is good, "no such name" too: Services come and go.
pub(super) const TTL: u32 = 5;
/// The labels of the domain's name server.
const SERVER: [&str; 2] = ["ns", "dns"];
const VERSION: &str = "1.1.0";
/// The ports of all pods of one Service. Further pods have addresses, but no SRV records.
pub(crate) const POD_PORTS_MAX: usize = 100_000;
/// No message of 64 KiB holds more records than this.
const RECORDS_MAX: usize = 4096;

/// Namespace and name.
pub(super) type Key = (String, String);

/// All names of the cluster's domain, shared by who knows them and who is asked.
#[derive(Clone)]
pub struct Zone {
    domain: Name,
    known: Arc<RwLock<Known>>,
    changed: Arc<Notify>,
    completed: CancellationToken,
    custom: Custom,
}

#[derive(Default)]
struct Known {
    /// Before everything was listed once, a name that is missing may well exist.
    is_whole: bool,
    services: BTreeMap<Key, Entry>,
    pointers: HashMap<IpAddr, BTreeSet<Name>>,
    /// Each ready endpoint's address, with a Service that it belongs to.
    endpoints: BTreeSet<(IpAddr, Arc<Key>)>,
    /// The Services that the DNS process has not been sent yet; `None` without such a process.
    unsent: Option<BTreeSet<Key>>,
}

/// A name that travels as text.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
struct Target(Name);

impl From<Target> for String {
    fn from(target: Target) -> Self {
        target.0.to_ascii()
    }
}

impl TryFrom<String> for Target {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Name::from_ascii(text).map(Self).map_err(|error| error.to_string())
    }
}

/// A Service, as names see it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    at: At,
    /// Its ready pods, which have names below it.
    pods: Vec<PodName>,
    /// Where names lead back to it or to its pods.
    pointers: Vec<(IpAddr, Target)>,
}

#[derive(Clone, Serialize, Deserialize)]
enum At {
    /// One address of each of its families, behind which the service proxy chooses.
    Address { addresses: BTreeSet<IpAddr>, ports: Vec<Port> },
    /// Its pods themselves.
    Pods,
    /// Another name, outside of the cluster as a rule.
    Alias(Target),
}

#[derive(Clone, Serialize, Deserialize)]
struct PodName {
    label: String,
    address: IpAddr,
    ports: Vec<Port>,
}

/// A port, as `_name._protocol`. The name may be empty.
#[derive(Clone, Serialize, Deserialize)]
struct Port {
    name: String,
    protocol: String,
    number: u16,
}

/// Where a port is served.
struct Host<'a> {
    name: Name,
    address: IpAddr,
    port: &'a Port,
}

/// What the zone says to a question.
#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    /// Records that answer, and such that spare the next question.
    Records { answers: Vec<Record>, further: Vec<Record> },
    /// The name stands for this one, which has to be asked for.
    Alias(Name),
    /// There is such a name, without records of this type.
    NoData,
    /// There is no such name.
    NxDomain,
    /// Nobody can tell yet.
    Unknown,
    /// Others have to say.
    Elsewhere,
}

impl Zone {
    /// Without a name yet. A domain that is no name answers nothing.
    pub fn new(domain: &str) -> Self {
        let mut domain = Name::from_ascii(domain).unwrap_or_default().to_lowercase();
        domain.set_fqdn(true);
        let (completed, custom) = (CancellationToken::new(), Custom::default());
        Self { domain, known: Arc::default(), changed: Arc::default(), completed, custom }
    }

    /// What is known beside the Services.
    pub fn custom(&self) -> &Custom {
        &self.custom
    }

    pub(super) fn domain(&self) -> String {
        self.domain.to_ascii()
    }

    /// From now on, what is not here does not exist.
    pub(crate) fn complete(&self) {
        if !std::mem::replace(&mut self.known.write().is_whole, true) {
            self.completed.cancel();
            self.changed.notify_one();
        }
    }

    /// Waits for [`Self::complete`].
    pub(super) async fn completed(&self) {
        self.completed.cancelled().await;
    }

    /// Takes all Services as changed, and keeps track from now on.
    pub(super) fn track_changes(&self) {
        let mut known = self.known.write();
        known.unsent = Some(known.services.keys().cloned().collect());
    }

    /// Waits until [`Self::take_changes`] may have something new.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// The changed Services, and whether the zone is whole.
    pub(super) fn take_changes(&self) -> (Vec<(Key, Option<Entry>)>, bool) {
        let known = &mut *self.known.write();
        let keys = known.unsent.iter_mut().flat_map(std::mem::take);
        (keys.map(|key| (key.clone(), known.services.get(&key).cloned())).collect(), known.is_whole)
    }

    /// Takes over what a Service is now. Returns whether all of its SRV records fit.
    pub(crate) fn set<'a>(
        &self,
        key: &Key,
        service: &Service,
        slices: impl Iterator<Item = &'a EndpointSlice>,
    ) -> bool {
        let mut pod_ports = 0;
        self.put(key, self.entry(key, service, slices, &mut pod_ports));
        pod_ports <= POD_PORTS_MAX
    }

    pub(super) fn put(&self, key: &Key, entry: Option<Entry>) {
        let mut known = self.known.write();
        known.forget(key);
        if let Some(unsent) = &mut known.unsent {
            unsent.insert(key.clone());
            self.changed.notify_one();
        }
        let Some(entry) = entry else { return };
        for (address, Target(name)) in &entry.pointers {
            known.pointers.entry(*address).or_default().insert(name.clone());
        }
        let shared_key = Arc::new(key.clone());
        known.endpoints.extend(entry.pods.iter().map(|pod| (pod.address, shared_key.clone())));
        known.services.insert(key.clone(), entry);
    }

    /// The Service is gone.
    pub(crate) fn remove(&self, key: &Key) {
        self.put(key, None);
    }

    /// Removes all Services but these.
    pub(super) fn retain(&self, kept: &BTreeSet<Key>) {
        let others: Vec<Key> = self.known.read().services.keys().filter(|key| !kept.contains(key)).cloned().collect();
        others.iter().for_each(|key| self.remove(key));
    }

    /// Where pods ask for names.
    pub(crate) fn servers(&self) -> Vec<IpAddr> {
        self.known.read().servers().into_iter().collect()
    }

    /// The record at the start of the domain, which comes with every "no".
    pub(crate) fn authority(&self) -> Option<Record> {
        let server = self.name(&SERVER)?;
        let master = self.name(&["hostmaster"])?;
        let soa = SOA::new(server, master, 1, 7200, 1800, 86400, TTL);
        Some(Record::from_rdata(self.domain.clone(), TTL, RData::SOA(soa)))
    }

    /// What there is to say of a name.
    pub(crate) fn find(&self, name: &Name, kind: RecordType) -> Answer {
        let lower = name.to_lowercase();
        if self.domain.is_root() || !self.domain.zone_of(&lower) {
            return self.find_pointer(name, kind);
        }
        let depth = usize::from(lower.num_labels() - self.domain.num_labels());
        let labels: Result<Vec<&str>, _> = lower.iter().take(depth).map(std::str::from_utf8).collect();
        let Ok(labels) = labels else { return Answer::NxDomain };
        let known = self.known.read();
        if !known.is_whole {
            return Answer::Unknown;
        }
        let record = |data| Record::from_rdata(name.clone(), TTL, data);
        match labels.as_slice() {
            [] if kind == RecordType::SOA => self.authority().map_or(Answer::NoData, one),
            [] if kind == RecordType::NS => {
                self.name(&SERVER).map_or(Answer::NoData, |it| one(record(RData::NS(NS(it)))))
            }
            [] | ["svc" | "pod" | "dns"] => Answer::NoData,
            labels if labels == SERVER => addresses(name, kind, &known.servers()),
            ["dns-version"] => match TXT::try_new([VERSION.as_bytes()].into_iter()) {
                Ok(text) if kind == RecordType::TXT => one(record(RData::TXT(text))),
                _ => Answer::NoData,
            },
            [namespace, "svc" | "pod"] => match known.services.keys().any(|(own, _)| own == namespace) {
                true => Answer::NoData,
                false => Answer::NxDomain,
            },
            [address, _, "pod"] => {
                match address.replace('-', ".").parse::<IpAddr>().or_else(|_| address.replace('-', ":").parse()) {
                    Ok(address) => addresses(name, kind, &[address].into()),
                    Err(_) => Answer::NxDomain,
                }
            }
            [before @ .., service, namespace, "svc"] => {
                let key = ((*namespace).to_owned(), (*service).to_owned());
                match known.services.get(&key) {
                    Some(entry) => self.find_below(name, kind, before, &key, entry),
                    None => Answer::NxDomain,
                }
            }
            _ => Answer::NxDomain,
        }
    }

    /// The name of a Service itself, of one of its pods, or of a port.
    fn find_below(&self, name: &Name, kind: RecordType, before: &[&str], key: &Key, entry: &Entry) -> Answer {
        let at =
            |found: BTreeSet<IpAddr>| if found.is_empty() { Answer::NxDomain } else { addresses(name, kind, &found) };
        let found = match (before, &entry.at) {
            ([], At::Address { addresses, .. }) => self::addresses(name, kind, addresses),
            ([], At::Alias(target)) => return Answer::Alias(target.0.clone()),
            ([], At::Pods) => at(entry.pods.iter().map(|pod| pod.address).collect()),
            ([protocol], _) if protocol.starts_with('_') => return Answer::NoData,
            ([label], _) => at(entry.pods.iter().filter(|pod| pod.label == *label).map(|pod| pod.address).collect()),
            ([port, protocol], _) => {
                let (Some(port), Some(protocol)) = (port.strip_prefix('_'), protocol.strip_prefix('_')) else {
                    return Answer::NxDomain;
                };
                let is_asked = |own: &Port| !port.is_empty() && own.name == port && own.protocol == protocol;
                let hosts = self.hosts(key, entry, None, is_asked);
                return match kind {
                    _ if hosts.is_empty() => Answer::NxDomain,
                    RecordType::SRV | RecordType::ANY => locations(name, &hosts),
                    _ => addresses(name, kind, &hosts.iter().map(|host| host.address).collect()),
                };
            }
            _ => Answer::NxDomain,
        };
        // Beyond the specification, as in CoreDNS: clustered databases find their peers this way.
        match found {
            Answer::NoData if kind == RecordType::SRV => {
                locations(name, &self.hosts(key, entry, before.first().copied(), |_| true))
            }
            found => found,
        }
    }

    /// The ports that are asked for of a Service, or of its pod with this label, at each address.
    fn hosts<'a>(
        &self,
        (namespace, service): &Key,
        entry: &'a Entry,
        label: Option<&str>,
        is_asked: impl Fn(&Port) -> bool,
    ) -> Vec<Host<'a>> {
        let mut hosts = Vec::new();
        let mut add = |labels: &[&str], address: IpAddr, ports: &'a [Port]| {
            let mut asked = ports.iter().filter(|port| is_asked(port)).take(RECORDS_MAX - hosts.len()).peekable();
            if let Some(name) = asked.peek().and_then(|_| self.name(labels)) {
                hosts.extend(asked.map(|port| Host { name: name.clone(), address, port }));
            }
        };
        if let (At::Address { addresses, ports }, None) = (&entry.at, label) {
            addresses.iter().for_each(|address| add(&[service, namespace, "svc"], *address, ports));
        } else {
            let pods = entry.pods.iter().filter(|pod| label.is_none_or(|label| pod.label == label));
            pods.for_each(|pod| add(&[&pod.label, service, namespace, "svc"], pod.address, &pod.ports));
        }
        hosts
    }

    fn find_pointer(&self, name: &Name, kind: RecordType) -> Answer {
        let known = self.known.read();
        let names = reversed_address(name).and_then(|address| known.pointers.get(&address));
        pointers(name, kind, names.into_iter().flatten().cloned())
    }

    /// As CoreDNS does, names an endpoint below each of its Services. This is for an address that has no better name.
    pub(super) fn find_endpoint_pointer(&self, name: &Name, kind: RecordType) -> Answer {
        let Some(address) = reversed_address(name) else { return Answer::Elsewhere };
        let known = self.known.read();
        let memberships = known.endpoints.range((address, Arc::default())..).take_while(|(own, _)| *own == address);
        let names = memberships.filter_map(|(_, key)| {
            let pod = known.services.get(&**key)?.pods.iter().find(|pod| pod.address == address)?;
            self.name(&[&pod.label, &key.1, &key.0, "svc"])
        });
        pointers(name, kind, names)
    }

    /// A name of the cluster's domain.
    fn name(&self, labels: &[&str]) -> Option<Name> {
        Name::from_labels(labels.iter().map(|label| label.as_bytes())).ok()?.append_domain(&self.domain).ok()
    }

    fn entry<'a>(
        &self,
        key: &Key,
        service: &Service,
        slices: impl Iterator<Item = &'a EndpointSlice>,
        pod_ports: &mut usize,
    ) -> Option<Entry> {
        let spec = service.spec.as_ref()?;
        let (namespace, name) = (key.0.as_str(), key.1.as_str());
        if spec.type_.as_deref() == Some("ExternalName") {
            let mut target = Name::from_ascii(spec.external_name.as_deref()?).ok()?;
            target.set_fqdn(true);
            return Some(Entry { at: At::Alias(Target(target)), pods: Vec::new(), pointers: Vec::new() });
        }
        let (pods, names) = self.pods(key, slices, pod_ports);
        if spec.cluster_ip.as_deref() != Some("None") {
            let listed = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
            let addresses: BTreeSet<IpAddr> = listed.filter_map(|address| address.parse().ok()).collect();
            let own = self.name(&[name, namespace, "svc"]).filter(|_| !addresses.is_empty())?;
            let ports = spec.ports.iter().flatten();
            let ports = ports.filter_map(|own| port(own.name.as_deref(), own.protocol.as_deref(), own.port)).collect();
            let pointers = addresses.iter().map(|address| (*address, Target(own.clone()))).collect();
            return Some(Entry { at: At::Address { addresses, ports }, pods, pointers });
        }
        Some(Entry { at: At::Pods, pods, pointers: names })
    }

    /// The ready pods of a Service, and the names that those have which chose one. Counts their ports in `pod_ports`.
    fn pods<'a>(
        &self,
        (namespace, name): &Key,
        slices: impl Iterator<Item = &'a EndpointSlice>,
        pod_ports: &mut usize,
    ) -> (Vec<PodName>, Vec<(IpAddr, Target)>) {
        let (mut pods, mut pointers) = (Vec::new(), Vec::new());
        for slice in slices {
            let ports = slice.ports.iter().flatten();
            let ports = ports.filter_map(|own| port(own.name.as_deref(), own.protocol.as_deref(), own.port?));
            let ports: Vec<Port> = ports.collect();
            for endpoint in slice.endpoints.iter().flatten().filter(|endpoint| is_ready(endpoint)) {
                let Some(address) = endpoint_address(slice, endpoint) else { continue };
                let given = endpoint.hostname.clone().filter(|hostname| !hostname.is_empty());
                if let Some(host) = given.as_deref().and_then(|host| self.name(&[host, name, namespace, "svc"])) {
                    pointers.push((address, Target(host)));
                }
                let label = given.unwrap_or_else(|| label_of(address));
                *pod_ports += ports.len();
                let ports = if *pod_ports <= POD_PORTS_MAX { ports.clone() } else { Vec::new() };
                pods.push(PodName { label, address, ports });
            }
        }
        (pods, pointers)
    }
}

impl Known {
    fn servers(&self) -> BTreeSet<IpAddr> {
        let (namespace, name) = crate::services::DNS_SERVICE;
        match self.services.get(&(namespace.to_owned(), name.to_owned())).map(|entry| &entry.at) {
            Some(At::Address { addresses, .. }) => addresses.clone(),
            Some(At::Pods | At::Alias(_)) | None => BTreeSet::new(),
        }
    }

    fn forget(&mut self, key: &Key) {
        let Some(entry) = self.services.remove(key) else { return };
        let shared_key = Arc::new(key.clone());
        for pod in &entry.pods {
            self.endpoints.remove(&(pod.address, shared_key.clone()));
        }
        for (address, Target(name)) in entry.pointers {
            if let Some(names) = self.pointers.get_mut(&address) {
                names.remove(&name);
                if names.is_empty() {
                    self.pointers.remove(&address);
                }
            }
        }
    }
}

/// A label may not end with a dash, as that of `fd00::` would.
fn label_of(address: IpAddr) -> String {
    let label = address.to_string().replace(['.', ':'], "-");
    if label.ends_with('-') { label + "0" } else { label }
}

/// The single address that a name under `in-addr.arpa` or `ip6.arpa` stands for.
fn reversed_address(name: &Name) -> Option<IpAddr> {
    let range = name.parse_arpa_name().ok()?;
    (range.prefix_len() == range.max_prefix_len()).then(|| range.addr())
}

fn pointers(name: &Name, kind: RecordType, targets: impl Iterator<Item = Name>) -> Answer {
    let record = |target| Record::from_rdata(name.clone(), TTL, RData::PTR(PTR(target)));
    let answers = Vec::from_iter(targets.take(RECORDS_MAX).map(record));
    match kind {
        _ if answers.is_empty() => Answer::Elsewhere,
        RecordType::PTR | RecordType::ANY => Answer::Records { answers, further: Vec::new() },
        _ => Answer::NoData,
    }
}

fn one(answer: Record) -> Answer {
    Answer::Records { answers: vec![answer], further: Vec::new() }
}

/// The SRV records of `hosts`, with their addresses. A host with several addresses or protocols is named once for a port.
fn locations(name: &Name, hosts: &[Host<'_>]) -> Answer {
    let (mut targets, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    let named = Vec::from_iter(hosts.iter().filter(|host| targets.insert((&host.name, host.port.number))));
    let Some(share) = 100_usize.checked_div(named.len()) else { return Answer::NoData };
    let weight = u16::try_from(share).unwrap_or(1).max(1);
    let answer = |host: &Host<'_>| {
        Record::from_rdata(name.clone(), TTL, RData::SRV(SRV::new(0, weight, host.port.number, host.name.clone())))
    };
    let distinct = hosts.iter().filter(|host| addresses.insert((&host.name, host.address)));
    let further = distinct.map(|host| address_record(&host.name, host.address)).collect();
    Answer::Records { answers: named.into_iter().map(answer).collect(), further }
}

/// The addresses of the family that is asked for.
fn addresses(name: &Name, kind: RecordType, addresses: &BTreeSet<IpAddr>) -> Answer {
    let records = addresses.iter().map(|address| address_record(name, *address));
    let answers: Vec<Record> =
        records.filter(|record| kind == RecordType::ANY || kind == record.record_type()).take(RECORDS_MAX).collect();
    if answers.is_empty() { Answer::NoData } else { Answer::Records { answers, further: Vec::new() } }
}

fn address_record(name: &Name, address: IpAddr) -> Record {
    Record::from_rdata(name.clone(), TTL, address.into())
}

/// An endpoint's address, if it is of its slice's type. Pods of simulated nodes have none that leads anywhere.
pub(crate) fn endpoint_address(slice: &EndpointSlice, endpoint: &Endpoint) -> Option<IpAddr> {
    let address = endpoint.addresses.first()?.parse::<IpAddr>().ok()?;
    let is_usable = match address {
        IpAddr::V4(address) => {
            slice.address_type == "IPv4" && !client::simulated::is_endpoint(endpoint.node_name.as_deref(), address)
        }
        IpAddr::V6(_) => slice.address_type == "IPv6",
    };
    is_usable.then_some(address)
}

pub(crate) fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
}

fn port(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Port> {
    let name = name.unwrap_or_default().to_owned();
    Some(Port { name, protocol: protocol.unwrap_or("TCP").to_lowercase(), number: u16::try_from(number).ok()? })
}

#[cfg(test)]
mod tests;

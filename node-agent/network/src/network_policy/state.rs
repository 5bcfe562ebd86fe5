//! What the node knows of policies, namespaces and pods, and which pods' rules each change affects.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use client::changes::Change;

use super::breadth::{self, Breadth};
use super::chains::{Chain, Dns};
use super::peer::{Labels, Member, OwnPod, Peer, update_members};
use super::policy::{Direction, Policy, has_labels};
use super::table::{Changes, Subject};
use super::watches::Snapshot;
use crate::dns;

/// Each `Option` is `None` until its objects have been listed.
#[derive(Debug, Default)]
pub(super) struct State {
    dns_port: u16,
    /// Of the last change of policies.
    revision: Option<i64>,
    /// By namespace and name.
    policies: BTreeMap<String, BTreeMap<String, Entry>>,
    namespaces: Option<BTreeMap<String, Arc<Labels>>>,
    /// The pods of all nodes that have addresses, by UID.
    peers: Option<BTreeMap<String, Arc<Peer>>>,
    /// The pods that are attached to this node's network, by UID. What is known here overrides `peers`.
    locals: BTreeMap<String, Local>,
    /// Pods that sets may have to gain or lose.
    changed_members: BTreeSet<String>,
    /// Local pods that may need other chains.
    changed_subjects: BTreeSet<String>,
    /// The pods as each [`Breadth`] has counted them, by UID.
    counted: HashMap<String, Member>,
    /// The policies that have become too broad and have no Event yet.
    too_broad: Vec<Policy>,
}

/// A policy is compiled only when it selects a local pod.
#[derive(Debug)]
struct Entry {
    policy: Policy,
    chains: OnceLock<[Option<Arc<Chain>>; 2]>,
    /// Known once it has been compiled.
    breadth: Option<Breadth>,
}

impl Entry {
    fn is_too_broad(&self) -> bool {
        self.breadth.as_ref().is_some_and(Breadth::is_excessive)
    }
}

#[derive(Debug)]
struct Local {
    link: String,
    revision: i64,
    /// `None`: nobody knows which policies select it, so it is isolated in both directions.
    pod: Option<Arc<Peer>>,
    subject: OnceLock<Option<Subject>>,
}

impl State {
    pub(super) fn new(dns_port: u16) -> Self {
        Self { dns_port, ..Self::default() }
    }

    pub(super) fn knows_policies(&self) -> bool {
        self.revision.is_some()
    }

    pub(super) fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    pub(super) fn knows_namespaces(&self) -> bool {
        self.namespaces.is_some()
    }

    pub(super) fn knows_peers(&self) -> bool {
        self.peers.is_some()
    }

    /// Whether the policies of the snapshot's namespace are those of the snapshot, or newer.
    pub(super) fn has_reached(&self, snapshot: &Snapshot) -> bool {
        let known = self.policies.get(&snapshot.namespace).into_iter().flatten();
        let known = known.map(|(name, entry)| (name, &entry.policy.revision));
        self.revision.is_some_and(|revision| revision >= snapshot.revision || known.eq(&snapshot.policies))
    }

    pub(super) fn take_policies(&mut self, change: Change<Policy>, revision: i64) {
        self.revision = Some(revision);
        match change {
            Change::Reset(all) => {
                self.policies.clear();
                all.into_iter().for_each(|policy| self.put_policy(policy));
                self.select_again(None);
            }
            Change::Applied(policy) => {
                self.select_again(Some(&policy.namespace));
                self.put_policy(policy);
            }
            Change::Deleted(policy) => {
                self.select_again(Some(&policy.namespace));
                let Some(policies) = self.policies.get_mut(&policy.namespace) else { return };
                policies.remove(&policy.name);
                if policies.is_empty() {
                    self.policies.remove(&policy.namespace);
                }
            }
        }
    }

    fn put_policy(&mut self, policy: Policy) {
        let policies = self.policies.entry(policy.namespace.clone()).or_default();
        policies.insert(policy.name.clone(), Entry { policy, chains: OnceLock::new(), breadth: None });
    }

    /// Forgets which policies select the local pods of a namespace, or of all.
    fn select_again(&mut self, namespace: Option<&String>) {
        for (uid, local) in &mut self.locals {
            if namespace.is_none_or(|namespace| local.pod.as_ref().is_some_and(|pod| pod.namespace == *namespace)) {
                local.subject.take();
                self.changed_subjects.insert(uid.clone());
            }
        }
    }

    pub(super) fn take_namespaces(&mut self, change: Change<(String, Labels)>) {
        let namespaces = self.namespaces.get_or_insert_default();
        let changed = match change {
            Change::Reset(all) => {
                *namespaces = all.into_iter().map(|(name, labels)| (name, Arc::new(labels))).collect();
                None
            }
            Change::Applied((name, labels)) if namespaces.get(&name).is_some_and(|old| **old == labels) => return,
            Change::Applied((name, labels)) => {
                namespaces.insert(name.clone(), Arc::new(labels));
                Some(name)
            }
            Change::Deleted((name, _)) => {
                namespaces.remove(&name);
                Some(name)
            }
        };
        let is_changed = |namespace: &str| changed.as_deref().is_none_or(|changed| changed == namespace);
        let locals = self.locals.values().filter_map(|local| local.pod.as_ref());
        let pods = self.peers.iter().flat_map(BTreeMap::values).chain(locals);
        self.changed_members.extend(pods.filter(|pod| is_changed(&pod.namespace)).map(|pod| pod.uid.clone()));
        // Whether a rule selects the DNS server is compiled into its chain.
        if is_changed(dns::SERVICE.0) {
            self.policies.values_mut().flat_map(BTreeMap::values_mut).for_each(|entry| entry.chains = OnceLock::new());
            self.select_again(None);
        }
    }

    pub(super) fn take_peers(&mut self, change: Change<Peer>) {
        match change {
            Change::Reset(all) => {
                self.forget_peers();
                self.peers = Some(BTreeMap::new());
                all.into_iter().for_each(|peer| self.put_peer(peer));
            }
            Change::Applied(peer) => self.put_peer(peer),
            Change::Deleted(peer) => self.put_peer(Peer { addresses: Vec::new(), ..peer }),
        }
    }

    fn put_peer(&mut self, peer: Peer) {
        let Some(peers) = &mut self.peers else { return };
        let uid = peer.uid.clone();
        let new = Some(Arc::new(peer)).filter(|peer| !peer.addresses.is_empty());
        if peers.get(&uid) != new.as_ref() {
            peers.remove(&uid);
            peers.extend(new.map(|peer| (uid.clone(), peer)));
            self.changed_members.insert(uid);
        }
    }

    /// The pods of other nodes are no longer watched.
    pub(super) fn forget_peers(&mut self) {
        self.changed_members.extend(self.peers.take().into_iter().flat_map(BTreeMap::into_keys));
    }

    /// Takes over a version of an attached pod, unless a later one is known.
    pub(super) fn put_local(&mut self, own: OwnPod, link: String, addresses: Vec<IpAddr>) {
        let pod = own.peer.map(|peer| Arc::new(Peer { addresses, ..peer }));
        if let Some(known) = self.locals.get_mut(&own.uid)
            && (known.revision > own.revision || known.pod == pod)
        {
            known.revision = known.revision.max(own.revision);
            return;
        }
        self.locals.insert(own.uid.clone(), Local { link, revision: own.revision, pod, subject: OnceLock::new() });
        self.changed_members.insert(own.uid.clone());
        self.changed_subjects.insert(own.uid);
    }

    pub(super) fn remove_local(&mut self, uid: &str) {
        if self.locals.remove(uid).is_some() {
            self.changed_members.insert(uid.to_owned());
            self.changed_subjects.insert(uid.to_owned());
        }
    }

    /// The chains of a local pod, if a policy isolates it.
    pub(super) fn subject(&self, uid: &str) -> Option<&Subject> {
        let local = self.locals.get(uid)?;
        local.subject.get_or_init(|| self.select(local)).as_ref()
    }

    fn select(&self, local: &Local) -> Option<Subject> {
        let selecting: Option<Vec<&Entry>> = local.pod.as_ref().map(|pod| {
            let entries = self.policies.get(&pod.namespace).into_iter().flat_map(BTreeMap::values);
            entries.filter(|entry| has_labels(&entry.policy.selector, &pod.labels)).collect()
        });
        let chains = [0, 1].map(|index| {
            let policies: Vec<Arc<Chain>> =
                selecting.iter().flatten().filter_map(|entry| self.chain(entry, index)).collect();
            (selecting.is_none() || !policies.is_empty()).then(|| Chain::of_pod(Direction::BOTH[index], policies))
        });
        chains.iter().any(Option::is_some).then(|| Subject { link: local.link.clone(), chains })
    }

    /// A policy that is too broad allows nothing. Its peers stay watched, so that it works again when they are fewer.
    fn chain(&self, entry: &Entry, direction: usize) -> Option<Arc<Chain>> {
        let chain = self.compiled(entry)[direction].clone()?;
        Some(if entry.is_too_broad() { Arc::new(Chain { needs_peers: true, ..Chain::default() }) } else { chain })
    }

    fn compiled<'a>(&self, entry: &'a Entry) -> &'a [Option<Arc<Chain>>; 2] {
        entry.chains.get_or_init(|| {
            let labels = Labels::from([("k8s-app".to_owned(), dns::SERVICE.1.to_owned())]);
            let pod = Arc::new(Peer { namespace: dns::SERVICE.0.to_owned(), labels, ..Peer::default() });
            let dns = Dns { member: self.in_namespace(pod), port: self.dns_port };
            let policy = &entry.policy;
            [0, 1].map(|index| {
                Some(Chain::of_policy(policy, Direction::BOTH[index], policy.rules[index].as_ref()?, &dns))
            })
        })
    }

    fn in_namespace(&self, pod: Arc<Peer>) -> Member {
        let namespace_labels = self.namespaces.as_ref().and_then(|all| all.get(&pod.namespace)).cloned();
        Member { pod, namespace_labels }
    }

    fn member(&self, uid: &str) -> Option<Member> {
        let pod = match self.locals.get(uid) {
            Some(local) => local.pod.as_ref()?,
            None => self.peers.as_ref()?.get(uid)?,
        };
        Some(self.in_namespace(pod.clone()))
    }

    /// Whether the verdicts of a local pod depend on the pods of other nodes.
    pub(super) fn needs_peers(&self) -> bool {
        self.locals.keys().any(|uid| self.subject(uid).is_some_and(Subject::needs_peers))
    }

    /// Whether an ingress rule of any policy selects the pod as a peer.
    pub(super) fn is_peer(&self, uid: &str) -> bool {
        let mut entries = self.policies.values().flat_map(BTreeMap::values);
        self.member(uid).is_some_and(|member| entries.any(|entry| entry.policy.admits_from(&member)))
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changed_members.is_empty() || self.has_changed_subjects()
    }

    pub(super) fn has_changed_subjects(&self) -> bool {
        !self.changed_subjects.is_empty()
    }

    /// What has changed since the last call.
    pub(super) fn take_changes(&mut self) -> Changes {
        let members = std::mem::take(&mut self.changed_members);
        let members = Vec::from_iter(members.iter().map(|uid| (uid.clone(), self.member(uid))));
        self.measure_policies(&members);
        let subjects = std::mem::take(&mut self.changed_subjects);
        Changes { members, subjects: subjects.iter().map(|uid| (uid.clone(), self.subject(uid).cloned())).collect() }
    }

    /// Finds the policies that these changes of pods take over the limit, or back below it.
    fn measure_policies(&mut self, members: &[(String, Option<Member>)]) {
        let (left, came) = update_members(&mut self.counted, members);
        // This compiles the policies that are about to be loaded.
        for uid in &self.changed_subjects {
            self.subject(uid);
        }
        let mut namespaces = BTreeSet::new();
        for entry in self.policies.values_mut().flat_map(BTreeMap::values_mut) {
            let was_too_broad = entry.is_too_broad();
            match &mut entry.breadth {
                Some(breadth) => breadth.update(&left, &came),
                None => entry.breadth = entry.chains.get().map(|chains| Breadth::of(chains, &self.counted)),
            }
            if entry.is_too_broad() != was_too_broad {
                namespaces.insert(entry.policy.namespace.clone());
                self.too_broad.extend((!was_too_broad).then(|| breadth::refusal(&entry.policy)));
            }
        }
        namespaces.iter().for_each(|namespace| self.select_again(Some(namespace)));
    }

    /// The policies that have become too broad since the last call, each with that as its problem.
    pub(super) fn take_too_broad(&mut self) -> Vec<Policy> {
        std::mem::take(&mut self.too_broad)
    }

    /// All that an empty table has to be told.
    pub(super) fn take_everything(&mut self) -> Changes {
        self.changed_subjects = self.locals.keys().cloned().collect();
        self.changed_members = self.peers.iter().flat_map(BTreeMap::keys).chain(self.locals.keys()).cloned().collect();
        self.take_changes()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_allows_nothing_while_its_rules_select_too_many_pods() {
        let pod = |n: u8| Peer {
            uid: n.to_string(),
            namespace: "shop".to_owned(),
            addresses: vec![IpAddr::from([10, 244, 0, n])],
            ..Peer::default()
        };
        let everybody = |n| json!({ "matchExpressions": [{ "key": format!("k{n}"), "operator": "DoesNotExist" }] });
        let rules = Vec::from_iter((0..1000).map(|n| json!({ "from": [{ "podSelector": everybody(n) }] })));
        let mut policy = Policy::closed("shop", "broad", "uid", 1);
        policy.read(&serde_json::from_value(json!({ "ingress": rules })).unwrap()).unwrap();
        let mut state = State::new(10053);
        state.take_policies(Change::Applied(policy), 1);
        state.put_local(
            OwnPod { uid: "0".to_owned(), revision: 1, peer: Some(pod(0)) },
            "link".to_owned(),
            pod(0).addresses,
        );
        for (change, is_usable) in [
            (Change::Reset((0..=100).map(pod).collect()), false),
            (Change::Deleted(pod(100)), true),
            (Change::Applied(pod(100)), false),
        ] {
            state.take_peers(change);
            let subject = state.take_changes().subjects.remove(0).1.unwrap();
            assert_eq!(subject.chains[0].as_ref().unwrap().calls.len(), usize::from(is_usable));
            assert_eq!(state.take_too_broad().len(), usize::from(!is_usable));
            assert!(state.needs_peers() && !state.has_changes());
        }
    }
}

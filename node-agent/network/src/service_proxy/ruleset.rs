//! The service proxy's nftables table for one IP version: its sets and maps, and the transaction for each update.
//!
//! Rules do not name Services. A map leads from an address, protocol and port to the chain for as many endpoints as
//! there are; that chain picks a number, and the map of its size leads on to the endpoint:
//! ```text
//! services    10.96.0.7 . tcp . 80      -> goto endpoints-2     (-> goto refuse, when there are none)
//! endpoints-2 10.96.0.7 . tcp . 80 . 0  -> 10.244.1.2 . 8080
//!             10.96.0.7 . tcp . 80 . 1  -> 10.244.2.2 . 8080
//! ```
//! So a change of a Service is a change of a few elements, and takes the kernel as long with many Services as with few.
//!
//! Session affinity remembers a 32-bit ID of the endpoint: with IPv6, a client, a frontend and an endpoint would leave no
//! register to work with.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::cidr::Cidr;
use sha2::{Digest, Sha256};

use super::claims::{Claim, Role, Update};
use super::frontends::{Backends, Endpoints, Frontend, Protocol};
use super::links::Links;
use crate::network::iptables::SERVICE_MARK;
use crate::network::netfilter::nf_tables::{Batch, Hook, Part, Register, Step, Value, Values};
use crate::network::netfilter::{Family, octets, port_octets};
use crate::network::veth::hex;

/// Addresses that only Services have.
const ADDRESSES: &str = "addresses";
/// The same from the load balancer's pool.
const POOLED: &str = "pooled";
/// Frontends whose clients come from outside. (`nft list set` takes no word of its own language for a name.)
const MASQUERADE: &str = "masqueraded";
/// External frontends that keep the addresses of outside clients.
const LOCAL_POLICY: &str = "local-policy";
/// Pods that may meet themselves, as source and destination.
const HAIRPIN: &str = "hairpin";
/// Endpoints that are no pods.
const OUTSIDE: &str = "outside";
/// The ID of each client's endpoint.
const AFFINITY: &str = "affinity";
/// The chain that answers for nobody.
const REFUSE: &str = "refuse";
/// The chain that drops.
const DISCARD: &str = "discard";
/// Clients that are remembered; more of them are spread again each time.
const CLIENTS_MAX: u32 = 1 << 18;

const FRONTEND: &[Part] = &[Part::Address, Part::Protocol, Part::Port];
const NUMBERED: &[Part] = &[Part::Address, Part::Protocol, Part::Port, Part::Number];
const ENDPOINT: &[Part] = &[Part::Address, Part::Port];
const ID: &[Part] = &[Part::Number];

/// The clients that a list of endpoints is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    All,
    /// The node and its pods, where they get other endpoints than outside clients.
    Inside,
}

impl Scope {
    /// The map from frontends to chains.
    fn frontends(self) -> &'static str {
        match self {
            Self::All => "services",
            Self::Inside => "inside-services",
        }
    }

    fn name(self, name: &str) -> String {
        match self {
            Self::All => name.to_owned(),
            Self::Inside => format!("inside-{name}"),
        }
    }

    /// The map from a frontend with session affinity and an ID to the endpoint. One that has left is not found there.
    fn members(self) -> String {
        self.name("members")
    }
}

/// A map or a chain that exists while a frontend needs it. Each refers only to those that sort before it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Shared {
    /// The endpoints of all frontends that have so many.
    Endpoints(Scope, u32),
    /// The same for frontends with session affinity, as IDs.
    Ids(Scope, u32),
    /// Picks one of so many endpoints.
    Spread(Scope, u32),
    /// The same, and keeps the choice for so many seconds.
    Sticky(Scope, u32, u32),
    /// Passes clients of these ranges on to a chain, and drops the others.
    Sources(Vec<Cidr>, String),
}

impl Shared {
    fn name(&self) -> String {
        match self {
            Self::Endpoints(scope, count) | Self::Spread(scope, count) => scope.name(&format!("endpoints-{count}")),
            Self::Ids(scope, count) => scope.name(&format!("ids-{count}")),
            Self::Sticky(scope, count, seconds) => scope.name(&format!("sticky-{count}-{seconds}")),
            Self::Sources(ranges, chain) => {
                format!("sources-{}-{chain}", hex(&format!("{ranges:?}"), 16))
            }
        }
    }

    fn create(&self, family: Family, batch: &mut Batch) {
        let name = self.name();
        let rules = match self {
            Self::Endpoints(..) => return batch.add_set(&name, NUMBERED, &Values::Parts(ENDPOINT)),
            Self::Ids(..) => return batch.add_set(&name, NUMBERED, &Values::Parts(ID)),
            Self::Spread(scope, count) => spread(family, *scope, *count),
            Self::Sticky(scope, count, seconds) => sticky(family, *scope, *count, *seconds),
            Self::Sources(ranges, chain) => {
                let within = |range: &Cidr| Step::Within(range.address(), range.prefix());
                let pass = |range: &Cidr| vec![Step::Source(Register(0)), within(range), Step::Goto(chain.clone())];
                ranges.iter().map(pass).chain([vec![Step::Drop]]).collect()
            }
        };
        batch.add_chain(&name);
        rules.iter().for_each(|rule| batch.add_rule(&name, rule));
    }

    fn delete(&self, batch: &mut Batch) {
        match self {
            Self::Endpoints(..) | Self::Ids(..) => batch.delete_set(&self.name()),
            Self::Spread(..) | Self::Sticky(..) | Self::Sources(..) => batch.delete_chain(&self.name()),
        }
    }
}

/// What some frontends and addresses put into the table.
#[derive(Debug, Default)]
struct Content {
    /// Once for each use.
    shared: Vec<Shared>,
    /// By the name of the set.
    elements: BTreeMap<String, BTreeMap<Vec<u8>, Value>>,
}

impl Content {
    fn add_frontend(&mut self, frontend: &Frontend, backends: &Backends) {
        let key = [octets(frontend.address), vec![frontend.protocol.0, 0, 0, 0], port_octets(frontend.port)].concat();
        if backends.masquerade {
            self.put(MASQUERADE, key.clone(), Value::None);
        } else if backends.claim != Claim::Address {
            self.put(LOCAL_POLICY, key.clone(), Value::None);
        }
        let inside = backends.inside.iter().map(|endpoints| (Scope::Inside, endpoints));
        for (scope, endpoints) in inside.chain([(Scope::All, &backends.endpoints)]) {
            let mut chain = match endpoints.is_empty() {
                true if backends.has_endpoints_anywhere => DISCARD.to_owned(),
                true => REFUSE.to_owned(),
                false => self.add_endpoints(scope, &key, endpoints, backends.sticky_seconds),
            };
            if let Some(ranges) = &backends.sources {
                chain = self.share(Shared::Sources(ranges.clone(), chain));
            }
            self.put(scope.frontends(), key.clone(), Value::Goto(chain));
        }
    }

    /// Returns the chain that picks one of them.
    fn add_endpoints(
        &mut self,
        scope: Scope,
        key: &[u8],
        endpoints: &Endpoints,
        sticky_seconds: Option<u32>,
    ) -> String {
        let count = u32::try_from(endpoints.len()).unwrap_or(u32::MAX);
        let numbered = |number: u32| [key, number.to_ne_bytes().as_slice()].concat();
        let endpoints =
            (0_u32..).zip(endpoints.iter().map(|(address, number)| [octets(*address), port_octets(*number)].concat()));
        let Some(seconds) = sticky_seconds else {
            let map = self.share(Shared::Endpoints(scope, count));
            endpoints.for_each(|(number, endpoint)| self.put(&map, numbered(number), Value::Bytes(endpoint)));
            return self.share(Shared::Spread(scope, count));
        };
        let (map, mut taken) = (self.share(Shared::Ids(scope, count)), BTreeSet::new());
        for (number, endpoint) in endpoints {
            // The ID follows from the endpoint, so it stays when others come and go.
            let mut id = Sha256::digest(&endpoint).iter().take(4).fold(0_u32, |id, byte| id << 8 | u32::from(*byte));
            while !taken.insert(id) {
                id = id.wrapping_add(1);
            }
            self.put(&map, numbered(number), Value::Bytes(id.to_ne_bytes().to_vec()));
            self.put(&scope.members(), numbered(id), Value::Bytes(endpoint));
        }
        self.share(Shared::Sticky(scope, count, seconds))
    }

    fn add_role(&mut self, (role, address): (Role, IpAddr)) {
        match role {
            Role::ClusterIp => self.put(ADDRESSES, octets(address), Value::None),
            Role::Pooled => self.put(POOLED, octets(address), Value::None),
            Role::Near => self.put(HAIRPIN, octets(address).repeat(2), Value::None),
            Role::Outside => self.put(OUTSIDE, octets(address), Value::None),
        }
    }

    fn share(&mut self, shared: Shared) -> String {
        let name = shared.name();
        self.shared.push(shared);
        name
    }

    fn put(&mut self, set: &str, key: Vec<u8>, value: Value) {
        self.elements.entry(set.to_owned()).or_default().insert(key, value);
    }

    /// For each set, the elements that `other` does not have with the same value.
    fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a str, Vec<(&'a [u8], &'a Value)>)> {
        self.elements.iter().map(move |(set, own)| {
            let theirs = other.elements.get(set);
            let only = own.iter().filter(|(key, value)| theirs.and_then(|theirs| theirs.get(*key)) != Some(*value));
            (set.as_str(), only.map(|(key, value)| (key.as_slice(), value)).collect())
        })
    }
}

/// What the table should hold.
#[derive(Debug)]
pub(crate) struct Ruleset {
    family: Family,
    frontends: BTreeMap<Frontend, Arc<Backends>>,
    roles: BTreeSet<(Role, IpAddr)>,
    /// How often each is used.
    shared: BTreeMap<Shared, usize>,
}

impl Ruleset {
    pub(crate) fn new(family: Family) -> Self {
        Self { family, frontends: BTreeMap::new(), roles: BTreeSet::new(), shared: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.frontends.is_empty() && self.roles.is_empty()
    }

    pub(crate) fn frontends(&self) -> &BTreeMap<Frontend, Arc<Backends>> {
        &self.frontends
    }

    /// Takes over the part of `update` that is of its IP version, and adds the changes to `batch`. Returns the frontends
    /// that changed.
    pub(crate) fn update(&mut self, update: &Update, batch: &mut Batch) -> Vec<Frontend> {
        let family = self.family;
        let (mut before, mut after, mut changed) = (Content::default(), Content::default(), Vec::new());
        for (frontend, backends) in update.frontends.iter().filter(|(at, _)| Family::of(at.address) == family) {
            let old = match backends {
                Some(backends) => self.frontends.insert(*frontend, backends.clone()),
                None => self.frontends.remove(frontend),
            };
            if old != *backends {
                old.iter().for_each(|old| before.add_frontend(frontend, old));
                backends.iter().for_each(|new| after.add_frontend(frontend, new));
                changed.push(*frontend);
            }
        }
        for (role, holds) in update.roles.iter().filter(|((_, address), _)| Family::of(*address) == family) {
            if *holds && self.roles.insert(*role) {
                after.add_role(*role);
            } else if !holds && self.roles.remove(role) {
                before.add_role(*role);
            }
        }
        self.change(&before, &after, batch);
        changed
    }

    fn change(&mut self, before: &Content, after: &Content, batch: &mut Batch) {
        let fresh: BTreeSet<&Shared> =
            after.shared.iter().filter(|shared| !self.shared.contains_key(*shared)).collect();
        fresh.into_iter().for_each(|shared| shared.create(self.family, batch));
        for shared in &after.shared {
            *self.shared.entry(shared.clone()).or_default() += 1;
        }
        // A key may get another value: what was is taken away before what is comes in, all in one transaction.
        for (set, gone) in before.without(after) {
            batch.delete_elements(set, &gone.into_iter().map(|(key, _)| key).collect::<Vec<_>>());
        }
        for (set, new) in after.without(before) {
            batch.add_elements(set, &new);
        }
        let mut unused = BTreeSet::new();
        for shared in &before.shared {
            if let Some(count) = self.shared.remove(shared).filter(|count| *count > 1) {
                self.shared.insert(shared.clone(), count - 1);
            } else {
                unused.insert(shared);
            }
        }
        unused.into_iter().rev().for_each(|shared| shared.delete(batch));
    }

    /// The transaction that puts all of it into a new table.
    pub(super) fn whole(&self, table: &str, links: &Links) -> Batch {
        let mut batch = Batch::of(self.family, table);
        batch.renew_table();
        frame(self.family, links, &mut batch);
        return_path(self.family, links, &mut batch);
        Self::new(self.family).change(&Content::default(), &self.content(), &mut batch);
        batch
    }

    fn content(&self) -> Content {
        let mut content = Content::default();
        self.frontends.iter().for_each(|(frontend, backends)| content.add_frontend(frontend, backends));
        self.roles.iter().for_each(|role| content.add_role(*role));
        content
    }
}

/// The sets, chains and rules that are there whatever the Services are.
fn frame(family: Family, links: &Links, batch: &mut Batch) {
    let width = family.registers();
    let [r0, second, third] = [0, width, width + 1].map(Register);
    for scope in [Scope::All, Scope::Inside] {
        batch.add_set(scope.frontends(), FRONTEND, &Values::Chains);
        batch.add_set(&scope.members(), NUMBERED, &Values::Parts(ENDPOINT));
    }
    batch.add_set(ADDRESSES, &[Part::Address], &Values::None);
    batch.add_set(POOLED, &[Part::Address], &Values::None);
    batch.add_set(MASQUERADE, FRONTEND, &Values::None);
    batch.add_set(LOCAL_POLICY, FRONTEND, &Values::None);
    batch.add_set(HAIRPIN, &[Part::Address, Part::Address], &Values::None);
    batch.add_set(OUTSIDE, &[Part::Address], &Values::None);
    let client: Vec<Part> = [&[Part::Address], FRONTEND].concat();
    batch.add_set(AFFINITY, &client, &Values::Learned(ID, CLIENTS_MAX));

    batch.add_chain(REFUSE);
    // Both answers end the packet. The kernel limits how often it says the second one, so connections get the first.
    batch.add_rule(REFUSE, &[Step::Protocol(r0), Step::Equal([Protocol::TCP.0, 0, 0, 0]), Step::Reset]);
    batch.add_rule(REFUSE, &[Step::Unreachable]);
    batch.add_chain(DISCARD);
    batch.add_rule(DISCARD, &[Step::Drop]);

    // These chains see the first packet of a connection alone: what is established goes on whatever changes here.
    let by = |scope: Scope| {
        vec![Step::Destination(r0), Step::Protocol(second), Step::Port(third), Step::GotoBy(scope.frontends())]
    };
    let from_pods = vec![Step::FromInterfaces(links.pod_prefix.clone())];
    for (chain, hook, is_inside) in [("prerouting", Hook::Prerouting, from_pods), ("output", Hook::Output, Vec::new())]
    {
        batch.add_base_chain(chain, hook);
        batch.add_rule(chain, &[is_inside, by(Scope::Inside)].concat());
        batch.add_rule(chain, &by(Scope::All));
        for set in [ADDRESSES, POOLED] {
            batch.add_rule(chain, &[Step::Destination(r0), Step::In(set), Step::Goto(REFUSE.to_owned())]);
        }
    }
}

/// The rules that bring responses back through this node, which alone can translate them.
fn return_path(family: Family, links: &Links, batch: &mut Batch) {
    let width = family.registers();
    let [r0, second, third] = [0, width, width + 1].map(Register);
    let original = [Step::OriginalDestination(r0), Step::Protocol(second), Step::OriginalPort(third)];
    let to_frontend = |set| [original.as_slice(), &[Step::In(set)]].concat();
    let to_cluster_ip = [Step::OriginalDestination(r0), Step::In(ADDRESSES)];
    let translated =
        |condition: &[Step], action: &[Step]| -> Vec<Step> { [&[Step::Translated], condition, action].concat() };

    // This chain sees only the first packet of a connection.
    batch.add_base_chain("postrouting", Hook::Postrouting);
    for condition in [
        to_frontend(MASQUERADE).as_slice(),
        &[Step::Source(r0), Step::Destination(second), Step::In(HAIRPIN)],
        &[Step::Destination(r0), Step::In(OUTSIDE)],
    ] {
        batch.add_rule("postrouting", &translated(condition, &[Step::Masquerade]));
    }
    batch.add_rule("postrouting", &[Step::ToInterface("lo".to_owned()), Step::Accept]);
    // The node's source address is chosen before the endpoint is, and may be that of a link which the endpoint does not reach.
    for condition in [to_cluster_ip.as_slice(), &to_frontend(LOCAL_POLICY)] {
        batch.add_rule("postrouting", &translated(condition, &[Step::FromThisHost, Step::Masquerade]));
    }

    // From outside to another node's pod, a packet passes no interface by which iptables could tell that it is ours.
    let mark = [Step::Mark(SERVICE_MARK)];
    batch.add_base_chain("forward", Hook::Forward);
    batch.add_rule("forward", &translated(&to_frontend(MASQUERADE), &mark));
    batch.add_rule("forward", &[Step::ToInterfaces(links.pod_prefix.clone()), Step::Accept]);

    // Other machines may have a route to ClusterIPs through this node.
    if let Some(from_outside) = &links.from_outside {
        for (chain, action) in [("postrouting", &[Step::Masquerade]), ("forward", &mark)] {
            batch.add_rule(chain, &[vec![from_outside.clone()], translated(&to_cluster_ip, action)].concat());
        }
    }
}

fn spread(family: Family, scope: Scope, count: u32) -> Vec<Vec<Step>> {
    let width = family.registers();
    let [frontend, protocol, port, number, endpoint, endpoint_port] =
        [0, width, width + 1, width + 2, width + 3, 2 * width + 3].map(Register);
    vec![vec![
        Step::Destination(frontend),
        Step::Protocol(protocol),
        Step::Port(port),
        Step::Random(count, number),
        Step::Find(Shared::Endpoints(scope, count).name(), frontend, endpoint),
        Step::Translate(endpoint, endpoint_port),
    ]]
}

fn sticky(family: Family, scope: Scope, count: u32, seconds: u32) -> Vec<Vec<Step>> {
    let width = family.registers();
    // The registers from `client` on are a key of the affinity, and those from `frontend` on a key of the other maps.
    let [client, frontend, protocol, port, id, endpoint, endpoint_port, spare] =
        [0, width, 2 * width, 2 * width + 1, 2 * width + 2, 2 * width + 3, 3 * width + 3, 15].map(Register);
    let load = [Step::Source(client), Step::Destination(frontend), Step::Protocol(protocol), Step::Port(port)];
    let recall = [Step::FindPart(AFFINITY.to_owned(), client, id, spare)];
    let pick = [Step::Random(count, id), Step::FindPart(Shared::Ids(scope, count).name(), frontend, id, spare)];
    let resolve = [Step::Find(scope.members(), frontend, endpoint)];
    // A client whose endpoint has left is forgotten first: keeping would only make the old choice last.
    let forget = [Step::Forget(AFFINITY, client, id)];
    let keep = [Step::Keep(AFFINITY, client, id, u64::from(seconds) * 1000)];
    let translate = [Step::Translate(endpoint, endpoint_port)];
    vec![
        [load.as_slice(), &recall, &resolve, &keep, &translate].concat(),
        [load.as_slice(), &pick, &resolve, &forget, &keep, &translate].concat(),
        // This rule is reached only when no more clients can be remembered.
        [&load[1..], &pick, &resolve, &translate].concat(),
    ]
}

#[cfg(test)]
mod tests;

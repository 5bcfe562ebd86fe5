//! Resolves conflicts between Services that use the same address and port, and tracks what each change affects.
//!
//! Anyone who can write a Service can choose its external IPs, so these have the lowest priority. They cannot capture a
//! ClusterIP, a node port, a load balancer's address, or what [`Protected`] keeps for machines and pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::Key;
use super::external_ips::Protected;
use super::frontends::{Backends, Frontend, Protocol, Proxied};

/// One recheck tries so many ports. If there are more, the next goes on from there.
const RECHECKED_MAX: usize = 1024;

/// By what right a Service is reached somewhere, the strongest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// The cluster gave it the address.
    #[default]
    Address,
    /// The cluster gave it the port of every node.
    NodePort,
    /// A load balancer gave it the address.
    LoadBalancer,
    /// Somebody wrote the address down.
    External,
}

/// What an address is to at least one Service; see the fields of [`Proxied`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    ClusterIp,
    Pooled,
    Near,
    Outside,
}

/// Addresses and TCP ports of the API servers and of this agent: whoever led them elsewhere would have the node.
pub(crate) type Reserved = BTreeSet<(IpAddr, u16)>;

/// The present state of everything that may have changed.
#[derive(Debug, Default)]
pub(crate) struct Update {
    /// `None` for a frontend that no longer exists.
    pub(crate) frontends: Vec<(Frontend, Option<Arc<Backends>>)>,
    /// Whether the address has the role.
    pub(crate) roles: Vec<((Role, IpAddr), bool)>,
    /// Whether it may follow the failure of a node, a pod or a master, for which clients have been waiting already.
    pub(crate) is_urgent: bool,
}

/// The claims of all Services. The cost of a change depends on the changed Service alone.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// The first claimant has the frontend.
    claimants: BTreeMap<Frontend, BTreeMap<(Claim, Key), Arc<Backends>>>,
    /// How many Services give an address a role.
    roles: BTreeMap<(Role, IpAddr), usize>,
    reserved: Reserved,
    protected: Protected,
    /// The frontends with an external claim, and whether `protected` bars it.
    external: BTreeMap<Frontend, bool>,
    /// Where the next recheck begins.
    unchecked: Option<Frontend>,
    changed_frontends: BTreeSet<Frontend>,
    changed_roles: BTreeSet<(Role, IpAddr)>,
}

impl Claims {
    pub(crate) fn add(&mut self, key: &Key, service: &Proxied) {
        for (frontend, backends) in &service.frontends {
            self.claimants.entry(*frontend).or_default().insert((backends.claim, key.clone()), backends.clone());
            self.changed_frontends.insert(*frontend);
        }
        for role in roles(service) {
            *self.roles.entry(role).or_default() += 1;
            self.changed_roles.insert(role);
        }
    }

    /// Undoes [`Self::add`].
    pub(crate) fn remove(&mut self, key: &Key, service: &Proxied) {
        for (frontend, backends) in &service.frontends {
            let claimants = self.claimants.entry(*frontend).or_default();
            claimants.remove(&(backends.claim, key.clone()));
            if claimants.is_empty() {
                self.claimants.remove(frontend);
            }
            self.changed_frontends.insert(*frontend);
        }
        for role in roles(service) {
            if let Some(count) = self.roles.remove(&role).filter(|count| *count > 1) {
                self.roles.insert(role, count - 1);
            }
            self.changed_roles.insert(role);
        }
    }

    pub(crate) fn reserve(&mut self, reserved: Reserved) {
        let changed = reserved.symmetric_difference(&self.reserved);
        let tcp =
            |(address, port): &(IpAddr, u16)| Frontend { address: *address, protocol: Protocol::TCP, port: *port };
        self.changed_roles.extend(changed.clone().map(|(address, _)| (Role::Pooled, *address)));
        self.changed_frontends.extend(changed.map(tcp));
        self.reserved = reserved;
    }

    pub(super) fn protect(&mut self, protected: Protected) {
        if std::mem::replace(&mut self.protected, protected) != self.protected {
            self.changed_frontends.extend(self.external.keys());
        }
    }

    /// Finds the external IPs at whose port a program of this machine has begun or ceased to listen.
    pub(crate) fn recheck_external(&mut self) {
        let mut rest = self.unchecked.map_or_else(|| self.external.range(..), |next| self.external.range(next..));
        let changed = rest.by_ref().take(RECHECKED_MAX).filter(|(at, barred)| self.protected.bars(at) != **barred);
        self.changed_frontends.extend(changed.map(|(frontend, _)| *frontend));
        self.unchecked = rest.next().map(|(frontend, _)| *frontend);
    }

    fn check_external(&mut self, frontend: Frontend) {
        let weakest = self.claimants.get(&frontend).and_then(BTreeMap::last_key_value);
        let Some(((Claim::External, (namespace, service)), _)) = weakest else {
            self.external.remove(&frontend);
            return;
        };
        let is_barred = self.protected.bars(&frontend);
        if self.external.insert(frontend, is_barred) != Some(true) && is_barred {
            let Frontend { address, port, .. } = frontend;
            tracing::info!(namespace, service, %address, port, "an external IP is left to its machine or pod");
        }
    }

    /// What has changed since the last call.
    pub(crate) fn take_update(&mut self) -> Update {
        let (mut frontends, roles) =
            (std::mem::take(&mut self.changed_frontends), std::mem::take(&mut self.changed_roles));
        frontends.iter().for_each(|frontend| self.check_external(*frontend));
        // A Service's own address bars or frees the external claims on all of its ports.
        for (_, address) in roles.iter().filter(|(role, _)| matches!(role, Role::ClusterIp | Role::Pooled)) {
            let from = self.claimants.range(Frontend { address: *address, protocol: Protocol(0), port: 0 }..);
            frontends.extend(from.map(|(frontend, _)| *frontend).take_while(|frontend| frontend.address == *address));
        }
        Update {
            frontends: frontends.into_iter().map(|frontend| (frontend, self.winner(&frontend).cloned())).collect(),
            roles: roles.into_iter().map(|role| (role, self.holds(role))).collect(),
            is_urgent: false,
        }
    }

    /// The backends of each frontend.
    pub(crate) fn settled(&self) -> impl Iterator<Item = (Frontend, &Backends)> {
        self.claimants.keys().filter_map(|frontend| Some((*frontend, self.winner(frontend)?.as_ref())))
    }

    fn winner(&self, frontend: &Frontend) -> Option<&Arc<Backends>> {
        let ((claim, _), backends) = self.claimants.get(frontend)?.first_key_value()?;
        let is_reserved =
            frontend.protocol == Protocol::TCP && self.reserved.contains(&(frontend.address, frontend.port));
        let is_barred = is_reserved || self.holds((Role::ClusterIp, frontend.address));
        let wins = match claim {
            Claim::Address => true,
            Claim::NodePort => !is_reserved,
            Claim::LoadBalancer => !is_barred,
            Claim::External => {
                !is_barred
                    && !self.holds((Role::Pooled, frontend.address))
                    && self.external.get(frontend) != Some(&true)
            }
        };
        wins.then_some(backends)
    }

    /// A pool that includes a master or this node by mistake does not close their other ports.
    fn holds(&self, (role, address): (Role, IpAddr)) -> bool {
        let is_host = || self.reserved.iter().any(|(reserved, _)| *reserved == address);
        self.roles.contains_key(&(role, address)) && !(role == Role::Pooled && is_host())
    }
}

fn roles(service: &Proxied) -> impl Iterator<Item = (Role, IpAddr)> {
    let sets = [
        (Role::ClusterIp, &service.addresses),
        (Role::Pooled, &service.pooled),
        (Role::Near, &service.near),
        (Role::Outside, &service.outside),
    ];
    sets.into_iter().flat_map(|(role, addresses)| addresses.iter().map(move |address| (role, *address)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: [u8; 4] = [10, 96, 0, 1];

    fn service(address: Option<[u8; 4]>, at: ([u8; 4], u16), claim: Claim, endpoint: u8) -> Proxied {
        let frontend = Frontend { address: at.0.into(), protocol: Protocol::TCP, port: at.1 };
        let endpoints = [([10, 244, 0, endpoint].into(), 80)].into();
        let backends = Backends { endpoints, claim, ..Backends::default() };
        Proxied {
            frontends: [(frontend, Arc::new(backends))].into(),
            addresses: address.into_iter().map(IpAddr::from).collect(),
            ..Proxied::default()
        }
    }

    fn key(name: &str) -> Key {
        ("default".to_owned(), name.to_owned())
    }

    /// The port of each changed frontend, and the last byte of its endpoint.
    fn changes(claims: &mut Claims) -> Vec<(u16, Option<String>)> {
        let endpoint =
            |backends: Arc<Backends>| backends.endpoints.first().unwrap().0.to_string().replace("10.244.0", "");
        claims.take_update().frontends.into_iter().map(|(at, backends)| (at.port, backends.map(endpoint))).collect()
    }

    #[test]
    fn addresses_that_somebody_wrote_down_take_nothing_away() {
        const NODE: [u8; 4] = [192, 168, 77, 1];
        const MASTER: [u8; 4] = [192, 168, 77, 9];
        const ELSEWHERE: [u8; 4] = [203, 0, 113, 7];
        for (at, taken) in [
            ((CLUSTER, 443), false),
            ((CLUSTER, 8443), false),
            ((NODE, 30080), false),
            ((MASTER, 6443), false),
            ((NODE, 80), true),
            ((MASTER, 80), true),
            ((ELSEWHERE, 443), true),
        ] {
            let mut claims = Claims::default();
            claims.reserve([(IpAddr::from(MASTER), 6443)].into());
            claims.add(&key("a"), &service(None, at, Claim::External, 9));
            claims.add(&key("b"), &service(Some(CLUSTER), (CLUSTER, 443), Claim::Address, 1));
            claims.add(&key("c"), &service(None, (NODE, 30080), Claim::NodePort, 2));
            let theirs = claims.settled().filter(|(_, backends)| backends.claim == Claim::External).count();
            assert_eq!((theirs == 1, claims.settled().count()), (taken, 2 + theirs), "{at:?}");
        }
    }

    #[test]
    fn a_node_port_does_not_capture_the_api_of_a_master_on_the_node() {
        const NODE: [u8; 4] = [192, 168, 77, 1];
        let mut claims = Claims::default();
        claims.reserve([(IpAddr::from(NODE), 7443)].into());
        claims.add(&key("a"), &service(None, (NODE, 7443), Claim::NodePort, 1));
        claims.add(&key("b"), &service(None, (NODE, 7444), Claim::NodePort, 2));
        assert_eq!(Vec::from_iter(claims.settled().map(|(at, _)| at.port)), [7444]);
    }

    #[test]
    fn a_load_balancers_address_is_not_captured_on_any_port() {
        const POOLED: [u8; 4] = [203, 0, 113, 7];
        let mut claims = Claims::default();
        claims.add(&key("a"), &service(None, (POOLED, 80), Claim::External, 1));
        claims.add(&key("b"), &service(None, (POOLED, 81), Claim::External, 1));
        claims.take_update();
        let owner = Proxied { pooled: [POOLED.into()].into(), ..service(None, (POOLED, 80), Claim::LoadBalancer, 2) };
        claims.add(&key("c"), &owner);
        assert_eq!(changes(&mut claims), [(80, Some(".2".to_owned())), (81, None)]);
    }

    #[test]
    fn of_equal_claims_the_first_wins_until_it_is_removed() {
        let [a, b] = [1, 2].map(|endpoint| service(None, ([203, 0, 113, 7], 80), Claim::External, endpoint));
        let mut claims = Claims::default();
        claims.add(&key("b"), &b);
        claims.add(&key("a"), &a);
        assert_eq!(changes(&mut claims), [(80, Some(".1".to_owned()))]);
        claims.remove(&key("a"), &a);
        assert_eq!(changes(&mut claims), [(80, Some(".2".to_owned()))]);
        assert_eq!(changes(&mut claims), []);
    }

    #[test]
    fn an_update_has_the_claims_that_a_cluster_ip_or_a_master_bars() {
        let mut claims = Claims::default();
        claims.add(&key("a"), &service(None, (CLUSTER, 80), Claim::External, 1));
        claims.add(&key("unrelated"), &service(None, ([203, 0, 113, 7], 81), Claim::External, 3));
        claims.take_update();
        let owner = service(Some(CLUSTER), (CLUSTER, 443), Claim::Address, 2);
        claims.add(&key("b"), &owner);
        assert_eq!(changes(&mut claims), [(80, None), (443, Some(".2".to_owned()))]);
        claims.remove(&key("b"), &owner);
        assert_eq!(changes(&mut claims), [(80, Some(".1".to_owned())), (443, None)]);
        claims.reserve([(IpAddr::from(CLUSTER), 80)].into());
        assert_eq!(changes(&mut claims), [(80, None)]);
    }
}

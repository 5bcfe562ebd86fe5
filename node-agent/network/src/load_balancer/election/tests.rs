//! Elections among simulated nodes on one link, in simulated time.

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 200));
const STEP: Duration = Duration::from_millis(25);

#[derive(Clone, Copy, PartialEq)]
enum Condition {
    Well,
    /// The kernel still answers.
    AgentStopped,
    /// It runs, and no frame gets in or out.
    CutOff,
}

struct Link {
    now: Duration,
    nodes: Vec<(Election, Condition)>,
    /// Who has announced the address last: where a client's traffic goes.
    announced: Option<u8>,
    conflicts: usize,
}

fn identity(node: u8) -> Neighbour {
    Neighbour { mac: [2, 0, 0, 0, 0, node], address: IpAddr::from([10, 0, 0, node]), asks_for: None }
}

impl Link {
    fn new(count: u8) -> Self {
        let nodes = (0..count).map(|node| (Election::new(&format!("n{node}")), Condition::Well)).collect();
        let mut link = Self { now: Duration::ZERO, nodes, announced: None, conflicts: 0 };
        (0..count).for_each(|node| link.prefer(node, Preference::Full));
        link.run(1000);
        link
    }

    fn node(&mut self, node: u8) -> &mut (Election, Condition) {
        &mut self.nodes[usize::from(node)]
    }

    fn prefer(&mut self, node: u8, preference: Preference) {
        let standing = Standing { preference, challenge: preference, has_endpoint: true };
        self.node(node).0.set(&[(ADDRESS, standing)].into());
    }

    fn run(&mut self, milliseconds: u64) {
        let end = self.now + Duration::from_millis(milliseconds);
        while self.now < end {
            self.now += STEP;
            let mut sent = Vec::new();
            for (node, (election, condition)) in (0_u8..).zip(&mut self.nodes) {
                let actions = if *condition == Condition::AgentStopped { Vec::new() } else { election.tick(self.now) };
                sent.extend(actions.into_iter().filter(|_| *condition == Condition::Well).map(|action| (node, action)));
            }
            sent.into_iter().for_each(|(node, action)| self.deliver(node, &action));
        }
    }

    fn deliver(&mut self, from: u8, action: &Action) {
        let (now, Neighbour { mac, address, .. }) = (self.now, identity(from));
        for node in (0..u8::try_from(self.nodes.len()).unwrap()).filter(|node| *node != from) {
            let (other, condition) = (identity(node), self.node(node).1);
            match action {
                Action::Heartbeat(to, claims)
                    if condition == Condition::Well && [BROADCAST, other.mac].contains(to) =>
                {
                    let heartbeat = Heartbeat { node: format!("n{from}"), mac, address, claims: claims.clone() };
                    self.node(node).0.hear(now, heartbeat);
                }
                Action::Probe(_, target) if condition != Condition::CutOff && *target == other.address => {
                    self.node(from).0.overhear(now, &other);
                }
                Action::Announce(_) if condition == Condition::Well => {
                    self.node(node).0.overhear(now, &Neighbour { mac, address: ADDRESS, asks_for: None });
                }
                _ => {}
            }
        }
        self.conflicts += usize::from(matches!(action, Action::Conflict(..)));
        if matches!(action, Action::Announce(_)) {
            self.announced = Some(from);
        }
    }

    /// The one reachable holder, which clients know.
    #[track_caller]
    fn holder(&self) -> u8 {
        let nodes = (0_u8..).zip(&self.nodes);
        let holders =
            nodes.filter(|(_, (election, condition))| *condition != Condition::CutOff && election.holds(ADDRESS));
        let holders: Vec<u8> = holders.map(|(node, _)| node).collect();
        assert_eq!((holders.as_slice(), self.conflicts), (self.announced.as_slice(), 0));
        holders[0]
    }

    fn dead_for(&mut self, node: u8) -> Vec<String> {
        let now = self.now;
        self.node(node).0.peers.iter().filter(|(_, peer)| peer.is_dead(now)).map(|(name, _)| name.clone()).collect()
    }
}

#[test]
fn a_dead_holder_is_replaced_and_does_not_take_the_address_back() {
    for count in [2, 3, 40] {
        let mut link = Link::new(count);
        let first = link.holder();
        link.node(first).1 = Condition::CutOff;
        link.run(550);
        let second = link.holder();
        assert_eq!(link.dead_for(second), [format!("n{first}")]);
        link.run(20_000);
        link.node(first).1 = Condition::Well;
        link.run(1000);
        assert_eq!((link.holder(), link.dead_for(second).len()), (second, 0));
    }
}

#[test]
fn the_holder_notices_the_death_of_a_node_with_endpoints() {
    let mut link = Link::new(3);
    let holder = link.holder();
    let other = (holder + 1) % 3;
    link.node(other).1 = Condition::CutOff;
    link.run(400);
    assert_eq!(link.dead_for(holder), [format!("n{other}")]);
    // It has taken the address while alone, so there are two holders for a moment.
    link.run(2000);
    link.node(other).1 = Condition::Well;
    link.run(1000);
    let holder = link.holder();
    assert!(link.dead_for(holder).is_empty());
}

#[test]
fn an_agent_keeps_its_address_over_a_restart_and_loses_it_if_it_stays_away() {
    let mut link = Link::new(3);
    let first = link.holder();
    link.node(first).1 = Condition::AgentStopped;
    link.run(3000);
    assert!(link.dead_for((first + 1) % 3).is_empty());
    *link.node(first) = (Election::new(&format!("n{first}")), Condition::Well);
    link.prefer(first, Preference::Full);
    link.run(10_000);
    assert_eq!(link.holder(), first);
    *link.node(first) = (Election::new("stopped"), Condition::AgentStopped);
    link.run(5500);
    assert_ne!(link.holder(), first);
}

#[test]
fn a_better_node_takes_over_and_an_excluded_one_lets_go() {
    let mut link = Link::new(2);
    let first = link.holder();
    let second = 1 - first;
    link.prefer(first, Preference::NoEndpoint);
    link.run(500);
    assert_eq!(link.holder(), second);
    link.prefer(second, Preference::Never);
    link.run(800);
    assert_eq!(link.holder(), first);
    link.prefer(first, Preference::Never);
    link.run(1500);
    assert!(link.nodes.iter().all(|(election, _)| !election.holds(ADDRESS)));
}

#[test]
fn a_stranger_with_the_address_is_reported_once_and_another_cluster_is_ignored() {
    let mut link = Link::new(1);
    let Neighbour { mac, address, .. } = identity(9);
    for _ in 0..2 {
        let now = link.now;
        let claims = vec![Claim { address: IpAddr::from([10, 0, 0, 201]), preference: Preference::Full, epoch: 1 }];
        link.node(0).0.hear(now, Heartbeat { node: "n9".to_owned(), mac, address, claims });
        link.node(0).0.overhear(now, &Neighbour { mac, address: ADDRESS, asks_for: None });
        link.run(1000);
    }
    assert_eq!((link.conflicts, link.dead_for(0).len()), (1, 0));
}

#[test]
fn the_others_answer_for_a_holder_without_an_agent() {
    let mut link = Link::new(2);
    let (holder, other) = (link.holder(), 1 - link.holder());
    let answer = |link: &mut Link| {
        let now = link.now;
        link.node(other).0.unattended_holder(now, ADDRESS)
    };
    assert_eq!(answer(&mut link), None);
    link.node(holder).1 = Condition::AgentStopped;
    link.run(300);
    assert_eq!(answer(&mut link), Some(identity(holder).mac));
    link.node(holder).1 = Condition::CutOff;
    link.run(375);
    assert_eq!(answer(&mut link), None);
}

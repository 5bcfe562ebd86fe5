//! Detectors of simulated nodes, in simulated time. A second has 20 ticks.

use std::collections::BTreeSet;

use super::*;
use crate::network::impairment::Symptom;
use crate::pod_health::{ByNode, PodId};

struct Node {
    detector: Detector,
    is_on: bool,
    has_agent: bool,
    /// Whether it sleeps through the next tick.
    is_asleep: bool,
    avoids: BTreeSet<String>,
    replies: BTreeMap<String, bool>,
    pods: ByNode,
    observations: Observations,
}

#[derive(Default)]
struct Cluster {
    nodes: Vec<Node>,
    is_unwatched: bool,
    drops_echoes: bool,
    /// In per cent, in each direction.
    loss: u64,
    /// The further loss of node 1, and the nodes with which it exchanges no large packets.
    loss_of_one: u64,
    narrow: Vec<u8>,
    random: u64,
    /// The ticks that a reply takes, and the replies under way.
    delay: usize,
    replies: VecDeque<Vec<(u8, IpAddr, Token)>>,
    /// The senders whose pod addresses the network drops, and those whose VXLAN it drops.
    filtered: Vec<u8>,
    without_vxlan: Vec<u8>,
    tunnels: BTreeSet<(u8, u8)>,
    packets: usize,
    suspicions: usize,
    never_sleeps: bool,
    skipped_ticks: usize,
}

fn target(node: u8) -> Target {
    Target {
        node: format!("n{node}"),
        address: [10, 244, node, 1].into(),
        kernel: [10, 244, node, 0].into(),
        has_route: true,
        is_direct: true,
        mtu: 1450,
        tunnel: Some(([10, 244, node, 0].into(), [10, 0, 0, node].into())),
    }
}

fn number(address: IpAddr) -> u8 {
    let IpAddr::V4(address) = address else { unreachable!() };
    address.octets()[2]
}

impl Cluster {
    fn new(count: u8) -> Self {
        let node = |own: u8| {
            let mut detector = Detector::new(target(own).address, &[own; 32]);
            detector.set_peers(&(0..count).filter(|other| *other != own).map(target).collect::<Vec<_>>());
            let observations = Observations::default();
            Node {
                detector,
                is_on: true,
                has_agent: true,
                is_asleep: false,
                avoids: BTreeSet::new(),
                replies: BTreeMap::new(),
                pods: ByNode::new(),
                observations,
            }
        };
        let mut cluster = Self { nodes: (0..count).map(node).collect(), ..Self::default() };
        cluster.run(10);
        cluster
    }

    fn node(&mut self, node: u8) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    fn passes(&mut self, from: u8, to: u8) -> bool {
        self.packets += 1;
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let random = self.random;
        let loss = self.loss + if from == 1 || to == 1 { self.loss_of_one } else { 0 };
        let is_allowed = !self.filtered.contains(&from) || self.tunnels.contains(&(from, to));
        is_allowed && self.node(to).is_on && (random >> 33) % 100 >= loss
    }

    fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.replies.resize(self.delay + 2, Vec::new());
            for (node, from, token) in self.replies.pop_front().unwrap() {
                self.node(node).detector.hear_echo(from, &token);
            }
            for node in 0..u8::try_from(self.nodes.len()).unwrap() {
                if self.node(node).is_on && self.node(node).has_agent {
                    self.tick(node);
                }
            }
        }
    }

    fn tick(&mut self, node: u8) {
        if std::mem::take(&mut self.node(node).is_asleep) && !self.never_sleeps {
            self.skipped_ticks += 1;
            return self.node(node).detector.skip_tick();
        }

        let is_unwatched = self.is_unwatched;
        self.node(node).detector.tick(is_unwatched);
        self.node(node).is_asleep = self.node(node).detector.can_skip_tick();
        self.act(node);
    }

    fn deliver(&mut self, from: u8, to: u8, message: &Message) {
        if self.node(to).is_on && self.node(to).has_agent {
            self.node(to).is_asleep = false;
            self.node(to).detector.hear(target(from).address, Message::read(&message.write()).unwrap());
            self.act(to);
        }
    }

    fn act(&mut self, from: u8) {
        for action in self.node(from).detector.take_actions() {
            match action {
                Action::Echo(address, token, size) => {
                    let to = number(address);
                    let exists = self.node(to).has_agent || address == target(to).kernel;
                    let is_narrow = self.narrow.iter().any(|end| [(1, *end), (*end, 1)].contains(&(from, to)));
                    let can_return = exists && !self.drops_echoes && (size <= 1400 || !is_narrow);
                    if self.passes(from, to) && can_return && self.passes(to, from) {
                        self.replies[self.delay].push((from, address, token));
                    }
                }
                Action::Observed(observations) => self.node(from).observations = observations,
                Action::Send(to, message) if self.passes(from, number(to)) => self.deliver(from, number(to), &message),
                Action::SendThroughTunnel(to, message) if !self.without_vxlan.contains(&from) => {
                    self.deliver(from, number(to.address), &message);
                }
                Action::Reach(node, Reach::Reachable) | Action::Forget(node) => {
                    self.node(from).avoids.retain(|it| *it != node)
                }
                Action::Reach(node, reach) => {
                    self.node(from).replies.insert(node.clone(), reach != Reach::Silent);
                    self.suspicions += usize::from(self.node(from).avoids.insert(node));
                }
                Action::Pods(node, pods) => self.node(from).pods.extend([(node, pods)]),
                Action::Tunnel(to) => self.tunnels.extend([(from, number(to.address))]),
                Action::Send(..) | Action::SendThroughTunnel(..) | Action::CheckRoutes | Action::Heard(_) => {}
            }
        }
    }

    /// Who finds whom impaired, which may be the node itself.
    fn impaired(&self) -> String {
        let mut found = Vec::new();
        for (own, Node { detector, .. }) in self.nodes.iter().enumerate() {
            found.extend(detector.impaired_peers().iter().map(|peer| format!("{own}:{}", peer.node)));
            found.extend(detector.is_own_link_impaired().then(|| format!("{own}:n{own}")));
        }
        found.join(" ")
    }

    fn assert_impaired_for(&mut self, ticks: usize, expected: &str) {
        for tick in 0..ticks {
            self.run(1);
            // Heavy loss can look like silence for a moment. A silent node is avoided anyway, and is not listed as lossy.
            if self.nodes.iter().all(|node| node.avoids.is_empty()) {
                assert_eq!(self.impaired(), expected, "at tick {tick}");
            }
        }
    }

    /// The packets that an agent sends and receives in a second, on average over so many ticks.
    fn packets_a_second(&mut self, ticks: usize) -> usize {
        self.packets = 0;
        self.run(ticks);
        self.packets * 20 / ticks / self.nodes.iter().filter(|node| node.is_on && node.has_agent).count()
    }

    /// How many nodes avoid node 1.
    fn avoiding(&self) -> usize {
        self.nodes.iter().filter(|node| node.avoids.contains("n1")).count()
    }
}

#[test]
fn all_avoid_a_dead_node_within_a_second_and_use_it_again_after_its_return() {
    for (count, ticks) in [(2, 10), (9, 10), (100, 18)] {
        let mut cluster = Cluster::new(count);
        cluster.node(1).is_on = false;
        cluster.run(ticks);
        assert_eq!([cluster.avoiding(), cluster.suspicions], [usize::from(count) - 1; 2]);
        cluster.node(1).is_on = true;
        cluster.run(35);
        assert_eq!((cluster.avoiding(), cluster.tunnels.len()), (0, 0));
    }
}

#[test]
fn sleeping_through_every_second_tick_does_not_delay_a_suspicion() {
    for (count, ticks) in [(2, 100), (2, 101), (9, 100), (9, 101), (30, 100), (30, 101)] {
        let avoiding = [true, false].map(|never_sleeps| {
            let mut cluster = Cluster { never_sleeps, ..Cluster::new(count) };
            cluster.run(ticks);
            cluster.skipped_ticks = 0;
            cluster.run(20);
            assert_eq!(cluster.skipped_ticks, if never_sleeps { 0 } else { 10 * usize::from(count) });

            cluster.node(1).is_on = false;
            Vec::from_iter((0..20).map(|_| {
                cluster.run(1);
                cluster.avoiding()
            }))
        });
        assert_eq!(avoiding[0], avoiding[1], "{count} nodes after {ticks} ticks");
    }
}

#[test]
fn no_tick_is_skipped_on_a_long_path_and_few_on_a_lossy_one() {
    for (delay, loss, most) in [(1, 0, 0), (0, 10, 10)] {
        let mut cluster = Cluster { delay, loss, never_sleeps: true, ..Cluster::new(3) };
        cluster.run(40);
        cluster.never_sleeps = false;
        cluster.skipped_ticks = 0;
        cluster.run(200);
        assert!(cluster.skipped_ticks <= most, "{}", cluster.skipped_ticks);
    }
}

#[test]
fn a_returning_node_is_known_to_reply_long_before_services_use_it() {
    let mut cluster = Cluster::new(3);
    cluster.node(1).is_on = false;
    cluster.run(40);
    assert!(!cluster.node(0).replies["n1"]);

    cluster.node(1).is_on = true;
    cluster.run(6);
    assert!(cluster.node(0).replies["n1"]);
    cluster.run(10);
    assert_eq!(cluster.avoiding(), 2);
}

#[test]
fn the_cost_of_a_node_does_not_grow_with_the_cluster() {
    for count in [20, 200] {
        let mut cluster = Cluster::new(count);
        cluster.run(200);
        // In a second, 100 probes with their replies, and at first a report from each node whose turn it is.
        let packets = cluster.packets_a_second(20);
        assert!((190..=240).contains(&packets), "{count}: {packets}");
    }
}

#[test]
fn trouble_raises_the_packets_of_a_node_by_half_at_most() {
    type Switch = fn(&mut Cluster, bool);
    let troubles: [(&str, Switch); 5] = [
        ("half are off", |cluster, is_on| (1..7).for_each(|node| cluster.node(node).is_on = !is_on)),
        ("half have no agent", |cluster, is_on| (1..7).for_each(|node| cluster.node(node).has_agent = !is_on)),
        ("no master", |cluster, is_on| cluster.is_unwatched = is_on),
        ("a lossy node", |cluster, is_on| cluster.loss_of_one = 30 * u64::from(is_on)),
        ("a lossy network", |cluster, is_on| cluster.loss = 10 * u64::from(is_on)),
    ];
    for (what, set) in troubles {
        let mut cluster = Cluster::new(12);
        cluster.run(100);
        let at_rest = cluster.packets_a_second(100);
        for is_on in [true, false] {
            set(&mut cluster, is_on);
            let packets = cluster.packets_a_second(200);
            assert!(packets * 2 <= at_rest * 3, "{what}, {is_on}: {packets} against {at_rest}");
        }
    }
}

#[test]
fn each_node_has_eight_observers_which_miss_it_only_after_the_grace_period() {
    let mut cluster = Cluster::new(30);
    let observers = |cluster: &Cluster| {
        let count =
            |is_named: fn(&Observations) -> bool| cluster.nodes.iter().filter(|it| is_named(&it.observations)).count();
        [count(|it| it.heard.contains("n1")), count(|it| it.missed.contains("n1"))]
    };
    cluster.node(1).has_agent = false;
    cluster.run(400);
    assert_eq!(observers(&cluster), [8, 0], "its kernel replies");

    for (ticks, missing) in [(180, 0), (210, 8)] {
        cluster.node(1).is_on = false;
        cluster.run(ticks);
        assert_eq!(observers(&cluster), [8 - missing, missing]);
        cluster.node(1).is_on = true;
        cluster.run(20);
        assert_eq!(observers(&cluster), [8, 0]);
        cluster.run(20);
        assert_eq!(cluster.avoiding(), 0);
        cluster.run(300);
    }
}

#[test]
fn neither_loss_nor_distance_nor_a_stopped_agent_is_death() {
    let mut cluster = Cluster::new(3);
    cluster.loss = 5;
    cluster.run(12_000);
    cluster.node(1).has_agent = false;
    cluster.run(1200);
    cluster.delay = 4;
    cluster.run(100);
    cluster.delay = 12;
    cluster.run(100);
    assert_eq!(cluster.suspicions, 0);
}

#[test]
fn a_machine_that_returns_without_its_agent_is_used_only_if_there_are_masters() {
    let mut cluster = Cluster::new(2);
    (cluster.is_unwatched, cluster.node(1).is_on) = (true, false);
    cluster.run(10);
    (cluster.node(1).is_on, cluster.node(1).has_agent) = (true, false);
    cluster.run(1000);
    assert_eq!(cluster.avoiding(), 1);
    cluster.is_unwatched = false;
    cluster.run(30);
    assert_eq!(cluster.avoiding(), 0);
}

#[test]
fn a_firewall_that_drops_echoes_changes_no_suspicion_and_no_route() {
    let mut cluster = Cluster::new(3);
    cluster.drops_echoes = true;
    cluster.run(100);
    assert_eq!(cluster.suspicions, 0);
    cluster.node(1).is_on = false;
    cluster.run(10);
    assert_eq!(cluster.avoiding(), 2);
    cluster.node(1).is_on = true;
    cluster.run(100);
    assert_eq!((cluster.avoiding(), cluster.tunnels.len()), (0, 0));
}

#[test]
fn a_deleted_node_is_forgotten() {
    let mut cluster = Cluster::new(2);
    cluster.node(1).is_on = false;
    cluster.run(10);
    cluster.node(0).detector.set_peers(&[]);
    cluster.packets = 0;
    cluster.run(10);
    assert_eq!((cluster.avoiding(), cluster.packets), (0, 0));
}

#[test]
fn a_report_expires_with_masters_and_only_a_node_without_them_believes_that_a_pod_is_ready() {
    let (failed, ready) = ((PodId::of("failed"), false), (PodId::of("ready"), true));
    let mut cluster = Cluster::new(20);
    cluster.node(1).detector.set_pods([failed, ready].into());
    cluster.act(1);
    for ticks in [0, 50] {
        cluster.run(ticks);
        assert_eq!(cluster.node(2).pods["n1"], [failed].into());
    }
    cluster.is_unwatched = true;
    cluster.run(60);
    cluster.node(1).has_agent = false;
    cluster.run(50);
    assert_eq!(cluster.node(2).pods["n1"], [failed, ready].into());
    cluster.is_unwatched = false;
    cluster.run(12);
    assert!(cluster.node(2).pods["n1"].is_empty());
}

#[test]
fn forged_and_repeated_messages_change_nothing() {
    let mut cluster = Cluster::new(3);
    let [dead, liar] = [1, 2].map(|node| target(node).address);
    for _ in 0..20 {
        cluster.deliver(2, 0, &Message::Hint(dead));
        cluster.deliver(1, 0, &Message::TunnelTest(true));
        cluster.run(1);
    }
    assert_eq!((cluster.suspicions, cluster.tunnels.len()), (0, 0));
    cluster.node(1).is_on = false;
    let first = cluster.node(0).detector.now;
    for _ in 0..10 {
        let detector = &mut cluster.node(0).detector;
        let (repeated, of_another) = (detector.tokens.make(dead, first), detector.tokens.make(liar, detector.now));
        for token in [repeated, of_another, Tokens::new(&[9; 32]).make(dead, detector.now)] {
            detector.hear_echo(dead, &token);
        }
        detector.hear(dead, Message::Report(of_another, [(PodId::of("web"), false)].into()));
        cluster.run(1);
    }
    assert_eq!((cluster.avoiding(), cluster.node(0).pods.len()), (2, 0));
}

#[test]
fn the_tunnel_replaces_only_failing_routes_and_only_if_it_works_in_both_directions() {
    let mut cluster = Cluster::new(4);
    (cluster.filtered, cluster.without_vxlan) = (vec![0, 1], vec![2, 3]);
    cluster.run(60);
    assert_eq!(cluster.tunnels, [(0, 1), (1, 0)].into());
    assert_eq!(Vec::from_iter(&cluster.node(0).avoids), ["n2", "n3"]);
    assert_eq!(Vec::from_iter(&cluster.node(2).avoids), ["n0", "n1"]);
}

/// All three nodes blame node 1.
const ONE: &str = "0:n1 1:n1 2:n1";

#[test]
fn a_lossy_node_is_found_the_sooner_the_more_it_loses_and_accuses_nobody() {
    for (loss, ticks) in [(10, 160), (30, 100)] {
        let (mut cluster, mut in_time) = (Cluster::new(3), 0);
        for _ in 0..20 {
            cluster.loss_of_one = loss;
            cluster.run(ticks);
            in_time += usize::from(cluster.impaired() == ONE);
            cluster.run(200);
            cluster.assert_impaired_for(90, ONE);
            cluster.loss_of_one = 0;
            cluster.assert_impaired_for(40, ONE);
            cluster.run(300);
            assert_eq!(cluster.impaired(), "");
        }
        assert!(in_time >= 16, "{in_time} of 20 with {loss}%");
    }
}

#[test]
fn the_loss_of_large_packets_is_found_on_all_paths_or_on_one() {
    for (narrow, expected) in [(vec![0, 2], ONE), (vec![0], "0:n1 1:n0")] {
        let mut cluster = Cluster { narrow, ..Cluster::new(3) };
        cluster.run(80);
        cluster.assert_impaired_for(400, expected);
        assert_eq!(cluster.node(0).detector.impaired_peers()[0].symptom, Symptom::LargePackets);
    }
}

#[test]
fn hints_spread_a_suspicion_which_ends_with_its_cause() {
    let mut cluster = Cluster { narrow: (0..90).collect(), ..Cluster::new(90) };
    cluster.run(120);
    assert_eq!(cluster.impaired(), Vec::from_iter((0..90).map(|node| format!("{node}:n1"))).join(" "));
    cluster.narrow.clear();
    cluster.run(400);
    assert_eq!(cluster.impaired(), "");
}

#[test]
fn a_second_outage_is_flapping() {
    let mut cluster = Cluster::new(3);
    for expected in ["", ONE, ONE] {
        cluster.loss_of_one = 100;
        cluster.run(40);
        cluster.loss_of_one = 0;
        cluster.run(30);
        cluster.assert_impaired_for(50, expected);
    }
    cluster.run(300);
    assert_eq!(cluster.impaired(), "");
}

#[test]
fn neither_equal_loss_nor_restarts_of_an_agent_impair_a_node() {
    let mut cluster = Cluster { loss: 2, ..Cluster::new(3) };
    for away in 0..60 {
        cluster.assert_impaired_for(200, "");
        cluster.node(1).has_agent = false;
        cluster.assert_impaired_for(away, "");
        cluster.node(1).has_agent = true;
    }
}

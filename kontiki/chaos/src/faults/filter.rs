//! Packet faults: nftables drops and counts frames on the bridge between the hosts, with a table for each victim.
//!
//! The rules match the bridge's ports, so they hit hosts, pods, tunnels and both IP families alike, and senders get no error.
//! The links are set elements with a timeout, so the kernel removes them even if nothing heals the fault.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kontiki_access::cluster::Cluster;
use kontiki_local_cluster::network::FABRIC;

use super::{
    Action, Lost,
    cuts::{Direction, End, Group},
    link, machines,
    record::Undo,
};

/// What the tables' names begin with.
const TABLE: &str = "kontiki_chaos";
/// Where masters serve the Kubernetes API.
pub(crate) const API_PORT: u16 = 6443;
/// A link with a wrong MTU drops IP packets that are longer than this.
pub(super) const SMALL_MTU: usize = 1400;
/// How much longer than planned the kernel keeps a filter.
pub(crate) const EXPIRY_MARGIN: Duration = Duration::from_secs(30);

/// Which packets of a link are dropped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Packets {
    All,
    /// Each one with this probability, in percent.
    Some(u8),
    /// Those over [`SMALL_MTU`].
    Large,
    /// All but ARP and neighbour discovery, without which a one-way cut would soon work both ways.
    Traffic,
    /// Those to the API port.
    ApiRequests,
}

/// What a fault drops.
pub(crate) struct Filter {
    /// Each victim with each end that it loses, victim by victim.
    pub(crate) links: Vec<(End, End)>,
    pub(crate) direction: Direction,
    pub(crate) packets: Packets,
}

impl Filter {
    /// One between these hosts and the members of these groups.
    pub(crate) fn new(
        cluster: &Cluster,
        victims: &[String],
        from: &[Group],
        direction: Direction,
        packets: Packets,
    ) -> Self {
        let mut links = Vec::new();
        for victim in cluster.hosts.iter().filter(|host| victims.contains(&host.name)) {
            let others = from.iter().flat_map(|group| group.ends(cluster, &victim.name));
            links.extend(others.map(|other| (End::of(victim), other)));
        }
        Self { links, direction, packets }
    }

    /// The filter of an action, if it has one. `pick` chooses where one master is lost, among those without a fault in `unhealed`.
    pub(crate) fn of(
        cluster: &Cluster,
        action: Action,
        victims: &[String],
        pick: u64,
        unhealed: &[Undo],
    ) -> Option<Self> {
        const HOSTS: &[Group] = &[Group::Masters, Group::Nodes];
        const EVERYBODY: &[Group] = &[Group::Masters, Group::Nodes, Group::Clients];
        let new = |from: &[Group], direction, packets| Self::new(cluster, victims, from, direction, packets);
        Some(match action {
            Action::Filter(Lost::All) | Action::Freeze => new(EVERYBODY, Direction::Both, Packets::All),
            Action::Filter(Lost::BeyondVictims) => {
                let mut filter = new(EVERYBODY, Direction::Both, Packets::All);
                filter.links.retain(|(_, other)| victims.iter().all(|victim| victim != other.name()));
                filter
            }
            Action::Filter(Lost::Incoming) => new(EVERYBODY, Direction::In, Packets::Traffic),
            Action::Filter(Lost::Some(percent)) => new(EVERYBODY, Direction::Both, Packets::Some(percent)),
            Action::Filter(Lost::WithOneMaster) => {
                let mut filter = new(&[Group::Masters], Direction::Both, Packets::All);
                filter.links.retain(|(_, other)| !unhealed.contains(&Undo::Unfilter(other.name().to_owned())));
                let picked = super::picked(pick, filter.links.len());
                filter.links = Vec::from_iter(filter.links.get(picked).cloned());
                filter
            }
            Action::Filter(Lost::Large) => new(HOSTS, Direction::Both, Packets::Large),
            Action::Filter(Lost::LargeOnPath) => {
                let mut filter = new(HOSTS, Direction::Both, Packets::Large);
                filter.links.retain(|(_, other)| victims.iter().any(|victim| victim == other.name()));
                filter
            }
            Action::Cut(cut) => new(&[cut.from], cut.direction, Packets::Traffic),
            Action::Isolate => new(HOSTS, Direction::Both, Packets::All),
            // Every host is a victim, so this covers each direction once.
            Action::Busy => new(HOSTS, Direction::Out, Packets::Some(machines::LOSS_PERCENT)),
            _ => return None,
        })
    }

    /// Puts it in place, instead of any filter that its victims have.
    pub(crate) fn add(&self, cluster: &Cluster, lasts: Duration) -> Result<()> {
        let by_victim = self.links.chunk_by(|one, next| one.0 == next.0);
        nft(cluster, FABRIC, &by_victim.map(|links| self.rules(links, lasts)).collect::<String>())
            .context("cannot filter on the bridge, for which the kernel needs CONFIG_NF_TABLES_BRIDGE")
    }

    fn rules(&self, links: &[(End, End)], lasts: Duration) -> String {
        let port = |end: &End| end.host.as_ref().map_or("root".to_owned(), |host| format!("p-{host}"));
        let mut elements = Vec::new();
        for (victim, other) in links.iter().map(|(victim, other)| (port(victim), port(other))) {
            elements.extend((self.direction != Direction::Out).then(|| format!("\"{other}\" . \"{victim}\"")));
            elements.extend((self.direction != Direction::In).then(|| format!("\"{victim}\" . \"{other}\"")));
        }
        let only = match self.packets {
            Packets::All => String::new(),
            Packets::Some(percent) => format!("numgen random mod 100 < {percent}"),
            Packets::Large => format!("meta length > {SMALL_MTU}"),
            Packets::Traffic => {
                "ether type arp accept; icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept;".to_owned()
            }
            Packets::ApiRequests => format!("tcp dport {API_PORT}"),
        };
        let (victim, elements, expiry) = (links[0].0.name(), elements.join(", "), (lasts + EXPIRY_MARGIN).as_secs());
        format!(
            "{}table bridge {TABLE}_{victim} {{\n\
             set links {{ type ifname . ifname; timeout {expiry}s; elements = {{ {elements} }}; }}\n\
             counter dropped {{ }}\n\
             chain between {{ type filter hook forward priority 0; {only} iifname . oifname @links counter name dropped drop; }}\n}}\n",
            removal(victim)
        )
    }
}

/// Lets all packets of a host pass again, if any were dropped.
pub(crate) fn remove(cluster: &Cluster, host: &str) -> Result<()> {
    nft(cluster, FABRIC, &removal(host))
}

fn removal(host: &str) -> String {
    // Adding a table that is there changes nothing, and lets `delete` succeed where none is.
    format!("add table bridge {TABLE}_{host}\ndelete table bridge {TABLE}_{host}\n")
}

/// How many packets of a host were dropped.
pub(crate) fn dropped(cluster: &Cluster, host: &str) -> Result<u64> {
    counted(cluster, FABRIC, &format!("bridge {TABLE}_{host}"))
}

/// The counter of a table on a host or in the fabric.
pub(super) fn counted(cluster: &Cluster, place: &str, table: &str) -> Result<u64> {
    packets(&listing(cluster, place, table)?).context("nft shows no counter")
}

pub(super) fn listing(cluster: &Cluster, place: &str, table: &str) -> Result<String> {
    link::run(cluster, "ip", &["netns", "exec", &cluster.netns(place), "nft", "list", "table", table])
}

/// The first counter of a listing.
pub(super) fn packets(listing: &str) -> Option<u64> {
    let mut words = listing.split_ascii_whitespace();
    words.find(|word| *word == "packets")?;
    words.next()?.parse().ok()
}

pub(super) fn nft(cluster: &Cluster, place: &str, rules: &str) -> Result<()> {
    link::feed(cluster, place, &["nft", "-f", "-"], rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(lost: Lost, pick: u64, unhealed: &[Undo]) -> String {
        let cluster = Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 1, false);
        let filter = Filter::of(&cluster, Action::Filter(lost), &["m2".into()], pick, unhealed).unwrap();
        filter.rules(&filter.links, Duration::from_secs(3)).replace('"', "")
    }

    #[test]
    fn rules_expire_and_name_the_ports_of_all_others_in_the_direction_that_was_asked_for() {
        let incoming = "timeout 33s; elements = { p-m1 . p-m2, p-m3 . p-m2, p-w1 . p-m2, root . p-m2 }";
        assert!(rules(Lost::Incoming, 0, &[]).contains(incoming));
        assert!(rules(Lost::All, 0, &[]).contains("root . p-m2, p-m2 . root"));
        assert!(rules(Lost::Some(20), 0, &[]).contains("numgen random mod 100 < 20 iifname"));
    }

    #[test]
    fn a_partial_partition_takes_one_master_that_is_not_cut_off_already() {
        assert!(rules(Lost::WithOneMaster, 4, &[]).contains("{ p-m1 . p-m2, p-m2 . p-m1 }"));
        assert!(rules(Lost::WithOneMaster, 5, &[]).contains("{ p-m3 . p-m2, p-m2 . p-m3 }"));
        assert!(rules(Lost::WithOneMaster, 4, &[Undo::Unfilter("m1".into())]).contains("{ p-m3 . p-m2, p-m2 . p-m3 }"));
    }

    #[test]
    fn a_wrong_mtu_spares_the_clients_and_on_a_path_also_the_other_hosts() {
        let large = rules(Lost::Large, 0, &[]);
        assert!(large.contains("meta length > 1400 iifname") && large.contains("p-w1") && !large.contains("root"));
        let cluster = Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 1, false);
        let path =
            Filter::of(&cluster, Action::Filter(Lost::LargeOnPath), &["m3".into(), "m1".into()], 0, &[]).unwrap();
        let links = Vec::from_iter(path.links.iter().map(|(one, other)| (one.name(), other.name())));
        assert_eq!(links, [("m1", "m3"), ("m3", "m1")]);
    }

    #[test]
    fn the_counter_is_read() {
        let listing = "table inet kontiki_chaos {\n\tcounter dropped {\n\t\tpackets 42 bytes 2520\n\t}\n}\n";
        assert_eq!(packets(listing), Some(42));
        assert_eq!(packets(""), None);
    }
}

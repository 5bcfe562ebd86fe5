//! Chooses a fault's victims, given the current leader.

use std::collections::BTreeSet;

use kontiki_access::cluster::{Cluster, Host};

use super::{Target, overlap::Size};

/// The hosts, in the order in which they are hit; `pick` chooses where one of several is. None, while nobody leads whom that
/// takes, or while another fault has those that it would be.
pub(crate) fn victims(
    cluster: &Cluster,
    target: Target,
    leader: Option<&str>,
    pick: u64,
    taken: &BTreeSet<String>,
) -> Option<Vec<String>> {
    let names = |hosts: Vec<&Host>| hosts.into_iter().map(|host| host.name.clone()).collect();
    let masters = cluster.master_names();
    let followers: Vec<String> = masters.iter().filter(|name| Some(name.as_str()) != leader).cloned().collect();
    let one = |mut among: Vec<String>| {
        among.retain(|name| !taken.contains(name));
        let picked = super::picked(pick, among.len());
        among.into_iter().nth(picked).into_iter().collect::<Vec<_>>()
    };
    let victims = match target {
        Target::Leader => one(vec![leader?.to_owned()]),
        Target::Follower => {
            leader?;
            one(followers)
        }
        Target::Master => one(masters),
        // Here `taken` are those that had their turn. The leader is first, so that both a leader and a follower are hit.
        Target::EachMaster if taken.is_empty() => vec![leader?.to_owned()],
        Target::EachMaster => {
            let in_order = followers.into_iter().chain([leader?.to_owned()]);
            in_order.filter(|name| !taken.contains(name)).take(1).collect()
        }
        Target::Nodes if cluster.workers().all(|host| host.master) => names(cluster.workers().collect()),
        Target::Nodes => names(cluster.workers().filter(|host| !host.master).collect()),
        Target::Majority => {
            let others = Size::of(cluster).majority() - 1;
            std::iter::once(leader?.to_owned()).chain(followers.into_iter().take(others)).collect()
        }
        Target::Masters => masters,
        Target::Worker => one(names(cluster.workers().collect())),
        Target::Zone => {
            let zones = cluster.zones().into_iter().map(|zone| cluster.hosts_in(zone));
            let free = Vec::from_iter(zones.filter(|hosts| hosts.iter().all(|host| !taken.contains(host))));
            free.get(super::picked(pick, free.len()))?.clone()
        }
        // Only the clients know.
        Target::Holder(_) => return None,
        Target::Each => {
            let mut each = followers;
            each.push(leader?.to_owned());
            each.extend(names(cluster.workers().filter(|host| !host.master).collect()));
            each
        }
        Target::Every => names(cluster.hosts.iter().collect()),
    };
    (!victims.is_empty()).then_some(victims)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_leaves_too_few_masters_for_a_quorum_even_if_all_of_them_vote() {
        let cluster = |masters| Cluster::plan("/tmp/a".into(), 7, 40_000, masters, 0, false);
        let majority = |masters| Size::of(&cluster(masters)).majority();
        assert_eq!([1, 2, 3, 4, 5, 6, 7].map(majority), [1, 2, 2, 3, 3, 4, 5]);

        let mut with_three_voters = cluster(5);
        with_three_voters.deal_zones(&["a", "a", "a", "b", "c"].map(str::to_owned));
        assert_eq!(Size::of(&with_three_voters).majority(), 4);
    }

    #[test]
    fn victims_are_who_the_target_says() {
        let cluster = Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 2, false);
        let of = |target, leader, pick, taken: &[&str]| {
            let taken = taken.iter().map(|name| (*name).to_owned()).collect();
            victims(&cluster, target, leader, pick, &taken).map(|victims| victims.join(" "))
        };
        let victims = |target, pick| of(target, Some("m2"), pick, &[]).unwrap();
        assert_eq!(victims(Target::Leader, 5), "m2");
        assert_eq!(victims(Target::Follower, 0), "m1");
        assert_eq!(victims(Target::Follower, 1), "m3");
        assert_eq!(victims(Target::Master, 4), "m2");
        assert_eq!(victims(Target::Majority, 0), "m2 m1");
        assert_eq!(victims(Target::Masters, 9), "m1 m2 m3");
        assert_eq!(victims(Target::Worker, 3), "w2");
        assert_eq!(victims(Target::Each, 3), "m1 m3 m2 w1 w2");
        assert_eq!(victims(Target::Every, 3), "m1 m2 m3 w1 w2");
        assert_eq!(victims(Target::Nodes, 3), "w1 w2");
        assert_eq!(victims(Target::EachMaster, 3), "m2");
        assert_eq!(of(Target::EachMaster, Some("m1"), 0, &["m2"]).as_deref(), Some("m3"));
        assert_eq!(of(Target::EachMaster, Some("m1"), 0, &["m2", "m3"]).as_deref(), Some("m1"));
        // Beside another fault, and while nobody leads.
        assert_eq!(of(Target::Master, Some("m2"), 0, &["m1"]).as_deref(), Some("m2"));
        assert_eq!(of(Target::Leader, Some("m2"), 0, &["m2"]), None);
        assert_eq!(of(Target::Leader, None, 0, &[]), None);
        assert_eq!(of(Target::Worker, None, 1, &["w2"]).as_deref(), Some("w1"));
    }
}

//! One node in a real kernel. Its peers exist only as routes: the odd ones are on its link, and the even ones need the tunnel.

use super::*;
use crate::network::cidr::Cidr;
use crate::network::tests::{TestHost, sh, uplink};
use crate::network::{Settings, veth};

const TIMEOUT: Duration = Duration::from_secs(20);

fn cidrs(node: u8) -> [Cidr; 2] {
    [format!("10.244.{node}.0/24"), format!("fd42:0:0:{node}::/64")].map(|text| text.parse().unwrap())
}

fn topology(peers: impl IntoIterator<Item = u8>) -> Arc<Topology> {
    let mut topology = Topology { own: cidrs(1).into(), unmasqueraded: cidrs(1).into(), ..Topology::default() };
    for node in peers {
        let address = [192, 168, 78 - node % 2, node].into();
        topology.peers.extend(cidrs(node).map(|cidr| (cidr, (format!("n{node}"), address))));
        topology.unmasqueraded.extend(cidrs(node));
    }
    Arc::new(topology)
}

async fn open(settings: Settings) -> Resync {
    sh("echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad");
    uplink("192.168.77.1").await;
    Resync::new(Arc::new(PodNetwork::open(settings).await.unwrap()))
}

/// Makes passes until a check needs none. New links cause notifications for a moment.
async fn settle(resync: &mut Resync, topology: &Arc<Topology>) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        assert!(resync.reconcile(topology.clone()).await.unwrap());
        if resync.check().await {
            return;
        }
        assert!(Instant::now() < deadline, "each check needs a pass");
    }
}

/// All that the agent keeps in the kernel.
fn state(resync: &Resync) -> String {
    let tunnel = &resync.network.tunnel;
    sh(&format!(
        "(ip route; ip -6 route show proto 75; ip neigh show nud permanent; ip -br -4 addr show {tunnel}; bridge fdb show dev {tunnel}
        nft list ruleset; cd /proc/sys/net; grep . ipv?/conf/*/forwarding ipv4/conf/{tunnel}/rp_filter netfilter/*liberal /dev/null
        ) | sed 's/ linkdown//' | grep -v -e ^33:33 -e ^01:00 | sort"
    ))
}

/// A table that is replaced gets another handle.
fn tables() -> String {
    sh("nft -a list ruleset | grep ^table")
}

#[test]
fn joins_without_a_pass_leave_what_a_pass_would_build() {
    TestHost::new().run(|settings| async move {
        let mut resync = open(settings).await;
        settle(&mut resync, &topology([2])).await;
        let first_tables = tables();

        // A late notification of the new links may force a pass, so nodes join until four in a row have needed none.
        let mut last = 2;
        let mut in_a_row = 0;
        while in_a_row < 4 {
            last += 1;
            assert!(last < 100, "joins keep needing passes");
            in_a_row += 1;
            if !resync.extend(&topology(2..=last)).await {
                in_a_row = 0;
                settle(&mut resync, &topology(2..=last)).await;
            }
        }
        assert_eq!(resync.network.targets.borrow().peers.len(), usize::from(last) - 1);
        assert_eq!(resync.network.peer_cidrs.borrow().len(), 2 * (usize::from(last) - 1));

        for (topology, has_left) in [(topology(2..=last), false), (topology(4..=last), true)] {
            if has_left {
                let tables_before = tables();
                assert!(!resync.extend(&topology).await);
                resync.reconcile(topology.clone()).await.unwrap();
                assert_eq!(tables(), tables_before);
            } else {
                assert_eq!(tables(), first_tables);
            }

            let changed = state(&resync);
            sh(&format!("nft flush ruleset; ip route flush proto 75; ip link del {}", resync.network.tunnel));
            settle(&mut resync, &topology).await;
            assert_eq!(changed, state(&resync));
        }
    });
}

#[test]
fn a_join_hides_no_damage_and_replaces_no_route_of_another_program() {
    TestHost::new().run(|settings| async move {
        let mut resync = open(settings).await;
        settle(&mut resync, &topology([2])).await;
        sh("ip route add 10.244.3.0/24 via 192.168.77.9");
        assert!(!resync.extend(&topology(2..=3)).await);
        settle(&mut resync, &topology(2..=3)).await;
        assert!(sh("ip route").contains("10.244.3.0/24 via 192.168.77.9"));

        sh(&format!("nft flush set ip kontiki-pods-{} nodes", veth::hex(resync.network.agent(), 4)));
        resync.extend(&topology(2..=4)).await;
        if !resync.check().await {
            resync.reconcile(topology(2..=4)).await.unwrap();
        }
        assert!(sh("nft list ruleset").contains("192.168.78.2"));
    });
}

#[test]
fn each_kind_of_damage_is_found_by_the_next_check() {
    TestHost::new().run(|settings| async move {
        let mut resync = open(settings).await;
        let network = resync.network.clone();
        let topology = topology(2..=3);
        settle(&mut resync, &topology).await;
        let pod = network.attach("pod").await.unwrap();
        let (tunnel, link) = (&network.tunnel, network.link_name("pod"));
        let table = format!("kontiki-pods-{}", veth::hex(network.agent(), 4));
        settle(&mut resync, &topology).await;
        let before = state(&resync);

        for damage in [
            "ip route del 10.244.3.0/24".to_owned(),
            "ip route del fd42:0:0:2::/64".to_owned(),
            "ip route replace 10.244.3.0/24 via 192.168.77.9 proto 75".to_owned(),
            format!("ip route del {}", pod.addresses[0]),
            format!("ip link set {tunnel} down"),
            format!("ip addr del 10.244.1.0/32 dev {tunnel}"),
            format!("ip neigh del 10.244.2.0 dev {tunnel}"),
            format!("bridge fdb replace 02:4b:0a:f4:02:00 dev {tunnel} dst 192.168.78.9"),
            "echo 0 >/proc/sys/net/ipv4/ip_forward".to_owned(),
            "echo 0 >/proc/sys/net/ipv6/conf/all/forwarding".to_owned(),
            format!("echo 0 >/proc/sys/net/ipv4/conf/{link}/forwarding"),
            format!("echo 1 >/proc/sys/net/ipv4/conf/{tunnel}/rp_filter"),
            "echo 0 >/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal".to_owned(),
            format!("nft flush set ip {table} pod-cidrs-24"),
            format!("nft add element ip {table} pod-cidrs-24 {{ 192.168.77.0 }}"),
            format!("nft 'flush set ip6 {table} pod-cidrs-64; add element ip6 {table} pod-cidrs-64 {{ ::, fd42::, fd43:: }}'"),
            format!("nft 'delete element ip {table} nodes {{ 192.168.78.2 }}; add element ip {table} nodes {{ 192.168.78.9 }}'"),
            format!("nft delete table ip6 {table}"),
        ] {
            sh(&damage);
            assert_ne!(state(&resync), before, "{damage}");
            if !resync.check().await {
                resync.reconcile(topology.clone()).await.unwrap();
            }
            assert_eq!(state(&resync), before, "{damage}");
            settle(&mut resync, &topology).await;
        }
        network.clean_up().await.unwrap();
    });
}

#[test]
fn other_neighbours_cause_no_pass_but_lost_notifications_and_time_do() {
    TestHost::new().run(|settings| async move {
        let mut resync = open(settings).await;
        let topology = topology(2..=3);
        let churn = |count: u32| {
            let commands = "neigh add 192.168.77.9 dev up0 lladdr 2:0:0:0:0:9\\nneigh del 192.168.77.9 dev up0\\n";
            sh(&format!("printf '{commands}%.0s' $(seq {count}) | ip -batch -"))
        };

        let deadline = Instant::now() + TIMEOUT;
        while !resync.check().await {
            assert!(Instant::now() < deadline, "a neighbour on the uplink causes passes");
            settle(&mut resync, &topology).await;
            churn(1);
        }

        churn(3000);
        assert!(!resync.check().await);

        settle(&mut resync, &topology).await;
        tokio::time::pause();
        tokio::time::advance(TRUSTED_MAX).await;
        assert!(!resync.check().await);
    });
}

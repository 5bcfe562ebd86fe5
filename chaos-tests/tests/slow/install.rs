//! `kontiki install` when a service does not start, when a machine moves or is replaced, and after `kontiki uninstall`.

use std::time::Duration;

use chaos_tests::offline::close_network;
use testing::eventually_blocking;

use crate::{hosts::Host, volume_steps::steps};

/// Only a running agent finds this mistake.
const BAD_FLAG: &str = "--eviction-hard nonsense";

#[test]
fn a_failed_install_is_undone_and_a_node_can_move_and_return() {
    close_network();
    let (m1, w1) = (Host::boot("m1", 0, 1), Host::boot("w1", 1, 11));
    let fails_without_a_trace = |host: &Host, line: String| {
        let (before, said) = (host.state(), host.run(&line));
        assert!(!said.success && said.err.contains("Nothing was installed"), "{line}:\n{}", said.all());
        assert_eq!((host.files(), host.state()), (String::new(), before), "{line}");
    };
    fails_without_a_trace(&m1, format!("kontiki install server --init {BAD_FLAG}"));
    m1.ok("unset KONTIKI_CGROUP_ROOT; kontiki install server --init --disable-agent");
    let join = |role: &str| {
        let token = m1.ok(&format!("kontiki token create --role {role}"));
        format!("--join https://10.0.0.1:6443 --token {}", token.trim())
    };
    fails_without_a_trace(&w1, format!("kontiki install server {} {BAD_FLAG}", join("master")));
    assert!(!m1.ok("kontiki store status").contains(" w1 "), "the master that was undone is still a member");

    let install = format!("kontiki install agent {}", join("node"));
    w1.ok(&install);
    let agent = w1.pid("agent");
    w1.ok(&install);
    assert_eq!(w1.pid("agent"), agent, "repeating the line restarted the agent");
    let said = w1.run(&format!("kontiki install agent {BAD_FLAG}"));
    assert!(!said.success && said.err.contains("former configuration"), "{}", said.all());
    assert!(!w1.ok("kontiki install agent; cat /etc/kontiki/config.yaml").contains("nonsense"));

    // A mistake in the file has no former configuration to return to.
    let said = w1.run("echo 'eviction-hard: nonsense' >> /etc/kontiki/config.yaml; kontiki install agent");
    assert!(!said.success && said.err.contains("kontiki-agent is down"), "{}", said.all());
    w1.ok("sed -i /nonsense/d /etc/kontiki/config.yaml; kontiki install agent");

    let addresses = || m1.ok("kubectl get nodes -o 'jsonpath={.items[*].status.addresses[*].address}'");
    // As with a new DHCP lease.
    w1.ok("kontiki uninstall; ip address flush dev eth0; ip address add 10.0.1.12/24 dev eth0");
    w1.ok("ip route replace default via 10.0.1.254; kontiki install agent");
    assert_eq!(addresses(), "10.0.1.12 w1");
    w1.ok("ip address add 10.0.1.13/24 dev eth0; kontiki install agent --node-address 10.0.1.13");
    assert_eq!(addresses(), "10.0.1.13 w1");
    assert_eq!(m1.ok("kubectl get --raw /api/v1/nodes/w1/proxy/healthz").trim(), "ok");
}

#[test]
fn a_lost_master_is_restored_or_replaced_under_its_name() {
    close_network();
    let (m1, m2) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2));
    m1.ok("kontiki install server --init");
    let join = |master: &Host, address: &str| {
        let token = master.ok("kontiki token create --role master");
        format!("kontiki install server --join https://{address}:6443 --token {}", token.trim())
    };
    m2.ok(&join(&m1, "10.0.0.1"));
    let safe = tempfile::tempdir().expect("a directory");
    let safe = safe.path().display();
    steps(&m1, "run_page how-to/back-up-and-restore 'snapshot save'");
    m1.ok(&format!("cp -a before.snapshot /var/lib/kontiki/server/{{master.*,pki}} {safe}"));
    drop((m1, m2));

    let first = Host::boot("new1", 0, 31);
    steps(&first, &format!("cd {safe}; run_page how-to/back-up-and-restore 'snapshot restore' keys-m1 {safe}"));
    let addresses = |node: &str| first.ok(&format!("kubectl get node {node} -o 'jsonpath={{.status.addresses}}'"));
    assert!(addresses("m1").contains("10.0.0.31"));

    let second = Host::boot("new2", 0, 32);
    let line = format!("{} --name m2", join(&first, "10.0.0.31"));
    let said = second.run(&line);
    assert!(!said.success && said.err.contains("kontiki revoke node m2"), "{}", said.all());
    assert!(!said.out.contains("Starting"), "it joined before it was refused: {}", said.all());
    first.ok("kontiki revoke node m2");
    second.ok(&line);
    assert!(addresses("m2").contains("10.0.0.32"));
}

#[test]
fn a_master_follows_its_interface_and_no_other() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    m1.ok("kontiki install server --init; kontiki uninstall; ip address flush dev eth0");
    m1.ok("ip link add eth1 type veth peer name wire; ip link set wire up; ip link set eth1 up");
    m1.ok("ip address add 10.0.5.1/24 dev eth1; ip route replace default via 10.0.5.254");
    let said = m1.run("kontiki install server");
    assert!(!said.success && said.err.contains("--advertise-address"), "{}", said.all());

    m1.ok("ip address add 10.0.0.2/24 dev eth0; kontiki install server");
    assert_eq!(m1.ok("kubectl get nodes -o 'jsonpath={.items[*].status.addresses[*].address}'"), "10.0.0.2 m1");
}

#[test]
fn the_other_masters_find_one_that_boots_with_a_new_address() {
    close_network();
    let (m1, m2) = (Host::boot("m1", 0, 1), Host::boot("m2", 0, 2));
    m1.ok("kontiki install server --init");
    let token = m1.ok("kontiki token create --role master");
    m2.ok(&format!("kontiki install server --join https://10.0.0.1:6443 --token {}", token.trim()));
    // Once both vote, they must find each other without a quorum.
    steps(&m1, "eventually eval 'kontiki store status | grep follower'");
    m2.ok(&format!("kill -KILL {} {}", m2.pid("server"), m2.pid("agent")));
    m2.ok("ip address flush dev eth0; ip address add 10.0.0.22/24 dev eth0");

    // As systemd starts it at boot. Its kubeconfig must still work.
    m2.ok("setsid --fork kontiki server >> /var/log/kontiki/server.log 2>&1 < /dev/null");
    for host in [&m1, &m2] {
        eventually_blocking(Duration::from_secs(120), || {
            let said = host.run("kubectl label --overwrite namespace default moved=yes");
            said.success.then_some(()).ok_or_else(|| said.all())
        });
    }
    let status = m1.ok("kontiki status --wait 2m");
    assert!(status.contains("10.0.0.22"), "{status}");
}

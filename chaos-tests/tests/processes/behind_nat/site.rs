//! Three public masters and two workers behind NAT routers, installed with default settings, with a pod on each.
//!
//! ```text
//!  m1 10.0.0.1 ─┐                        ┌─ 198.51.100.1 router ── w1 10.0.9.2
//!  m2 10.0.0.2 ─┼─ the test's namespace ─┤
//!  m3 10.0.0.3 ─┘                        └─ 198.51.100.2 router ── w2 10.0.9.2
//! ```

use std::{
    cell::Cell,
    fs::{self, File},
    os::fd::AsRawFd as _,
    thread,
};

use chaos_tests::{
    cluster::{Kubectl, TIMEOUT},
    command::succeed,
    offline::close_network,
};
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    traffic::{HERE, Pod, SHOW_NETWORK, await_output, await_paths, describe, shell},
};

pub(crate) const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
pub(crate) const WORKERS: [&str; 2] = ["w1", "w2"];
pub(crate) const NODES: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];
/// The external addresses of the workers' routers.
pub(crate) const ROUTERS: [&str; 2] = ["198.51.100.1", "198.51.100.2"];

/// Packets for the private network vanish, as on the Internet.
const INTERNET: &str = "
    ip link add homes address 02:00:00:00:00:fe type bridge
    ip address add 198.51.100.254/24 dev homes
    ip link set homes up
    ip route add blackhole 10.0.9.0/24";

/// The hardest kind of NAT: each connection gets a random port, and nothing new comes in.
const RULES: &str = "nft 'table ip router {
    chain postrouting { type nat hook postrouting priority 100; oifname wan masquerade fully-random; }
    chain forward { type filter hook forward priority 0; iifname wan ct state != { established, related } drop; }
    chain input { type filter hook input priority 0; iifname wan ct state != { established, related } drop; }
}'";

/// A network namespace without processes.
pub(crate) struct Router(File);

impl Router {
    /// Boots a router and the machine behind it.
    fn with_host(name: &'static str, address: &str) -> (Self, Host) {
        let boot = thread::spawn(move || {
            close_network();
            (Self(File::open(HERE).expect("this namespace")), Host::boot(name, 9, 2))
        });
        let (router, host) = boot.join().expect("the machine boots");
        let cable = format!("ip link add to-{name} type veth peer name wan netns {}", router.network());
        succeed(&mut shell(HERE, &format!("{cable}; ip link set to-{name} master homes up")));
        router.ok(&format!("ip link set wan up; {RULES}"));
        router.set_address(address);
        (router, host)
    }

    fn network(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    pub(crate) fn ok(&self, script: &str) {
        succeed(&mut shell(self.network(), script));
    }

    /// The router forgets all connections with its former address.
    pub(crate) fn set_address(&self, address: &str) {
        let route = "ip route replace default via 198.51.100.254";
        self.ok(&format!("ip -4 address flush dev wan; ip address add {address}/24 dev wan; {route}"));
    }
}

pub(crate) struct Site {
    /// The master that commands go to.
    pub(crate) master: Cell<&'static str>,
    pub(crate) pods: [Pod; 5],
    #[allow(dead_code, reason = "only the slow tests change the routers")]
    pub(crate) routers: Vec<Router>,
    kubectl: Kubectl,
    hosts: Vec<Host>,
    _home: tempfile::TempDir,
}

impl Site {
    pub(crate) fn install() -> Self {
        close_network();
        succeed(&mut shell(HERE, INTERNET));
        let mut hosts: Vec<Host> = MASTERS.into_iter().zip(1..).map(|(name, n)| Host::boot(name, 0, n)).collect();
        let mut routers = Vec::new();
        for (name, address) in WORKERS.into_iter().zip(ROUTERS) {
            let (router, host) = Router::with_host(name, address);
            routers.push(router);
            hosts.push(host);
        }
        let printed = hosts[0].ok("kontiki install server --init");
        let line = |words: &str| printed.lines().find(|line| line.contains(words)).expect("a line to join with");
        // The workers join while the cluster grows, so they must learn of further masters.
        thread::scope(|scope| {
            for (group, line) in [(&hosts[1..3], line("server --join")), (&hosts[3..], line("agent --join"))] {
                scope.spawn(move || group.iter().for_each(|host| drop(host.ok(line))));
            }
        });
        await_masters(&hosts[0]);

        let home = tempfile::tempdir().expect("a directory");
        let kubeconfig = home.path().join("kubeconfig");
        fs::write(&kubeconfig, hosts[0].ok("kontiki kubeconfig")).expect("the kubeconfig is written");
        let kubectl = Kubectl::new("kubectl", kubeconfig);
        let agent_dir = |node: &str| named(&hosts, node).root().join("var/lib/kontiki/agent");
        let pods = Pod::on_each(&kubectl.against("m1"), NODES, agent_dir);
        Self { master: Cell::new("m1"), pods, routers, kubectl, hosts, _home: home }
    }

    pub(crate) fn host(&self, name: &str) -> &Host {
        named(&self.hosts, name)
    }

    pub(crate) fn pod(&self, node: &str) -> &Pod {
        self.pods.iter().find(|pod| pod.node == node).expect("a node of the site")
    }

    pub(crate) fn kubectl(&self) -> Kubectl {
        self.kubectl.against(self.master.get())
    }

    /// Runs `kontiki` on a master.
    pub(crate) fn kontiki(&self, words: &str) -> String {
        self.host(self.master.get()).ok(&format!("kontiki {words}"))
    }

    /// Waits until all pairs of nodes reach each other on the paths of the default setting.
    pub(crate) fn await_default_paths(&self) {
        await_paths(&self.kubectl(), &NODES, |from, to| path(from, to, "direct"));
    }

    /// Waits until logs and exec work through a master, each on the right one of the two workers.
    pub(crate) fn await_workers(&self, master: &str) {
        let kubectl = self.kubectl.against(master);
        for pod in WORKERS.map(|node| format!("on-{node}")) {
            await_output(&kubectl, &format!("logs {pod}"), &format!("of pod {pod} listens"));
            await_output(&kubectl, &format!("exec {pod} -- /demo cat /proc/sys/kernel/hostname"), &pod);
        }
    }
}

impl Drop for Site {
    /// Each host adds its logs.
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for host in &self.hosts {
            let shown = host.run(&format!("{SHOW_NETWORK}; tail -n 20 /var/lib/kontiki/agent/run/*.log")).all();
            eprintln!("{}\n{shown}", describe(&self.kubectl(), host.name));
        }
    }
}

/// The path between two nodes, given that between public ones.
pub(crate) fn path(from: &str, to: &str, public: &'static str) -> &'static str {
    match [from, to].map(|node| WORKERS.contains(&node)) {
        [true, true] => "relayed",
        [false, false] => public,
        _ => "wireguard",
    }
}

/// Waits until all three vote and are up to date.
pub(crate) fn await_masters(master: &Host) {
    eventually_blocking(TIMEOUT, || {
        let status = master.run("kontiki status");
        if status.out.contains("Restart: safe") { Ok(()) } else { Err(status.all()) }
    });
}

fn named<'a>(hosts: &'a [Host], name: &str) -> &'a Host {
    hosts.iter().find(|host| host.name == name).expect("a host of the site")
}

//! A machine behind a NAT router, and a server beyond it, all in namespaces that the test makes.
//!
//! ```text
//!  machine                     router                          server (knows no route to the others)
//!  uplink 192.168.50.2 ─────── lan 192.168.50.1                198.51.100.10: DNS, HTTP, a registry
//!  DNS stub 127.0.0.53         wan 198.51.100.1 (masquerade) ── eth0
//! ```
//! The machine has its own `/etc` and `/run`, set up as systemd-resolved leaves them.

mod dns;
mod registry;

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::Command,
    thread,
};

use chaos_tests::{Cluster, command::succeed};
use nix::sched::{CloneFlags, setns, unshare};

pub(crate) use registry::{PASSWORD, Registry, USER};

/// Every name in `example.test` leads here.
pub(crate) const SERVER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 10);
/// The router's public address. The server's page is the address of its client, so it shows this one.
pub(crate) const PUBLIC: &str = "198.51.100.1";

const SET_UP: &str = "
    mount --make-rslave /
    mount -t tmpfs -o mode=755 tmpfs /run
    mkdir -p /run/etc /run/etc-work /run/systemd/resolve
    mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work overlay /etc
    rm -f /etc/resolv.conf /etc/nsswitch.conf
    echo 'nameserver 127.0.0.53' >/etc/resolv.conf
    echo 'hosts: files dns' >/etc/nsswitch.conf
    echo 'nameserver 198.51.100.10' >/run/systemd/resolve/resolv.conf
    echo 0 >/proc/sys/net/ipv4/ip_forward
    ip netns add router
    ip netns add server
    ip link add uplink type veth peer name lan netns router
    ip link add wan netns router type veth peer name eth0 netns server
    address() { ip $1 link set lo up; ip $1 addr add $3/24 dev $2; ip $1 link set $2 up; }
    address '' uplink 192.168.50.2
    address '-n router' lan 192.168.50.1
    address '-n router' wan 198.51.100.1
    address '-n server' eth0 198.51.100.10
    ip route add default via 192.168.50.1
    ip netns exec router sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
    ip netns exec router nft 'table ip nat { chain out { type nat hook postrouting priority 100; oifname wan masquerade; }; }'
";

/// Runs a test on the machine. Its servers are threads that last as long as the process.
pub(crate) fn on_machine(test: impl FnOnce() + Send) {
    let run = || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("making namespaces needs root");
        sh(SET_UP);
        dns::serve(Ipv4Addr::new(127, 0, 0, 53));
        within(Path::new("/run/netns/server"), || {
            dns::serve(SERVER);
            serve_client_address();
        });
        test();
    };
    thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

/// Starts a cluster that reaches what the machine reaches. Only for use in [`on_machine`].
pub(crate) fn up(flags: &[&str]) -> Cluster {
    assert!(Path::new("/run/etc-work").exists(), "an online cluster changes the firewall: start it in `on_machine`");
    Cluster::up(crate::program(), &[&["--offline=false"], flags].concat())
}

/// Runs a shell script, which must succeed.
pub(crate) fn sh(script: &str) -> String {
    succeed(Command::new("sh").args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin\n{script}")]))
}

/// Does some work in another network namespace. A socket stays in the one where it was made.
pub(crate) fn within<T: Send>(namespace: &Path, work: impl FnOnce() -> T + Send) -> T {
    let enter = || {
        setns(File::open(namespace).expect("a namespace"), CloneFlags::CLONE_NEWNET).expect("it can be entered");
        work()
    };
    thread::scope(|scope| scope.spawn(enter).join()).expect("no panic")
}

fn serve_client_address() {
    let listener = TcpListener::bind((SERVER, 80)).expect("the port is free");
    thread::spawn(move || {
        while let Ok((mut stream, client)) = listener.accept() {
            thread::spawn(move || {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let page = client.ip().to_string();
                write!(stream, "HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n{page}", page.len())
            });
        }
    });
}

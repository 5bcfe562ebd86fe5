//! An installed tie-breaker moves to other addresses, and follows `kontiki upgrade` forward and back.

use std::time::Duration;

use chaos_tests::offline::close_network;
use testing::eventually_blocking;

use crate::{
    hosts::Host,
    packages::{Packages, VERSION, newer_version},
};

const LIMIT: Duration = Duration::from_secs(120);
/// A master without an agent refuses this variable of the tests' machines.
const NO_AGENT: &str = "unset KONTIKI_CGROUP_ROOT";

fn join(host: &Host, first: &Host, role: &str, flag: &str) {
    let token = first.ok(&format!("kontiki token create --role {role}"));
    host.ok(&format!(
        "{NO_AGENT}; kontiki install server {flag} --join https://10.0.0.1:6443 --token {}",
        token.trim()
    ));
}

/// Repeats a script until it succeeds.
fn until(host: &Host, script: &str) {
    eventually_blocking(LIMIT, || {
        let said = host.run(script);
        said.success.then_some(()).ok_or_else(|| format!("{script}\n{}", said.all()))
    });
}

/// Waits until the tie-breaker votes and all masters are healthy. It responds only with a certificate for this address.
fn until_tie_breaker_votes_at(master: &Host, address: &str) {
    until(
        master,
        &format!("kontiki master list >list; cat list; grep -qE '^t +tie-breaker +- +{address} .* ok *$' list"),
    );
    master.ok("kontiki status --wait 2m");
}

fn kill_server(host: &Host) {
    host.ok(&format!("kill -KILL {}", host.pid("server")));
    until(host, "flock --nonblock /var/lib/kontiki/server/lock true");
}

#[track_caller]
fn assert_runs(host: &Host, version: &str) {
    let running = host.ok(&format!("/proc/{}/exe --version", host.pid("server")));
    assert_eq!(running, format!("kontiki {version}\n"));
}

#[test]
fn a_tie_breaker_moves_and_follows_an_upgrade_and_its_rollback() {
    close_network();
    let m1 = Host::boot("m1", 0, 1);
    let m2 = Host::boot("m2", 0, 2);
    let tie_breaker = Host::boot("t", 1, 3);
    m1.ok(&format!("{NO_AGENT}; kontiki install server --init --disable-agent"));
    join(&m2, &m1, "master", "--disable-agent");
    join(&tie_breaker, &m1, "tie-breaker", "--tie-breaker");
    until_tie_breaker_votes_at(&m1, "10.0.1.3");

    // It starts with a new DHCP lease.
    kill_server(&tie_breaker);
    tie_breaker.ok("ip address flush dev eth0; ip address add 10.0.1.13/24 dev eth0");
    tie_breaker.ok("ip route replace default via 10.0.1.254");
    tie_breaker.ok(&format!("{NO_AGENT}; kontiki install server"));
    until_tie_breaker_votes_at(&m1, "10.0.1.13");

    tie_breaker.ok("ip address add 10.0.1.23/24 dev eth0");
    tie_breaker.ok(&format!("{NO_AGENT}; kontiki install server --advertise-address 10.0.1.23"));
    until_tie_breaker_votes_at(&m1, "10.0.1.23");

    let packages = Packages::new();
    let upgrade = format!("kontiki upgrade {}", packages.newer().display());
    m1.ok(&upgrade);
    assert_runs(&tie_breaker, &newer_version());
    m1.ok("kontiki upgrade --rollback");
    assert_runs(&tie_breaker, VERSION);

    m1.ok(&format!("kontiki status --wait 2m; {upgrade}"));
    m1.ok("kontiki status --wait 2m; kontiki upgrade --commit");
    assert_runs(&tie_breaker, &newer_version());

    // Now only the tie-breaker completes a quorum.
    kill_server(&m2);
    until(&m1, "kubectl label --overwrite namespace default without=m2");
}

//! Three masters and two workers run the manual's cloud-init script at once, and the first master is rebuilt from it.

use std::{thread, time::Duration};

use chaos_tests::{command::Said, offline::close_network};
use testing::eventually_blocking;

use crate::{hosts::Host, volume_steps::steps};

const MASTERS: &str = "3f9c0b7e5a1d48c2b6e07f93d4a8215c7d20e6b94c1fa8530b9e72d6c4185af3";
const WORKERS: &str = "b81e4d07c95f2a36e0d7194c8b5fa3620c6f93e1a57d28b4f1039ce8a6d4572b";

fn boot(name: &'static str, number: u8) -> Host {
    let host = Host::boot(name, 0, number);
    let replacements = format!("FIRST_SECRET {MASTERS} SECOND_SECRET {WORKERS}");
    steps(&host, &format!("print_page how-to/real-machines 'KONTIKI_SECRET' {replacements} > user-data"));
    host
}

/// Runs the script, and keeps its output as cloud-init does.
fn run_user_data(host: &Host, variables: &str) -> Said {
    host.run(&format!("set -o pipefail; {variables} sh user-data 2>&1 | tee output"))
}

#[track_caller]
fn install(host: &Host) {
    let said = run_user_data(host, "KONTIKI_JOIN_TIMEOUT=5m");
    assert!(said.success && !said.out.contains("kontiki1."), "on {}: {}", host.name, said.all());
}

fn until(host: &Host, script: &str) {
    eventually_blocking(Duration::from_secs(120), || {
        let said = host.run(script);
        said.success.then_some(()).ok_or_else(|| format!("{script}\n{}", said.all()))
    });
}

#[test]
fn five_machines_install_at_once_and_never_make_a_second_cluster() {
    close_network();
    let m1 = boot("m1", 1);
    let others = [("m2", 2), ("m3", 3), ("w1", 11), ("w2", 12)].map(|(name, number)| boot(name, number));
    let [m2, m3, ..] = &others;
    thread::scope(|scope| {
        for host in &others {
            scope.spawn(move || install(host));
        }
        others.iter().for_each(|host| until(host, "grep -q Waiting output"));
        install(&m1);
    });
    until(&m1, "test $(kubectl get nodes --no-headers | grep -cw Ready) = 5");
    until(&m1, "test $(kontiki store status | grep -cw follower) = 2");

    // The table's columns are ID, ROLE, STATUS, USES LEFT and EXPIRES.
    m1.ok("kontiki token list | grep -E ' master +used up '");
    m1.ok("kontiki token delete $(kontiki token list | awk '$3 == \"valid\" && $4 == 98 { print $1 }')");

    let tokens = m1.ok("kontiki token list");
    for host in others.iter().chain([&m1]) {
        let state = || (host.pid("agent"), host.ok("cat /etc/kontiki/config.yaml /run/kontiki/*.pid"));
        let before = state();
        install(host);
        assert_eq!(state(), before, "{}", host.name);

        let agent = host.pid("agent");
        let places =
            format!("output /etc/kontiki /var/log/kontiki /var/lib/kontiki/server /proc/{agent}/{{cmdline,environ}}");
        let found = host.run(&format!("grep -rlsF -e {MASTERS} -e {WORKERS} {places}"));
        assert_eq!(found.out, "", "{}", host.name);
    }
    assert_eq!(m1.ok("kontiki token list"), tokens);

    m1.ok("kontiki uninstall; rm -rf /var/lib/kontiki /etc/kontiki");
    let is_refused = |reason: &str| {
        let said = run_user_data(&m1, "KONTIKI_JOIN_TIMEOUT=3s");
        assert!(!said.success && said.out.contains(reason), "{}", said.all());
        m1.ok("test ! -e /var/lib/kontiki/server/master.json");
    };
    is_refused("used up");

    // Stopped masters still have their cluster.
    for master in [m2, m3] {
        master.ok("kontiki uninstall");
    }
    is_refused("no master responds");
}

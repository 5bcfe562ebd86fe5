//! Access from another machine: a copied kubeconfig, the commands that work through it, and `--api-vip`.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt as _,
    time::{Duration, Instant},
};

use chaos_tests::{cluster::TIMEOUT, command::Said};
use serde_json::Value;
use testing::eventually_blocking;

mod administration;
mod site;

use site::{IPV4, IPV6, Site};

#[test]
fn a_laptop_reaches_the_cluster_whichever_master_fails() {
    let mut site = Site::new(&IPV4);
    a_wrong_virtual_address_is_refused(&site);
    site.start(1);
    // It names one master, and has to discover the others.
    site.issue("alice.yaml", "--user alice --group dev --group ops --lifetime 1h");
    site.issue("brief.yaml", "--user brief --lifetime 1s");
    site.grow();
    site.issue("admin.yaml", "");
    site.issue("plain.yaml", "--plain");

    the_commands_work_through_a_kubeconfig(&site);
    a_user_has_only_what_is_granted(&site);
    administration::daily_work_needs_no_login_and_is_audited(&site);
    administration::only_an_administrator_may_do_it(&site);
    everything_moves_when_the_leader_is_killed(&mut site);
    let leader = the_address_moves_when_the_leader_is_cut_off(&site);

    // With one master cut off and another killed, the last one gives the address up, and still reports.
    site.kill(site.leader_among(&[1, 2, 3].into_iter().filter(|n| *n != leader).collect::<Vec<_>>()));
    eventually_blocking(TIMEOUT, || if site.holders().is_empty() { Ok(()) } else { Err("the address is held") });
    let status = site.laptop("kontiki status --kubeconfig admin.yaml");
    fails_with(&status, "a majority of the masters is needed");
    assert_eq!(status.out.matches("silent").count(), 2, "{status:?}");
    site.ok("kontiki backup list --kubeconfig admin.yaml");
}

#[test]
fn an_ipv6_address_moves_too() {
    let mut site = Site::new(&IPV6);
    site.start(1);
    site.grow();
    site.issue("plain.yaml", "--plain");
    site.ok("kubectl --kubeconfig plain.yaml get namespace default");
    let leader = site.leader_among(&[1, 2, 3]);
    let begun = Instant::now();
    site.kill(leader);
    wait_for_the_address(&site, begun, "killed");
    site.ok("kubectl --kubeconfig plain.yaml get namespace default");
    only_another_holds_the_address(&site, leader);
}

#[track_caller]
fn fails_with(said: &Said, words: &str) {
    assert!(!said.success && said.err.contains(words), "{words:?} is expected: {said:?}");
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn a_wrong_virtual_address_is_refused(site: &Site) {
    for (address, words) in [
        ("10.77.0.1", "has that address already"),
        ("10.78.0.100", "subnet"),
        ("10.77.0.255", "subnet"),
        ("fd77::100", "same IP family"),
    ] {
        fails_with(
            &site.on(1, &format!("kontiki server --init --advertise-address 10.77.0.1 --api-vip {address}")),
            words,
        );
        assert!(!site.server_dir(1).exists(), "{address}");
    }
}

fn the_commands_work_through_a_kubeconfig(site: &Site) {
    site.ok("kubectl --kubeconfig admin.yaml create configmap kept");
    site.ok("KUBECONFIG=admin.yaml kubectl get configmap kept");
    assert!(!site.ok("kubectl --kubeconfig admin.yaml config view").contains("LS0t"), "PEM in base64 is shown");
    let plain = fs::read_to_string(site.home().join("plain.yaml")).expect("the file");
    assert!(plain.contains("https://10.77.0.100:6443") && !plain.contains("exec:"), "{plain}");

    let status = json(&site.ok("KUBECONFIG=plain.yaml kontiki status -o json"));
    let masters = status["masters"].as_array().expect("masters");
    assert_eq!(masters.len(), 3, "{status:#}");
    let is_current = |master: &Value| master["version"] == env!("CARGO_PKG_VERSION") && master["mayRestart"] == true;
    assert!(masters.iter().all(is_current) && status["restart"]["safe"] == true, "{status:#}");
    assert_eq!(status["apiVip"], "10.77.0.100");

    site.ok("mkdir -p .kube && cp admin.yaml .kube/config");
    assert_eq!(site.ok("kontiki store status").matches(" follower ").count(), 2);
    assert!(site.ok("kontiki snapshot save backup && kontiki snapshot verify backup").contains("m1, m2, m3"));
    let mode = fs::metadata(site.home().join("backup")).expect("the snapshot").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    site.ok("rm .kube/config");
}

fn a_user_has_only_what_is_granted(site: &Site) {
    let review = r#"{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}"#;
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let user = json(&site.ok(&format!("echo '{review}' | kubectl --kubeconfig alice.yaml create --raw {path} -f -")));
    assert_eq!(user["status"]["userInfo"]["groups"], serde_json::json!(["dev", "ops", "system:authenticated"]));
    fails_with(&site.laptop("kontiki store status --kubeconfig alice.yaml"), "nonResourceURLs");

    let admin = |words: &str| site.ok(&format!("kubectl --kubeconfig admin.yaml {words}"));
    admin("create clusterrole monitor --verb get --non-resource-url '*'");
    admin("create clusterrolebinding monitor --clusterrole monitor --group dev");
    site.eventually("kontiki store status --kubeconfig alice.yaml");
    fails_with(&site.laptop("kontiki snapshot save stolen --kubeconfig alice.yaml"), "only administrators");
    assert!(!site.ok("ls").contains("stolen"));
    admin("create clusterrolebinding ops --clusterrole cluster-admin --group ops");
    site.eventually("kontiki snapshot save granted --kubeconfig alice.yaml");
    admin("delete clusterrolebinding ops monitor");

    site.ok("cp plain.yaml anonymous.yaml");
    for field in ["client-certificate-data", "client-key-data"] {
        site.ok(&format!("kubectl --kubeconfig anonymous.yaml config unset users.kontiki-certificate.{field}"));
    }
    fails_with(&site.laptop("kontiki snapshot save stolen --kubeconfig anonymous.yaml"), "system:anonymous");
    for command in ["kubectl get --raw /version", "kontiki status"] {
        eventually_blocking(TIMEOUT, || {
            let said = site.laptop(&format!("{command} --kubeconfig brief.yaml"));
            if said.err.contains("the client certificate expired") { Ok(()) } else { Err(said.all()) }
        });
    }
}

fn everything_moves_when_the_leader_is_killed(site: &mut Site) {
    eventually_blocking(TIMEOUT, || {
        let known = site.ok("kontiki status --kubeconfig admin.yaml; cat .cache/kontiki/*/masters.json | tr ']' '\\n'");
        // Both that of the administrator and that of alice, who may not read the EndpointSlice.
        let whole = known.lines().filter(|line| line.matches(":6443").count() == 3).count();
        if whole >= 2 { Ok(()) } else { Err(known) }
    });
    let leader = site.leader_among(&[1, 2, 3]);
    eventually_blocking(TIMEOUT, || {
        let holders = site.holders();
        let peers = fs::read_to_string(site.server_dir(leader).join("peers.json")).unwrap_or_default();
        let knows_both_others = peers.matches(":6443").count() == 2;
        if holders == [leader] && knows_both_others { Ok(()) } else { Err(format!("held by {holders:?}; {peers}")) }
    });
    let begun = Instant::now();
    site.kill(leader);
    wait_for_the_address(site, begun, "killed");
    for file in ["admin", "plain"] {
        site.ok(&format!("kubectl --kubeconfig {file}.yaml get configmap kept"));
    }
    site.ok("kubectl --kubeconfig alice.yaml get --raw /version");
    site.eventually("kontiki token list --kubeconfig admin.yaml");
    let on_the_stopped = site.on(leader, "kontiki backup key && kontiki backup list");
    assert!(on_the_stopped.success, "{}", on_the_stopped.err);
    administration::a_masters_own_kubeconfig_needs_no_server(site, leader);
    only_another_holds_the_address(site, leader);
    let status = site.ok("kontiki status --kubeconfig admin.yaml");
    assert!(status.contains(&format!("Restart: wait; m{leader} does not respond")), "{status}");
    assert!(site.on(leader, "kontiki status").out.contains("Restart: wait"), "its directory leads to the others");
    site.start(leader);
    assert!(site.ok("kontiki status --kubeconfig admin.yaml --wait 1m").contains("Restart: safe"));
}

/// Returns the master that stays cut off.
fn the_address_moves_when_the_leader_is_cut_off(site: &Site) -> usize {
    let leader = site.leader_among(&[1, 2, 3]);
    site.cut(leader);
    wait_for_the_address(site, Instant::now(), "cut off");
    site.ok("kubectl --kubeconfig plain.yaml create configmap after");
    only_another_holds_the_address(site, leader);
    leader
}

fn wait_for_the_address(site: &Site, begun: Instant, fault: &str) {
    let address = SocketAddr::new(site.virtual_address(), 6443);
    eventually_blocking(TIMEOUT, || TcpStream::connect_timeout(&address, Duration::from_millis(20)));
    #[allow(clippy::print_stdout, reason = "a measurement, which no assertion depends on")]
    {
        println!("{address} accepts connections {} ms after the leader was {fault}", begun.elapsed().as_millis());
    }
}

fn only_another_holds_the_address(site: &Site, former: usize) {
    eventually_blocking(TIMEOUT, || match site.holders()[..] {
        [holder] if holder != former => Ok(()),
        ref holders => Err(format!("held by {holders:?}")),
    });
}

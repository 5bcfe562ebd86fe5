//! `kontiki master` shows and changes the masters' roles, and their zones decide which of them vote.

use chaos_tests::{Cluster, cluster::TIMEOUT, command::run};
use nix::sys::signal::Signal;
use serde_json::Value;
use testing::eventually_blocking;

use crate::program;

/// Runs `kontiki master` with the cluster's kubeconfig. An error has what it printed.
fn master(cluster: &Cluster, arguments: &str) -> Result<String, String> {
    let mut command = std::process::Command::new(program());
    command.arg("master").args(arguments.split(' ')).arg("--kubeconfig").arg(cluster.dir().join("kubeconfig"));
    let said = run(&mut command);
    if said.success { Ok(said.all()) } else { Err(said.all()) }
}

fn with_role(cluster: &Cluster, role: &str) -> Vec<String> {
    let listing: Value = serde_json::from_str(&master(cluster, "list -o json").expect("a list")).expect("JSON");
    let items = listing["items"].as_array().expect("items").iter().filter(|item| item["role"] == role);
    items.map(|item| item["name"].as_str().expect("a name").to_owned()).collect()
}

fn until_listed(cluster: &Cluster, parts: &[&str]) {
    eventually_blocking(TIMEOUT, || {
        let said = master(cluster, "list")?;
        if parts.iter().all(|part| said.contains(part)) { Ok(()) } else { Err(said) }
    });
}

#[track_caller]
fn is_refused(cluster: &Cluster, arguments: &str, advice: &str) {
    let said = master(cluster, arguments).expect_err("a refusal");
    assert!(said.contains(advice), "{said}");
}

#[test]
fn votes_follow_the_zones_and_an_administrator_moves_and_removes_masters_by_name() {
    let cluster = Cluster::up(program(), &["--masters", "4", "--workers", "0"]);
    let kubectl = cluster.kubectl("kubectl");
    let spare = &with_role(&cluster, "spare")[0];
    let voters = [with_role(&cluster, "leader"), with_role(&cluster, "voter")].concat();
    for name in voters.iter().chain([spare]) {
        let node = cluster.dir().join("node.json");
        std::fs::write(&node, format!(r#"{{"apiVersion":"v1","kind":"Node","metadata":{{"name":"{name}"}}}}"#))
            .unwrap();
        kubectl.ok(&format!("create -f {}", node.display()));
    }
    let label = |names: &str, zone: &str| {
        kubectl.ok(&format!("label --overwrite node {names} topology.kubernetes.io/zone={zone}"))
    };

    label(&format!("{} {spare}", voters[2]), "attic");
    until_listed(&cluster, &["Zones: any one zone may fail"]);
    label(&voters[..2].join(" "), "cellar");
    until_listed(&cluster, &["Quorum: 1 voter may fail", "Zones: the loss of zone"]);

    label(spare, "shed");
    until_listed(&cluster, &["Zones: any one zone may fail", &format!("{spare} became a voter, because any one zone")]);
    let demoted = &with_role(&cluster, "spare")[0];
    assert!(voters[..2].contains(demoted), "{demoted} was not in the cellar");
    let metrics = kubectl.ok("get --raw /metrics");
    assert!(metrics.contains(&format!(r#"kontiki_master_votes{{master="{demoted}",zone="cellar"}} 0"#)), "{metrics}");

    is_refused(&cluster, &format!("lead {demoted}"), "is a spare");
    is_refused(&cluster, &format!("promote {demoted}"), "stays a spare");
    is_refused(&cluster, &format!("remove {demoted}"), "kontiki leave");
    is_refused(&cluster, "remove m9", "the masters are m1, m2, m3, m4");
    let forbidden =
        run(&mut kubectl.command("create --as alice --raw /kontiki/v1/store/members/1/remove -f /dev/null"));
    assert!(forbidden.all().contains("Forbidden"), "{}", forbidden.all());

    master(&cluster, &format!("lead {spare}")).unwrap();
    let elected = format!("{spare} began to lead, because its predecessor handed over");
    until_listed(&cluster, &[&elected]);
    assert!(cluster.kontiki_said("status", &[]).all().contains("Last change of role: "));

    // The spare takes the vote at once.
    cluster.signal(&voters[2], "server", Signal::SIGKILL);
    until_listed(&cluster, &["does not respond", "attic"]);
    master(&cluster, &format!("remove {}", voters[2])).unwrap();
    until_listed(&cluster, &["Quorum: 1 voter may fail", "Zones: the loss of zone cellar takes the quorum"]);
    assert!(with_role(&cluster, "spare").is_empty());
}
